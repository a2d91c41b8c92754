//! What a built-in function receives and returns.

use std::{cell::RefCell, rc::Rc};

use serde_json::{Map, Value};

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

    /// The parameter `name` as [`display`] shows it, unless it is absent, null or empty.
    pub(crate) fn displayed(&self, name: &str) -> Option<String> {
        self.get(name).map(display).filter(|text| !text.is_empty())
    }

    /// Adds a line to the activation's logs.
    pub(crate) fn log(&self, line: impl Into<String>) {
        self.logs.borrow_mut().push(line.into());
    }
}

/// A string as it is, and any other value as JSON. `wsk` sends a parameter such as `42` as a number.
pub(crate) fn display(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
