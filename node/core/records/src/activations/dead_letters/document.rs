//! A dead letter as the API shows it to owners and deployers.

use protocol::{
    ActivationId, RawJson,
    envelope::{self, Envelope, Guarded, Input},
    json::{Members, ObjectWriter},
    letter_share::{LetterKind, Share},
    retry::{DeadLetter, StoredPayload},
};
use whisp_cluster::data_key::DataKey;
use whisp_entities::{arguments::overlay, auth::AUTH_KEY};
use whisp_public_api::bodies::dead_letters::{DeadLetterDocument, OmittedPayload};

/// The members of a sealed payload that carry its sender's credentials. Only a redrive gets them.
const WITHHELD: [&str; 2] = ["__ow_headers", AUTH_KEY];

/// `stored` is `None` if the query left the payload out.
pub(super) fn document(
    letter: &DeadLetter,
    share: Option<&Share>,
    stored: Option<&StoredPayload>,
    key: &DataKey,
) -> DeadLetterDocument {
    let payload = stored.ok_or(OmittedPayload::Large).and_then(|it| payload(it, key).ok_or(OmittedPayload::Unreadable));
    DeadLetterDocument {
        activation_id: letter.id.to_string(),
        action: letter.action.clone(),
        attempts: letter.attempts,
        last_attempt: letter.last_attempt.to_string(),
        cause: letter.cause.map(|id| id.to_string()),
        flow: share.filter(|_| letter.cause.is_some()).map(|share| share.function.clone()),
        fire: letter.fire.map(|id| id.to_string()),
        redrive_of: letter.redrive_of.map(|id| id.to_string()),
        failed: letter.failed_ms,
        expires: share.is_some_and(|share| share.kind == LetterKind::Unretried),
        status: letter.status.as_str().to_owned(),
        error: letter.error.clone(),
        size: letter.bytes,
        ordering_keys: None,
        payload_omitted: payload.as_ref().err().copied(),
        payload: payload.ok(),
    }
}

pub(super) fn ordering_keys(stored: &StoredPayload) -> Vec<String> {
    envelope::ordering(&stored.work).map(|terms| terms.keys.as_slice().to_vec()).unwrap_or_default()
}

fn payload(stored: &StoredPayload, key: &DataKey) -> Option<RawJson> {
    let work = Envelope::decode(&stored.work).ok()?.work?;
    match work.input {
        Input::Own { arguments, .. } | Input::Delayed { arguments, .. } => match arguments {
            Guarded::Plain(text) => RawJson::parse(&text).ok(),
            Guarded::Sealed(sealed) => unseal(work.id, &sealed, key),
        },
        Input::Map { parameters: Some(parameters), arguments } => {
            overlay(&unseal(work.id, &parameters.sealed, key)?, &RawJson::parse(&arguments).ok()?).ok()
        }
        Input::Map { arguments: text, .. } | Input::Item { arguments: text, .. } => RawJson::parse(&text).ok(),
        Input::Task(task) => Some(task.annotation().value),
        Input::Fire(_) => stored.event.clone(),
    }
}

fn unseal(id: ActivationId, sealed: &[u8], key: &DataKey) -> Option<RawJson> {
    let text = key.unseal(&id.to_string(), sealed)?;
    // The result of a step may be an array.
    let Ok(members) = Members::parse(&text) else { return RawJson::parse(&text).ok() };
    let mut shown = ObjectWriter::new(String::new());
    members.iter().filter(|(name, _)| !WITHHELD.contains(name)).for_each(|(name, value)| shown.raw(name, value.get()));
    Some(shown.into_json())
}
