//! Recognizes a host's messages, for the cases that have no status of their own.
//!
//! The host may be OpenWhisk or any release of Whisp. No other module of the client looks at the wording of its errors.

use protocol::messages::{self, phrases};

use crate::{ApiError, Collection, Name};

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
    error.message == messages::NO_SUCH_RESOURCE
}

/// Whether a built-in feed action says that the trigger has no feed.
pub fn is_missing_feed(error: &ApiError) -> bool {
    error.message.contains(phrases::NO_FEED)
}

/// The part of a rule or the step of a sequence that the host says is missing.
pub(crate) fn missing_reference(error: &ApiError) -> Option<(Collection, Name)> {
    let forms = [
        (Collection::Actions, phrases::NO_STEP, "'"),
        (Collection::Actions, "action ", phrases::DOES_NOT_EXIST),
        (Collection::Triggers, "trigger ", phrases::DOES_NOT_EXIST),
    ];
    forms.into_iter().find_map(|(collection, before, after)| {
        let (name, _) = error.message.split_once(before)?.1.split_once(after)?;
        Some((collection, Name::parse(name).ok()?))
    })
}

/// Whether the `error` of an activation says that its result is too large.
pub(crate) fn is_result_too_large(error: &str) -> bool {
    error.contains(phrases::RESULT_TOO_LARGE)
}

/// Whether a `line` of an activation's log says that the installation at the container's first start has failed.
pub(crate) fn is_failed_installation(line: &str) -> bool {
    line.contains(phrases::NOT_INSTALLED)
}

/// Whether the admin API's `error` is that of actix-web for a field that the node's release does not know.
pub fn is_unknown_field(error: &str) -> bool {
    error.starts_with("Json deserialize error: unknown field")
}
