//! Single sign-on.

use std::collections::BTreeMap;

use protocol::EntityName;
use serde::{Deserialize, Serialize};

use super::team::IssuedKey;
use crate::Role;

/// An identity provider, with the flows that it is configured for.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProviderSummary {
    pub name: String,
    pub dashboard: bool,
    pub cli: bool,
    pub token: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeviceFlowRequest {
    pub provider: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeviceFlow {
    pub device_code: String,
    pub user_code: String,
    pub url: String,
    pub interval_seconds: u64,
    pub expires_in_seconds: u64,
}

/// It has one proof: an authorization, a device code, a token, or a ticket with a namespace.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct SignInRequest {
    pub provider: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<EntityName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorization: Option<AuthorizationCode>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device_code: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ticket: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct AuthorizationCode {
    pub code: String,
    pub verifier: String,
    pub redirect_uri: String,
    pub iss: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "status", rename_all = "snake_case")]
pub enum SignInOutcome {
    Pending,
    SlowDown,
    /// The person has a role in several namespaces.
    Choose {
        namespaces: BTreeMap<EntityName, Role>,
        ticket: String,
    },
    #[serde(untagged)]
    SignedIn(Box<IssuedKey>),
}
