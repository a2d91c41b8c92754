//! The records of a namespace that exceeds its share of a low disk.
//!
//! The node that sends such a record drops its logs and marks it. The shard replaces the result only when it stores the
//! record, because a retry, the next step of a flow, a map and the rules of a trigger need the whole result first.

use crate::{Activation, ActivationStatus, RawJson};

/// Marks a record whose logs or result were too large for the share.
pub const ANNOTATION: &str = "outputDropped";
/// Marks a record that holds only the beginning of its result, for any reason.
pub const RESULT_TRUNCATED: &str = "resultTruncated";
/// `apply` stores this text, so it must not be reworded.
pub const REASON: &str = "the records of the namespace exceed their share of a low disk";

/// A result, or a log, of at most this many bytes is kept. Replicas must agree on it.
pub const MAX_KEPT_BYTES: usize = 1024;
const KEPT_BEGINNING_BYTES: usize = 256;

/// Whether `record` is marked, and still has a result that must not be stored.
pub fn has_excess_result(record: &Activation) -> bool {
    result_len(record) > MAX_KEPT_BYTES && record.annotations.get(ANNOTATION).is_some()
}

/// Whether the stored `record` has lost its result.
pub fn lacks_result(record: &Activation) -> bool {
    [ANNOTATION, RESULT_TRUNCATED].iter().all(|key| record.annotations.get(key).is_some())
}

pub fn result_len(record: &Activation) -> usize {
    record.response.result.as_ref().map_or(0, |result| result.as_str().len())
}

pub fn drop_result(record: &mut Activation) {
    let result = record.response.result.as_ref().map_or("", RawJson::as_str);
    let beginning = &result[..result.floor_char_boundary(KEPT_BEGINNING_BYTES)];
    let bytes = result.len();
    let text = format!("The result of {bytes} bytes was not stored, because {REASON}. It began: {beginning}");
    replace_result(record, &text);
}

/// Puts `text` in place of a result that is not stored. The status stays.
pub fn replace_result(record: &mut Activation, text: &str) {
    let key = if record.response.status == ActivationStatus::Success { "truncated" } else { "error" };
    record.response.result = Some(RawJson::object([(key, &RawJson::string(text))]));
    record.annotations.set(RESULT_TRUNCATED, true);
}
