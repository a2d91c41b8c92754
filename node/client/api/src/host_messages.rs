//! Recognizes a host's messages, for the cases that have no status of their own.
//!
//! The host may be OpenWhisk or Whisp. Only this module acts on the wording of its errors, and only
//! `commands::explain` changes it.

use protocol::messages::{self, phrases};

use crate::ApiError;

/// What `whisp` says for [`messages::NO_SUCH_RESOURCE`].
pub(crate) const UNKNOWN_ROUTE: &str = "the host does not support this request";

/// Whether a 429 concerns one ordering key instead of the namespace.
pub(crate) fn is_key_refusal(error: &ApiError) -> bool {
    error.message.starts_with(phrases::ORDERING_KEY)
}

/// Whether the entity exists in a shared package that OpenWhisk lets others invoke but not read.
pub fn is_execute_only(error: &ApiError) -> bool {
    error.status == 403 && error.message.starts_with("GET not permitted")
}

/// Whether a 404 has no message of its own, as for a route that the host's release lacks.
pub fn is_unknown_route(error: &ApiError) -> bool {
    matches!(error.message.as_str(), messages::NO_SUCH_RESOURCE | UNKNOWN_ROUTE)
}

/// Whether a built-in feed action says that the trigger has no feed.
pub fn is_missing_feed(error: &ApiError) -> bool {
    error.message.contains(phrases::NO_FEED)
}

/// Whether the `error` of an activation says that its result is too large.
pub(crate) fn is_result_too_large(error: &str) -> bool {
    error.contains(phrases::RESULT_TOO_LARGE)
}

/// Whether a `line` of an activation's log says that the installation at the container's first start has failed.
pub(crate) fn is_failed_installation(line: &str) -> bool {
    line.contains(phrases::NOT_INSTALLED)
}

/// The part of a `line` of a function's log that warns about its forks.
pub(crate) fn fork_warning(line: &str) -> Option<&str> {
    let start = [phrases::NOT_FORKED, phrases::SHARED_BY_FORKS].into_iter().find_map(|phrase| line.find(phrase))?;
    Some(&line[start..])
}

/// Whether the admin API's `error` is that of actix-web for a field that the node's release does not know.
pub fn is_unknown_field(error: &str) -> bool {
    error.starts_with("Json deserialize error: unknown field")
}
