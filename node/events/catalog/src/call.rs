//! What a built-in function receives and returns.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use serde_json::{Map, Value, value::RawValue};

/// A JSON object as the result, or an application error.
pub(crate) type Outcome = Result<Value, Failure>;

/// An application error: the activation's result is `{"error": value}`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Failure(pub Value);

impl Failure {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self(Value::String(text.into()))
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self::new(text)
    }
}

impl From<&str> for Failure {
    fn from(text: &str) -> Self {
        Self::new(text)
    }
}

/// One invocation. It has no `Debug`, because it contains credentials.
pub(crate) struct Call {
    /// The merged arguments, including unrelated ones such as `__ow_headers`.
    pub parameters: Map<String, Value>,
    /// The same arguments as they were written.
    pub written: BTreeMap<String, Box<RawValue>>,
    /// The invoking namespace.
    pub namespace: String,
    /// The URL at which other machines reach the API.
    pub public_url: String,
    pub logs: Rc<RefCell<Vec<String>>>,
}

impl Call {
    /// The parameter `name`, unless it is absent or null.
    pub(crate) fn get(&self, name: &str) -> Option<&Value> {
        self.parameters.get(name).filter(|value| !value.is_null())
    }

    /// Whether the switch `name` is on.
    pub(crate) fn is_on(&self, name: &str) -> bool {
        self.get(name).is_some_and(means_on)
    }

    /// The string `name`, unless it is absent, null or empty. Any other type is an error.
    pub(crate) fn text(&self, name: &str) -> Result<Option<&str>, Failure> {
        match self.get(name) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.as_str()).filter(|text| !text.is_empty())),
            Some(_) => Err(Failure::new(format!("The parameter '{name}' must be a string."))),
        }
    }

    /// Like [`Call::text`], and an error if there is none.
    pub(crate) fn required_text(&self, name: &str) -> Result<&str, Failure> {
        self.text(name)?.ok_or_else(|| Failure::new(format!("You must specify a {name} parameter.")))
    }

    /// The parameter `name` as text, unless it is absent or null: a string as it is, and any other value as JSON whose
    /// numbers are as written. `wsk` sends a parameter such as `1.10` as a number, which parsing would turn into `1.1`.
    pub(crate) fn verbatim(&self, name: &str) -> Option<String> {
        Some(match self.get(name)? {
            Value::String(text) => text.clone(),
            other => self.written.get(name).and_then(|raw| exact_json(raw).ok()).unwrap_or_else(|| other.to_string()),
        })
    }

    /// The parameters, with those in `names` replaced by their [`Call::verbatim`] text.
    pub(crate) fn with_texts(mut self, names: &[&str]) -> Map<String, Value> {
        for name in names {
            if let Some(text) = self.verbatim(name) {
                self.parameters.insert((*name).to_owned(), text.into());
            }
        }
        self.parameters
    }

    /// Like [`Call::verbatim`], unless the text is empty.
    pub(crate) fn displayed(&self, name: &str) -> Option<String> {
        self.verbatim(name).filter(|text| !text.is_empty())
    }

    /// Adds a line to the activation's logs.
    pub(crate) fn log(&self, line: impl Into<String>) {
        self.logs.borrow_mut().push(line.into());
    }
}

/// A string as it is, and any other value as JSON.
pub(crate) fn display(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Compact JSON with sorted members, so that equal keys of messages have equal bytes. Numbers keep their text.
fn exact_json(raw: &RawValue) -> serde_json::Result<String> {
    let json = raw.get();
    Ok(match json.as_bytes().first() {
        Some(b'{') => {
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(json)?;
            let member = |(name, value)| Ok(format!("{}:{}", Value::String(name), exact_json(value)?));
            format!("{{{}}}", members.into_iter().map(member).collect::<serde_json::Result<Vec<_>>>()?.join(","))
        }
        Some(b'[') => {
            let elements: Vec<&RawValue> = serde_json::from_str(json)?;
            format!("[{}]", elements.into_iter().map(exact_json).collect::<Result<Vec<_>, _>>()?.join(","))
        }
        Some(b'"') => serde_json::from_str::<Value>(json)?.to_string(),
        _ => json.to_owned(),
    })
}

/// YAML's other words for `true` arrive as text.
fn means_on(value: &Value) -> bool {
    let is_word = |text: &str| ["y", "yes", "on"].iter().any(|word| word.eq_ignore_ascii_case(text));
    value == true || value.as_str().is_some_and(is_word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_takes_the_words_of_yaml() {
        assert!([true.into(), "yes".into(), "On".into(), "Y".into()].iter().all(means_on));
        assert!(![false.into(), "no".into(), "".into(), 1.into()].iter().any(means_on));
    }

    #[test]
    fn numbers_that_become_text_stay_as_written() {
        for (written, text) in [
            ("1.10", Some("1.10")),
            ("1e3", Some("1e3")),
            ("-0", Some("-0")),
            ("123456789012345678901234567890", Some("123456789012345678901234567890")),
            (r#"{ "b": [1.10, "\u0041", null], "a": {} }"#, Some(r#"{"a":{},"b":[1.10,"A",null]}"#)),
            (r#""""#, Some("")),
            ("null", None),
        ] {
            let arguments = format!(r#"{{"key": {written} }}"#);
            let call = Call {
                parameters: serde_json::from_str(&arguments).unwrap(),
                written: serde_json::from_str(&arguments).unwrap(),
                namespace: String::new(),
                public_url: String::new(),
                logs: Rc::default(),
            };
            assert_eq!(call.with_texts(&["key", "absent"]), Map::from_iter([("key".to_owned(), text.into())]));
        }
    }
}
