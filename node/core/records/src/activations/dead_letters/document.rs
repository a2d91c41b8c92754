//! A dead letter as the API shows it. Nothing is decrypted for that.

use protocol::{
    RawJson,
    envelope::{self, Envelope, Guarded, Input},
    retry::{DeadLetter, StoredPayload},
};
use whisp_public_api::bodies::dead_letters::{DeadLetterDocument, OmittedPayload};

/// `stored` is `None` if the query left the payload out.
pub fn document(letter: &DeadLetter, stored: Option<&StoredPayload>, with_ordering_keys: bool) -> DeadLetterDocument {
    let payload = stored.map_or(Err(OmittedPayload::Large), visible_payload);
    DeadLetterDocument {
        activation_id: letter.id.to_string(),
        action: letter.action.clone(),
        attempts: letter.attempts,
        last_attempt: letter.last_attempt.to_string(),
        cause: letter.cause.map(|id| id.to_string()),
        fire: letter.fire.map(|id| id.to_string()),
        redrive_of: letter.redrive_of.map(|id| id.to_string()),
        failed: letter.failed_ms,
        status: letter.status.as_str().to_owned(),
        error: letter.error.clone(),
        size: letter.bytes,
        ordering_keys: stored.filter(|_| with_ordering_keys).map(ordering_keys),
        payload_omitted: payload.as_ref().err().copied(),
        payload: payload.ok(),
    }
}

fn ordering_keys(stored: &StoredPayload) -> Vec<String> {
    envelope::ordering(&stored.work).map(|terms| terms.keys.as_slice().to_vec()).unwrap_or_default()
}

fn visible_payload(stored: &StoredPayload) -> Result<RawJson, OmittedPayload> {
    let work =
        Envelope::decode(&stored.work).ok().and_then(|envelope| envelope.work).ok_or(OmittedPayload::Unreadable)?;
    match work.input {
        Input::Own { arguments: Guarded::Plain(text), .. }
        | Input::Delayed { arguments: Guarded::Plain(text), .. }
        | Input::Map { arguments: text, .. }
        | Input::Item { arguments: text, .. } => RawJson::parse(&text).map_err(|_| OmittedPayload::Unreadable),
        Input::Own { arguments: Guarded::Sealed(_), .. } | Input::Delayed { arguments: Guarded::Sealed(_), .. } => {
            Err(OmittedPayload::Encrypted)
        }
        Input::Task(task) => Ok(task.annotation().value),
        Input::Fire(_) => stored.event.clone().ok_or(OmittedPayload::Unreadable),
    }
}
