//! Whether a parameter is a credential, by the rules that find one among the settings of an uploaded file.

use serde_json::Value;
use whisp_plan::secret_files::{is_credential_name, is_credential_value};

/// Whether the parameter `name`, whose value is the text `json`, is a credential or has one among its members.
pub(crate) fn is_credential(name: &str, json: &str) -> bool {
    // A value that the parser refuses, such as a deeply nested one, may hold anything.
    serde_json::from_str(json).map_or(true, |value| holds_credential(is_credential_name(name), &value))
}

/// `is_named` is set if `value`, or an object around it, has the name of a credential.
fn holds_credential(is_named: bool, value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(_) => false,
        Value::Number(_) => is_named,
        Value::String(text) => !text.is_empty() && (is_named || is_credential_value(text)),
        Value::Array(items) => items.iter().any(|item| holds_credential(is_named, item)),
        Value::Object(members) => {
            members.iter().any(|(name, member)| holds_credential(is_named || is_credential_name(name), member))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_or_a_value_makes_a_credential_unless_it_is_empty() {
        for (name, json, expected) in [
            ("password", r#""x""#, true),
            ("password", r#""$ecret""#, true),
            ("DB_PASS", "1234", true),
            ("apiKey", r#""x""#, true),
            ("x-api-key", r#""x""#, true),
            ("STRIPE_KEY", r#""x""#, true),
            ("TOKEN", r#""x""#, true),
            ("database", r#""postgres://ada:hunter2@db/shop""#, true),
            ("database", r#""postgres://ada:%40hunter2@db/shop""#, true),
            ("servers", r#"[{"host": "db", "password": "x"}]"#, true),
            ("auth", r#"{"ada": "x"}"#, true),
            ("channel", r#""https://hooks.slack.com/services/T0/B0/x""#, true),
            ("stripe", r#""sk_live_a1b2c3d4e5f6g7h8""#, true),
            ("main", r#""Server=db;User=shop;Password=x1;""#, true),
            ("large", "1e999", true),
            ("password", r#""""#, false),
            ("password", "null", false),
            ("useAuth", "true", false),
            ("tokenUrl", r#""https://login.example""#, false),
            ("publicKey", r#""x""#, false),
            ("sortKey", r#""name""#, false),
            ("maxTokens", "100", false),
            ("database", r#""postgres://ada@db:5432/shop""#, false),
            ("servers", r#"[{"host": "db", "password": ""}]"#, false),
        ] {
            assert_eq!(is_credential(name, json), expected, "{name}: {json}");
        }
    }
}
