//! Callers: subjects, their namespaces and keys, and the limits of a namespace.

use serde::{Deserialize, Serialize};

use crate::names::EntityName;

/// A subject: a person or system that owns namespaces. Key: its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    pub subject: String,
    pub blocked: bool,
    pub namespaces: Vec<NamespaceKey>,
}

/// A namespace of a subject with the key that selects it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceKey {
    pub namespace: EntityName,
    /// The user name of the Basic credentials; a UUID if Whisp generated it.
    pub uuid: String,
    /// HMAC-SHA-256 of the key, to verify it.
    pub mac: [u8; 32],
    /// The key, encrypted with the cluster's data key, for features that must show it or act with it.
    pub sealed: Vec<u8>,
}

/// The identity of an authenticated caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub subject: String,
    pub namespace: EntityName,
    pub uuid: String,
}

/// The limits of a namespace that differ from the defaults. `None` selects the default.
///
/// Source: apache/openwhisk `Identity.scala` (`UserLimits`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceLimits {
    pub invocations_per_minute: Option<u32>,
    pub concurrent_invocations: Option<u32>,
    pub fires_per_minute: Option<u32>,
    pub allowed_kinds: Option<Vec<String>>,
    pub store_activations: Option<bool>,
    pub min_action_memory_mb: Option<u32>,
    pub max_action_memory_mb: Option<u32>,
    pub min_action_logs_mb: Option<u32>,
    pub max_action_logs_mb: Option<u32>,
    pub min_action_timeout_ms: Option<u32>,
    pub max_action_timeout_ms: Option<u32>,
    pub min_action_concurrency: Option<u32>,
    pub max_action_concurrency: Option<u32>,
    /// As entered, for example `1 MB`.
    pub max_parameter_size: Option<String>,
    pub max_payload_size: Option<String>,
    pub truncation_size: Option<String>,
}
