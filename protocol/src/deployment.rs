//! What `whisp deploy` records in the annotation of each function that it writes.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::entity::Parameters;

/// The annotation of `whisp deploy`.
pub const ANNOTATION: &str = "whisp-project";
/// The member of that annotation which holds a [`DeploymentStamp`].
pub const MEMBER: &str = "deployment";
pub const MAX_OTHER_CHANGES: usize = 10;

/// The client writes it, so a node does not vouch for it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeploymentStamp {
    pub id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The name of the commit's author.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// All changes of the deployment, including this function's.
    pub change_count: usize,
    /// The first of the other changes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<OtherChange>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OtherChange {
    /// Such as `updated package shop (input currency)`.
    pub text: String,
    /// Its name, if it is a function with a stamp of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub function: Option<String>,
}

impl DeploymentStamp {
    pub fn of(annotations: &Parameters) -> Option<Self> {
        Self::in_marker(&annotations.get(ANNOTATION)?.read().ok()?)
    }

    /// `marker` is the value of [`ANNOTATION`].
    pub fn in_marker(marker: &Value) -> Option<Self> {
        Self::deserialize(marker.get(MEMBER)?).ok()
    }

    /// A version that inherits the annotation has not come from the same deployment.
    pub fn remove_from(annotations: &mut Parameters) {
        let marker = annotations.get(ANNOTATION).and_then(|marker| marker.read::<Map<String, Value>>().ok());
        if let Some(mut marker) = marker
            && marker.remove(MEMBER).is_some()
        {
            annotations.set(ANNOTATION, Value::Object(marker));
        }
    }
}
