//! `x-ibm-configuration.assembly`: the steps that choose each operation's action and set request headers.
//!
//! A step that Whisp does not know may be a policy, so it is refused.

use std::{collections::HashMap, rc::Rc, sync::Arc};

use protocol::EntityName;
use serde_json::Value;

use super::{Backend, ResponseType, list, method, object, text};

pub(super) const SWITCH: &str = "operation-switch";
pub(super) const HEADER_PREFIX: &str = "message.headers.";
/// Limits on the headers of one list of steps.
const MAX_HEADERS: usize = 16;
const MAX_HEADER_BYTES: usize = 2048;
/// Headers that describe the caller's body or wishes, and that the node has read before an action gets them.
const FIXED_HEADERS: [&str; 5] = ["accept", "content-encoding", "content-length", "content-type", "transfer-encoding"];

pub(super) struct Assembly<'a> {
    namespace: &'a EntityName,
    /// The steps outside any switch, which apply to all operations.
    common: Steps,
    /// By operation id.
    cases: HashMap<&'a str, Rc<Steps>>,
    otherwise: Steps,
}

#[derive(Default)]
struct Steps {
    invoke: Option<Backend>,
    headers: Vec<(Arc<str>, Arc<str>)>,
}

impl<'a> Assembly<'a> {
    pub fn parse(assembly: &'a Value, namespace: &'a EntityName) -> Result<Self, String> {
        let mut parsed =
            Self { namespace, common: Steps::default(), cases: HashMap::new(), otherwise: Steps::default() };
        if !assembly.is_null() {
            object(assembly, "assembly")?;
        }
        if !list(&assembly["catch"], "assembly.catch")?.is_empty() {
            return Err("assembly.catch is not supported.".to_owned());
        }
        for step in list(&assembly["execute"], "assembly.execute")? {
            for (name, settings) in object(step, "An assembly step")? {
                match name.as_str() {
                    SWITCH => parsed.add_switch(settings)?,
                    name => parsed.common.add(name, settings, namespace)?,
                }
            }
        }
        Ok(parsed)
    }

    fn add_switch(&mut self, switch: &'a Value) -> Result<(), String> {
        object(switch, SWITCH)?;
        self.otherwise.add_all(&switch["otherwise"], self.namespace)?;
        for case in list(&switch["case"], "operation-switch.case")? {
            object(case, "A case of operation-switch")?;
            let mut steps = Steps::default();
            steps.add_all(&case["execute"], self.namespace)?;
            let steps = Rc::new(steps);
            for id in list(&case["operations"], "The operations of a case")? {
                let id = text(id, "An operation of a case")?;
                if id.is_empty() {
                    return Err("A case of operation-switch names an empty operationId.".to_owned());
                }
                if self.cases.insert(id, Rc::clone(&steps)).is_some() {
                    return Err(format!("operation-switch has several cases for the operationId '{id}'."));
                }
            }
        }
        Ok(())
    }

    pub fn has_case(&self, operation_id: &str) -> bool {
        self.cases.contains_key(operation_id)
    }

    /// The backend of an operation. Without an `invoke` step, that is the `url` of its `x-openwhisk` member.
    pub fn backend(&self, operation_id: &str, x_openwhisk: &Value) -> Result<Option<Backend>, String> {
        let own = self.cases.get(operation_id).map_or(&self.otherwise, |steps| &**steps);
        let mut backend = match (own.invoke.as_ref().or(self.common.invoke.as_ref()), &x_openwhisk["url"]) {
            (Some(backend), _) => backend.clone(),
            (None, Value::Null) => return Ok(None),
            (None, url) => {
                let mut backend = Backend::parse(text(url, "x-openwhisk.url")?, self.namespace)?;
                backend.appends_request_path |= backend.response_type == ResponseType::Http;
                backend
            }
        };
        for (name, value) in self.common.headers.iter().chain(&own.headers) {
            backend.headers.retain(|(earlier, _)| earlier != name);
            backend.headers.push((name.clone(), value.clone()));
        }
        Ok(Some(backend))
    }
}

impl Steps {
    fn add_all(&mut self, steps: &Value, namespace: &EntityName) -> Result<(), String> {
        for step in list(steps, "A list of assembly steps")? {
            for (name, settings) in object(step, "An assembly step")? {
                self.add(name, settings, namespace)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, name: &str, settings: &Value, namespace: &EntityName) -> Result<(), String> {
        match name {
            "invoke" if self.invoke.is_some() => Err("An operation can have only one invoke step.".to_owned()),
            "invoke" => {
                let mut backend = Backend::parse(text(&settings["target-url"], "invoke.target-url")?, namespace)?;
                if !settings["verb"].is_null() {
                    let verb = text(&settings["verb"], "invoke.verb")?;
                    backend.method = (verb != "keep").then(|| method(verb)).transpose()?;
                }
                self.invoke = Some(backend);
                Ok(())
            }
            "set-variable" => {
                object(settings, "set-variable")?;
                list(&settings["actions"], "set-variable.actions")?.iter().try_for_each(|action| self.set(action))
            }
            _ => Err(format!(
                "The assembly step '{name}' is not supported here. Use invoke and set-variable, also inside one level \
                 of {SWITCH}."
            )),
        }
    }

    fn set(&mut self, action: &Value) -> Result<(), String> {
        let name = action["set"].as_str().and_then(|variable| variable.strip_prefix(HEADER_PREFIX));
        let name = name.ok_or_else(|| format!("set-variable supports only \"set\": \"{HEADER_PREFIX}NAME\"."))?;
        let name = name.to_ascii_lowercase();
        let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        if name.is_empty() || !name.bytes().all(is_token) || FIXED_HEADERS.contains(&name.as_str()) {
            return Err(format!("set-variable cannot set the header '{name}'."));
        }
        let value = match &action["value"] {
            // The Serverless Framework omits the value for an action without `require-whisk-auth`.
            Value::Null => return Ok(()),
            Value::String(value) => value.clone(),
            value @ (Value::Number(_) | Value::Bool(_)) => value.to_string(),
            _ => return Err(format!("The value of the header '{name}' must be a string or a number.")),
        };
        if value.contains(char::is_control) || (value.starts_with("$(") && value.ends_with(')')) {
            return Err(format!("The value of the header '{name}' cannot have control characters or be a variable."));
        }
        self.headers.push((name.into(), value.into()));
        let bytes: usize = self.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        if self.headers.len() > MAX_HEADERS || bytes > MAX_HEADER_BYTES {
            return Err(format!("set-variable can set {MAX_HEADERS} headers of {MAX_HEADER_BYTES} bytes in total."));
        }
        Ok(())
    }
}
