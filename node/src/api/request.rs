//! What the handlers share: the caller, its role, the body, errors and responses.

pub(super) mod body;
pub(super) mod collections;
pub(super) mod container_tokens;
pub(crate) mod delay;
pub(super) mod encoding;
pub(super) mod error;
pub(super) mod extract;
pub(super) mod idempotency;
pub(super) mod large;
pub(super) mod large_results;
pub(super) mod monitors;
pub(super) mod ordered_calls;
pub(super) mod respond;
pub(super) mod roles;
pub(super) mod task_commands;
pub(super) mod traces;
pub(super) mod unfinished;
pub(super) mod visible;
