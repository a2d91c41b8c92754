//! A namespace's named keys and secrets.

use serde::{Deserialize, Serialize};

use crate::Role;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct NewKey {
    pub name: String,
    pub role: Role,
    pub expires_in_ms: Option<u64>,
}

/// A key without its secret.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeyInfo {
    pub name: String,
    pub role: Role,
    pub uuid: String,
    pub subject: String,
    pub created: u64,
    pub expires: Option<u64>,
    pub last_used: Option<u64>,
    /// Who signed in, if the key is a sign-in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
}

/// The only response that has a key's secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct IssuedKey {
    #[serde(flatten)]
    pub info: KeyInfo,
    pub key: String,
    /// Set for a sign-in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RevokedKey {
    pub name: String,
    pub uuid: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SecretValue {
    pub value: String,
}

/// A secret without its value.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SecretInfo {
    pub name: String,
    #[serde(default)]
    pub updated: u64,
}
