//! What a shard reports about ordering keys that have unfinished work.

use serde::{Deserialize, Serialize};

use crate::{ActivationId, EntityName, FullyQualifiedName, cancel::Active};

/// Selects busy ordering keys of one namespace. With both `action` and `key`, it needs no scan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyQuery {
    pub namespace: EntityName,
    /// As in [`super::OrderingTerms::action`].
    pub action: Option<FullyQualifiedName>,
    /// As it is stored: see [`super::OrderingKeys::as_slice`].
    pub key: Option<String>,
    pub limit: u32,
}

/// The selected keys with the oldest work, and totals over all selected keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPage {
    pub oldest: Vec<KeyStatus>,
    pub keys: u64,
    /// The activations behind the heads. One with two keys can count twice.
    pub waiting: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyStatus {
    pub namespace: EntityName,
    pub action: FullyQualifiedName,
    pub key: String,
    /// The unfinished activations, including the head.
    pub count: u32,
    /// The oldest unfinished work, for which the rest waits.
    pub head: Active,
    /// When the head was accepted or redriven, in milliseconds since the epoch.
    pub since_ms: u64,
    /// The number of the head's current attempt, from 1.
    pub attempt: u32,
    /// Set if the head has a second key and is not the oldest work of that one.
    pub waits_for: Option<Predecessor>,
}

/// The work that is directly ahead of a blocked activation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Predecessor {
    /// The key that the two share.
    pub key: String,
    /// Its [`Active::root`].
    pub activation_id: ActivationId,
}
