//! The ID of a visitor's request, with which its record is found.
//!
//! It is the request's `X-Request-ID`, and the `code` of its error. From feature level 7, a record that has one is also
//! listed under a [name](filter_name) that no action can have.

use std::sync::Arc;

use crate::Activation;

/// The annotation with the ID, as text.
pub const ANNOTATION: &str = "requestId";
/// The annotation of a web call with the `method` of its request, and the `path` that follows the action's URL.
pub const WEB_REQUEST: &str = "webRequest";
/// A client chooses its own IDs. A record keeps this many characters of one, and of a path.
pub const MAX_CHARS: usize = 256;

/// The beginning of an ID or a path that a record keeps.
pub fn shortened(text: &str) -> &str {
    text.char_indices().nth(MAX_CHARS).map_or(text, |(end, _)| &text[..end])
}

/// The `name` filter that selects the records of the request `id`. `apply` stores it, so it must not change.
pub fn filter_name(id: &str) -> String {
    format!("?request={}", shortened(id))
}

/// The [`filter_name`] of `record`, if it has a request ID.
pub fn filter_name_of(record: &Activation) -> Option<Arc<str>> {
    let id: String = record.annotations.get(ANNOTATION)?.read().ok()?;
    Some(filter_name(&id).into())
}
