//! The link from a call to the activation whose code has made it, which is its *caller*.
//!
//! It is not the record's `cause`, which makes an activation a step or an item for OpenWhisk's clients, for failure rates
//! and for traces. A record with a caller is also listed under a [name](filter_name) that no action can have.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    Activation, ActivationId, EntityName,
    cancel::{Active, Named},
    level::FeatureLevel,
};

pub const LEVEL: FeatureLevel = FeatureLevel::V8;
/// The annotation with the caller's ID. Every attempt of the call has it, and its steps do not.
pub const ANNOTATION: &str = "calledBy";
/// The header in which code names its own activation.
pub const HEADER: &str = "x-whisp-caller";

/// Selects the calls of some callers that have not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerQuery {
    pub namespace: EntityName,
    pub callers: Vec<ActivationId>,
    /// The period in which they can have made calls, by any node's clock.
    pub since_ms: u64,
    pub upto_ms: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenCalls {
    pub delayed: Vec<Named>,
    pub active: Vec<Active>,
    /// The search has ended at its limit.
    pub is_partial: bool,
}

/// The caller of `record`.
pub fn of(record: &Activation) -> Option<ActivationId> {
    record.annotations.get(ANNOTATION)?.read().ok()
}

/// The `name` filter that selects the records of the calls of `caller`. `apply` stores it, so it must not change.
pub fn filter_name(caller: ActivationId) -> String {
    format!("?caller={caller}")
}

/// The [`filter_name`] of `record`, if it has a caller.
pub fn filter_name_of(record: &Activation) -> Option<Arc<str>> {
    Some(filter_name(of(record)?).into())
}
