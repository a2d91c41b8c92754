//! Results that `limits.payload_size` allows, but that do not fit in a Raft entry.

use std::sync::Arc;

use protocol::{Activation, ActivationStatus, command::LONGEST_RESULT, dropped_output::replace_result};

const KEPT_CHARACTERS: usize = 4096;

/// For accepted work, whose record is the only copy of its result. A success would hide the loss from the next step, a
/// map or a caller with an idempotency key.
pub fn fail_if_unstorable(record: &mut Activation) {
    let Some(text) = summary(record) else { return };
    if record.response.status == ActivationStatus::Success {
        record.response.status = ActivationStatus::ApplicationError;
    }
    replace_result(record, &text);
}

/// For a call whose caller has got the whole result. The status stays.
pub(super) fn truncate(record: &mut Arc<Activation>) {
    if let Some(text) = summary(record) {
        replace_result(Arc::make_mut(record), &text);
    }
}

/// What is stored in place of the result of `record`. `None` if the result fits.
fn summary(record: &Activation) -> Option<String> {
    let result = record.response.result.as_ref()?.as_str();
    if result.len() <= LONGEST_RESULT {
        return None;
    }
    let beginning: String = result.chars().take(KEPT_CHARACTERS).collect();
    Some(format!(
        "The result is too large to be stored: {} > {LONGEST_RESULT} bytes. Only a blocking call that is answered \
         directly can return up to limits.payload_size. The truncated result was: {beginning}",
        result.len()
    ))
}
