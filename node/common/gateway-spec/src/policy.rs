//! Who may call an API, and how often.
//!
//! - `swagger`: reads the policies of a Swagger document, and refuses those that cannot be enforced.
//! - `token`: the bearer tokens that a policy accepts.

mod swagger;
mod token;

use std::{collections::HashMap, sync::Arc, time::Duration};

pub(crate) use self::swagger::LIMIT_FIELDS;
pub use self::token::{Issuer, TokenPolicy, check_url};

/// Tells the action which key was used.
pub const KEY_ID_HEADER: &str = "x-api-key-id";
pub const MAX_WINDOW: Duration = Duration::from_secs(31 * 86_400);

/// Why the policies of a document were refused. The text is meant for the document's author.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PolicyError(pub String);

/// The policies of one API.
#[derive(Debug, Default)]
pub struct ApiPolicy {
    /// Applies to operations that state no policy of their own.
    default: Arc<OperationPolicy>,
    /// By path and lower-case method.
    overrides: HashMap<(String, String), Arc<OperationPolicy>>,
    secrets: Vec<Field>,
    pub tokens: Vec<Arc<TokenPolicy>>,
    uses_keys: bool,
}

/// The policies that apply to one operation, including those of its API.
#[derive(Debug, Default)]
pub struct OperationPolicy {
    /// A request must satisfy one of them. Empty if anyone may call.
    pub requirements: Arc<[Requirement]>,
    /// Limits per key come first, so that a key above its limit takes nothing from the API's.
    pub limits: Vec<Limit>,
}

impl OperationPolicy {
    pub(crate) fn requires_credentials(&self) -> bool {
        let is_open = |required: &Requirement| required.key.is_none() && required.token.is_none();
        !self.requirements.is_empty() && !self.requirements.iter().any(is_open)
    }
}

/// Credentials that a request must present together.
#[derive(Debug, Default)]
pub struct Requirement {
    pub key: Option<KeyFields>,
    /// With the scopes that the token must grant.
    pub token: Option<(Arc<TokenPolicy>, Vec<String>)>,
}

/// Where a request presents its key.
#[derive(Debug)]
pub struct KeyFields {
    pub secret: Field,
    /// Set for a client id with secret.
    pub client_id: Option<Field>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Field {
    /// `name` is spelled as in the document.
    Header {
        name: String,
        lower_case: String,
    },
    Query(String),
}

/// At most `rate` requests per `window`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    /// Distinguishes the limits of one API.
    pub id: u64,
    pub rate: u32,
    pub window: Duration,
    pub per_key: bool,
}

impl ApiPolicy {
    /// The policy of the operation at `path`, a key of the document's `paths`.
    pub fn operation(&self, path: &str, method: &str) -> Arc<OperationPolicy> {
        let own = self.overrides.get(&(path.to_owned(), method.to_ascii_lowercase()));
        Arc::clone(own.unwrap_or(&self.default))
    }

    /// The policy of an operation that states none.
    pub(crate) fn inherited(&self) -> &OperationPolicy {
        &self.default
    }

    /// Whether any operation accepts a key.
    pub fn uses_keys(&self) -> bool {
        self.uses_keys
    }

    pub fn is_key_header(&self, lower_case_name: &str) -> bool {
        let matches =
            |field: &Field| matches!(field, Field::Header { lower_case, .. } if lower_case == lower_case_name);
        self.secrets.iter().any(matches)
    }

    pub fn is_key_parameter(&self, name: &str) -> bool {
        self.secrets.iter().any(|field| matches!(field, Field::Query(secret) if secret == name))
    }
}

/// Whether actions trust this header to come from the gateway, so that a caller must not set it.
pub fn is_identity_header(lower_case_name: &str) -> bool {
    lower_case_name == KEY_ID_HEADER || lower_case_name.starts_with("x-oidc-")
}
