//! `x-whisp-own-url`: whether a key or token policy closes the other addresses of an operation's target.

use protocol::{EntityName, FullyQualifiedName};
use serde_json::Value;

use super::{Backend, Definition, Operation};

/// A member of an operation, or of the document for the operations that lack it.
pub const OWN_URL: &str = "x-whisp-own-url";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnUrl {
    Closed,
    Open,
}

impl OwnUrl {
    /// `None` for null.
    pub(crate) fn parse(value: &Value) -> Result<Option<Self>, String> {
        match value.as_str() {
            Some("closed") => Ok(Some(Self::Closed)),
            Some("open") => Ok(Some(Self::Open)),
            None if value.is_null() => Ok(None),
            _ => Err(format!("{OWN_URL} must be 'closed' or 'open'.")),
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Open => "open",
        }
    }
}

impl Operation {
    /// The backend, if this operation of an API of `namespace` closes its own URL and host names.
    pub fn closed_backend(&self, namespace: &EntityName) -> Option<&Backend> {
        let closes = self.own_url == OwnUrl::Closed && self.policy.requires_credentials();
        self.backend.as_ref().filter(|backend| closes && backend.action.path.namespace == *namespace)
    }
}

impl Definition {
    /// The actions whose own URLs and host names this API of `namespace` closes. They may repeat, and need not exist.
    pub fn closed_targets<'a>(&'a self, namespace: &'a EntityName) -> impl Iterator<Item = &'a FullyQualifiedName> {
        self.operations.iter().filter_map(|operation| Some(&operation.closed_backend(namespace)?.action))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// What an API with a key policy closes, given further members of its document and of `GET /a`.
    fn closed(top: Value, operation: Value, target: &str) -> Result<Vec<String>, String> {
        let url = |target: &str| json!({ "url": format!("/api/v1/web/{target}") });
        let mut swagger = json!({
            "basePath": "/",
            "info": {},
            "securityDefinitions": { "key": { "type": "apiKey" } },
            "paths": { "/a": { "get": operation }, "/b": { "get": {} } },
        });
        swagger["paths"]["/a"]["get"]["x-openwhisk"] = url(target);
        swagger.as_object_mut().unwrap().extend(top.as_object().unwrap().clone());
        let namespace = EntityName::new("me").unwrap();
        Ok(Definition::compile(&swagger, &namespace)?.closed_targets(&namespace).map(ToString::to_string).collect())
    }

    #[test]
    fn only_required_credentials_close_a_target_of_the_own_namespace() {
        let limit = json!([{ "rate": 1, "unit": "day" }]);
        for (top, operation, target, expected) in [
            (json!({}), json!({}), "_/p/a.json", &["me/p/a"][..]),
            (json!({}), json!({}), "me/default/a", &["me/a"]),
            (json!({}), json!({}), "other/p/a", &[]),
            (json!({}), json!({ "security": [], "x-ibm-rate-limit": limit }), "_/p/a", &[]),
            (json!({}), json!({ "security": [{ "key": [] }, {}] }), "_/p/a", &[]),
            (json!({}), json!({ OWN_URL: "open" }), "_/p/a", &[]),
            (json!({ OWN_URL: "open" }), json!({}), "_/p/a", &[]),
            (json!({ OWN_URL: "open" }), json!({ OWN_URL: "closed" }), "_/p/a", &["me/p/a"]),
        ] {
            assert_eq!(closed(top.clone(), operation.clone(), target).unwrap(), expected, "{top} {operation} {target}");
        }
        assert!(closed(json!({ OWN_URL: true }), json!({}), "_/p/a").unwrap_err().contains("'closed' or 'open'"));
    }
}
