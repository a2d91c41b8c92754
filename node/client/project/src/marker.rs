//! The annotation in which a deployment records what the host's API does not tell the next one.

use std::collections::{BTreeMap, BTreeSet};

use hmac::{Hmac, Mac};
use protocol::annotations::SECRETS;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::Sha256;
use whisp_public_api::bodies::dependents::OWNER_ANNOTATIONS;
pub(crate) use whisp_public_api::bodies::dependents::owning_project as owner;

pub(crate) const MARKER: &str = protocol::deployment::ANNOTATION;
/// The same member in a Swagger document.
pub(crate) const SWAGGER_MARKER: &str = "x-whisp-project";
/// wskdeploy's annotation, with the member `projectName`.
pub(crate) const WSKDEPLOY_MARKER: &str = OWNER_ANNOTATIONS[1];

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Marker {
    /// The project that owns the entity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// A digest of the entity's own inputs, for hosts that return them only encrypted or merged with those of a package.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inputs: Option<String>,
    /// An action's annotations that came from the manifest. Only these are removed when it drops them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub annotations: Vec<String>,
    /// An app's variables and secrets that came from the manifest. Release 0.3 did not record them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub variables: Option<BTreeSet<String>>,
    /// A digest of what the trigger's feed was started with, written once it has started; or of a Swagger document.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The `dateChanged` of the built-in feed that `digest` describes. Another date means a manual change.
    #[serde(rename = "feedChanged", skip_serializing_if = "Option::is_none")]
    pub feed_changed: Option<u64>,
    /// A fingerprint of each part that came from the manifest, by which the next deployment recognizes manual changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written: Option<BTreeMap<String, String>>,
    /// Asks the host to keep a function's earlier versions, as far as the quota allows.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub history: bool,
}

impl Marker {
    /// The marker in `value`. Anything else counts as an empty one.
    pub fn read(value: Option<&Value>) -> Self {
        value.and_then(|value| Self::deserialize(value).ok()).unwrap_or_default()
    }

    /// Whether an app's variable or secret `name` may have come from the manifest.
    pub fn owns_variable(&self, name: &str) -> bool {
        match &self.variables {
            Some(names) => names.contains(name),
            None => self.inputs.is_some() || self.annotations.iter().any(|key| key == SECRETS),
        }
    }

    /// Adds the marker to `annotations` under `key`.
    pub fn write(&self, key: &str, annotations: &mut Map<String, Value>) {
        annotations.insert(key.to_owned(), serde_json::json!(self));
    }
}

/// 128 bits of an HMAC of `value`, in hex.
pub(crate) fn digest(key: &str, value: &impl Serialize) -> String {
    let mut mac = Hmac::<Sha256>::new_from_slice(key.as_bytes()).expect("HMAC takes a key of any length");
    mac.update(whisp_client::scalars::to_string(&serde_json::json!(value)).as_bytes());
    mac.finalize().into_bytes().iter().take(16).map(|byte| format!("{byte:02x}")).collect()
}
