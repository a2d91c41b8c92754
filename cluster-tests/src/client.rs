//! The API of one node, as HTTP clients see it.

use std::{collections::HashMap, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use ureq::http::Request;

use crate::wait;

/// A client with one key. Cheap to clone; clones share connections.
#[derive(Debug, Clone)]
pub struct Api {
    agent: ureq::Agent,
    base: String,
    /// `None`: nobody in particular.
    authorization: Option<String>,
    headers: Vec<(String, String)>,
}

/// An answer, whatever its status.
#[derive(Debug, Clone)]
pub struct Reply {
    pub status: u16,
    pub headers: HashMap<String, String>,
    pub text: String,
}

impl Reply {
    /// The body as JSON; a string if it is none.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|_| Value::String(self.text.clone()))
    }

    /// The body, if the status is `status`.
    ///
    /// # Panics
    /// With the whole answer, if it is another.
    #[track_caller]
    pub fn expect(self, status: u16) -> Value {
        assert_eq!(self.status, status, "{}", self.text);
        self.json()
    }

    /// The id in a 202, or that of a record.
    ///
    /// # Panics
    /// If there is none.
    #[track_caller]
    pub fn activation_id(&self) -> String {
        let body = self.json();
        match body["activationId"].as_str() {
            Some(id) => id.to_owned(),
            None => panic!("no activation id in {}: {body}", self.status),
        }
    }
}

/// What an action is stored with beyond its code.
#[derive(Debug, Clone, Default)]
pub struct ActionOptions {
    pub main: Option<&'static str>,
    pub timeout_ms: Option<u64>,
    pub memory_mb: Option<u64>,
    pub logs_mb: Option<u64>,
    pub parameters: Option<Value>,
    pub annotations: Option<Value>,
}

impl Api {
    /// `address`: `127.0.0.1:3233`; `key`: `uuid:key`.
    pub fn new(address: std::net::SocketAddr, key: &str) -> Self {
        Self::with_timeout(address, key, Duration::from_secs(120))
    }

    /// The same with another limit for a whole call.
    pub fn with_timeout(address: std::net::SocketAddr, key: &str, timeout: Duration) -> Self {
        let config = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .proxy(None)
            .timeout_global(Some(timeout))
            .max_idle_connections(256)
            .max_idle_connections_per_host(256)
            .build();
        Self {
            agent: config.into(),
            base: format!("http://{address}"),
            authorization: (!key.is_empty()).then(|| format!("Basic {}", STANDARD.encode(key))),
            headers: Vec::new(),
        }
    }

    /// A client that also sends this header.
    #[must_use]
    pub fn with_header(&self, name: &str, value: &str) -> Self {
        let mut api = self.clone();
        api.headers.push((name.to_owned(), value.to_owned()));
        api
    }

    /// `path` begins with a slash; below `/api/v1/namespaces/_` unless it begins with `//`.
    ///
    /// # Errors
    /// If no whole answer came.
    pub fn request(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Reply, ureq::Error> {
        let url = match path.strip_prefix('/') {
            Some(absolute) if absolute.starts_with('/') => format!("{}{absolute}", self.base),
            _ => format!("{}/api/v1/namespaces/_{path}", self.base),
        };
        let mut request = Request::builder().method(method).uri(url);
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        let mut response = match body {
            Some(body) => self.agent.run(request.header("Content-Type", "application/json").body(body.to_string())?)?,
            None => self.agent.run(request.body(())?)?,
        };
        let headers = response
            .headers()
            .iter()
            .map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned()))
            .collect();
        let bytes = response.body_mut().with_config().limit(256 << 20).read_to_vec()?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        Ok(Reply { status: response.status().as_u16(), headers, text })
    }

    /// # Panics
    /// If no whole answer came.
    #[track_caller]
    pub fn get(&self, path: &str) -> Reply {
        self.answered("GET", path, None)
    }

    /// # Panics
    /// If no whole answer came.
    #[track_caller]
    pub fn put(&self, path: &str, body: &Value) -> Reply {
        self.answered("PUT", path, Some(body))
    }

    /// # Panics
    /// If no whole answer came.
    #[track_caller]
    pub fn post(&self, path: &str, body: &Value) -> Reply {
        self.answered("POST", path, Some(body))
    }

    /// # Panics
    /// If no whole answer came.
    #[track_caller]
    pub fn delete(&self, path: &str) -> Reply {
        self.answered("DELETE", path, None)
    }

    #[track_caller]
    fn answered(&self, method: &str, path: &str, body: Option<&Value>) -> Reply {
        match self.request(method, path, body) {
            Ok(reply) => reply,
            Err(error) => panic!("{method} {path}: {error}"),
        }
    }

    /// Stores an action, over an older one.
    ///
    /// # Panics
    /// If that is refused.
    #[track_caller]
    pub fn put_action(&self, name: &str, kind: &str, code: &str, options: ActionOptions) {
        let mut body = json!({ "exec": { "kind": kind, "code": code }, "limits": {} });
        let mut put = |path: &str, value: Option<Value>| {
            if let (Some(value), Some(place)) = (value, body.pointer_mut(path)) {
                *place = value;
            }
        };
        put("/exec", options.main.map(|main| json!({ "kind": kind, "code": code, "main": main })));
        let limits: serde_json::Map<_, _> =
            [("timeout", options.timeout_ms), ("memory", options.memory_mb), ("logs", options.logs_mb)]
                .into_iter()
                .filter_map(|(key, value)| Some((key.to_owned(), json!(value?))))
                .collect();
        put("/limits", Some(Value::Object(limits)));
        for (key, value) in [("parameters", options.parameters), ("annotations", options.annotations)] {
            if let Some(value) = value {
                body[key] = value;
            }
        }
        self.put(&format!("/actions/{name}?overwrite=true"), &body).expect(200);
    }

    /// Stores a sequence of actions of the caller's namespace.
    ///
    /// # Panics
    /// If that is refused.
    #[track_caller]
    pub fn put_sequence(&self, name: &str, components: &[&str]) {
        let components: Vec<String> = components.iter().map(|component| format!("/_/{component}")).collect();
        let body = json!({ "exec": { "kind": "sequence", "components": components } });
        self.put(&format!("/actions/{name}?overwrite=true"), &body).expect(200);
    }

    /// Stores a rule between a trigger and an action of the caller's namespace.
    ///
    /// # Panics
    /// If that is refused.
    #[track_caller]
    pub fn put_rule(&self, name: &str, trigger: &str, action: &str) {
        let body = json!({ "trigger": format!("/_/{trigger}"), "action": format!("/_/{action}") });
        self.put(&format!("/rules/{name}?overwrite=true"), &body).expect(200);
    }

    /// Creates a key with a role, and returns `uuid:key`.
    ///
    /// # Panics
    /// If that is refused.
    #[track_caller]
    pub fn create_key(&self, name: &str, role: &str) -> String {
        let created = self.post("/keys", &json!({ "name": name, "role": role })).expect(200);
        created["key"].as_str().unwrap_or_else(|| panic!("no key: {created}")).to_owned()
    }

    /// Fires a trigger, and returns the id of its record.
    ///
    /// # Panics
    /// If the answer is not 202.
    #[track_caller]
    pub fn fire_trigger(&self, name: &str, payload: &Value) -> String {
        let reply = self.post(&format!("/triggers/{name}"), payload);
        assert_eq!(reply.status, 202, "{}", reply.text);
        reply.activation_id()
    }

    /// Invokes and waits for the record.
    #[track_caller]
    pub fn invoke(&self, name: &str, arguments: &Value) -> Reply {
        self.post(&format!("/actions/{name}?blocking=true"), arguments)
    }

    /// Invokes without waiting, and returns the id.
    ///
    /// # Panics
    /// If it is not accepted.
    #[track_caller]
    pub fn fire(&self, name: &str, arguments: &Value) -> String {
        let reply = self.post(&format!("/actions/{name}"), arguments);
        assert_eq!(reply.status, 202, "{}", reply.text);
        reply.activation_id()
    }

    /// The stored record, once it is there.
    ///
    /// # Panics
    /// If it is not there `within` that time.
    #[track_caller]
    pub fn record(&self, id: &str, within: Duration) -> Value {
        wait::eventually(within, &format!("the record of {id}"), || {
            let reply = self.get(&format!("/activations/{id}"));
            if reply.status == 200 { Ok(reply.json()) } else { Err(format!("{}: {}", reply.status, reply.text)) }
        })
    }

    /// Invokes, waits for the answer, and returns the stored record with its logs.
    #[track_caller]
    pub fn invoke_to_record(&self, name: &str, arguments: &Value) -> Value {
        let id = self.invoke(name, arguments).activation_id();
        self.record(&id, Duration::from_secs(30))
    }

    /// All records of the namespace, summaries, from page to page.
    ///
    /// # Panics
    /// If the API refuses.
    #[track_caller]
    pub fn all_activations(&self) -> Vec<Value> {
        self.all_pages("/activations?limit=200")
    }

    /// All records of the namespace, with their results and logs.
    ///
    /// # Panics
    /// If the API refuses.
    #[track_caller]
    pub fn all_records(&self) -> Vec<Value> {
        self.all_pages("/activations?limit=200&docs=true")
    }

    #[track_caller]
    fn all_pages(&self, list: &str) -> Vec<Value> {
        let mut all = Vec::new();
        let mut skip = 0;
        loop {
            match self.get(&format!("{list}&skip={skip}")).expect(200) {
                Value::Array(page) if page.is_empty() => return all,
                Value::Array(page) => {
                    skip += page.len();
                    // New records push the end of the previous page into this one.
                    let repeated = page.iter().position(|item| Some(item) == all.last()).map_or(0, |last| last + 1);
                    all.extend(page.into_iter().skip(repeated));
                }
                other => panic!("not a list: {other}"),
            }
        }
    }
}

/// The `logs` of a record. Those of a sequence are the ids of its steps.
pub fn logs(record: &Value) -> Vec<&str> {
    record["logs"].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

/// The activations that a trigger's record names, by the simple name of their action. Inactive and refused rules have none.
pub fn rule_activations(record: &Value) -> HashMap<String, String> {
    let activation = |line: &str| {
        let entry: Value = serde_json::from_str(line).ok()?;
        let action = entry["action"].as_str()?.rsplit('/').next()?;
        Some((action.to_owned(), entry["activationId"].as_str()?.to_owned()))
    };
    logs(record).into_iter().filter_map(activation).collect()
}

/// The value of one of a record's annotations.
pub fn annotation<'a>(record: &'a Value, key: &str) -> Option<&'a Value> {
    record["annotations"].as_array()?.iter().find(|entry| entry["key"] == key).map(|entry| &entry["value"])
}
