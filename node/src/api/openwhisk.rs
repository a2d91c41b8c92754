//! OpenWhisk's routes.

pub(super) mod actions;
pub(super) mod activations;
pub(super) mod fire;
pub(super) mod info;
pub(super) mod invoke;
pub(super) mod large_code;
pub(super) mod namespaces;
pub(super) mod operations;
pub(super) mod packages;
pub(super) mod rules;
pub(super) mod triggers;
