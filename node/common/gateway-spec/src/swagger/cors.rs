//! `x-ibm-configuration.cors`, and `x-whisp-credentials`.

use serde_json::Value;

use super::{list, object, text};

/// The member of a document that says which origins may send cookies. It lies outside `cors`, where release 0.7.0 refuses
/// unknown members, so that every node of a cluster in an upgrade serves the API.
pub const CREDENTIALS: &str = "x-whisp-credentials";
const MAX_ORIGINS: usize = 100;

/// Who answers preflight requests and sets the `Access-Control-*` headers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cors {
    /// The web action.
    Unset,
    /// Nobody: the gateway removes the headers.
    Disabled,
    /// The gateway, for every origin. OpenWhisk always allows credentials.
    AnyOrigin { credentials: bool },
    /// The gateway, for these lower-case origins, with credentials. An extension of OpenWhisk's format.
    Origins(Vec<String>),
}

impl Cors {
    pub(super) fn parse(cors: &Value, credentials: &Value) -> Result<Self, String> {
        let credentials = match credentials.as_str() {
            Some("listed-origins") => false,
            Some("any-origin") => true,
            None if credentials.is_null() => true,
            _ => return Err(format!("{CREDENTIALS} must be 'listed-origins' or 'any-origin'.")),
        };
        if cors.is_null() {
            return Ok(Self::Unset);
        }
        if let Some(unknown) = object(cors, "cors")?.keys().find(|key| !matches!(key.as_str(), "enabled" | "origins")) {
            return Err(format!("cors.{unknown} is not supported. Use 'enabled' and 'origins'."));
        }
        match (&cors["enabled"], &cors["origins"]) {
            (Value::Null, Value::Null) => Ok(Self::Unset),
            (Value::Bool(false), _) => Ok(Self::Disabled),
            (Value::Bool(true), Value::Null) => Ok(Self::AnyOrigin { credentials }),
            (Value::Bool(true) | Value::Null, origins) => match list(origins, "cors.origins")? {
                origins if origins.len() > MAX_ORIGINS => Err(format!("cors.origins can have {MAX_ORIGINS} entries.")),
                origins => origins.iter().map(origin).collect::<Result<_, _>>().map(Self::Origins),
            },
            _ => Err("cors.enabled must be true or false.".to_owned()),
        }
    }
}

fn origin(value: &Value) -> Result<String, String> {
    let origin = text(value, "An entry of cors.origins")?;
    match origin.split_once("://") {
        Some((_, host)) if !host.is_empty() && !host.contains(['/', '*', ' ']) => Ok(origin.to_ascii_lowercase()),
        _ => Err(format!("'{origin}' in cors.origins is not an origin such as 'https://app.example.com'.")),
    }
}
