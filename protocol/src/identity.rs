//! Callers: subjects, their namespaces and keys, and the limits of a namespace.

use serde::{Deserialize, Serialize};

use crate::{
    document::{Document, Table},
    names::EntityName,
};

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

/// Notes that a namespace lost a user, so that a later user of the same name does not inherit feeds or queued work.
/// It is never removed, because dead letters and backoff have no age limit.
#[derive(Debug, Serialize, Deserialize)]
pub struct UserDeletion {
    pub deleted_ms: u64,
}

impl Document for UserDeletion {
    const TABLE: Table = Table::DELETED_USERS;
}

impl UserDeletion {
    /// The key of the latest deletion of `subject` from `namespace`. No namespace contains a slash.
    pub fn key(namespace: &EntityName, subject: &str) -> String {
        format!("{namespace}/{subject}")
    }

    /// The key of the latest deletion that left `namespace` without users. It is written from feature level 4.
    pub fn last_user_key(namespace: &EntityName) -> String {
        Self::key(namespace, "")
    }

    /// The inverse of [`Self::last_user_key`].
    pub fn emptied_namespace(key: &str) -> Option<EntityName> {
        let (namespace, "") = key.split_once('/')? else { return None };
        EntityName::new(namespace).ok()
    }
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
