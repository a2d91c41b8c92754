//! Marks the secrets in the error of accepted work, and masks those in its cause, so that its [incident](error_text) does not show them.

use std::sync::Arc;

use protocol::{
    Activation, RawJson, error_cause,
    incident::{MAX_MESSAGE_BYTES, error_text, shorten},
};
use serde_json::json;
use whisp_base::{background, task::boxed};
use whisp_containers::logs::{LogMask, SecretPatterns};
use whisp_entities::{
    encryption::Keyring,
    resolved::ResolvedAction,
    secrets::{sensitive_arguments, sensitive_values},
};

/// `action` is the version that ran, with the secrets that it had then.
#[boxed]
pub(crate) async fn mark(record: &mut Activation, arguments: &str, action: &ResolvedAction, keyring: &Keyring) {
    let Some(text) = error_text::unmasked(record) else { return };
    let mut values = sensitive_values(action, keyring);
    let (arguments, cause) = (arguments.to_owned(), error_cause::of(record));
    let search = move || {
        // An upload would make the searcher large. Of a value that is longer than the texts, they show only the beginning.
        let longest = text.len().max(cause.as_ref().map_or(0, String::len));
        values.extend(sensitive_arguments(&arguments).iter().map(|value| shorten(value, longest)));
        let mask = LogMask::new(Some(Arc::new(SecretPatterns::new(values))), &[]);
        (mask.find(text.as_bytes()), cause.map(|cause| mask.apply_to_shortened(&cause)))
    };
    let (found, cause) = background::blocking(search).await;
    if let Some(cause) = cause {
        record.annotations.set(error_cause::ANNOTATION, RawJson::string(&cause));
    }
    let shown = found.iter().filter(|secret| secret.start < MAX_MESSAGE_BYTES);
    let marks: Vec<[usize; 2]> = shown.map(|secret| [secret.start, secret.end]).collect();
    if !marks.is_empty() {
        record.annotations.set(error_text::SECRETS_IN_ERROR, RawJson::checked(&json!(marks).to_string()));
    }
}
