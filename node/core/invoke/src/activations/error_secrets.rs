//! Marks the secrets in the error of accepted work, so that its [incident](error_text) does not show them.

use std::sync::Arc;

use protocol::{
    Activation, RawJson,
    incident::{MAX_MESSAGE_BYTES, error_text},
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
    let arguments = arguments.to_owned();
    let search = move || {
        // An upload would make the searcher large.
        values.extend(sensitive_arguments(&arguments).into_iter().filter(|value| value.len() <= text.len()));
        LogMask::new(Some(Arc::new(SecretPatterns::new(values))), &[]).find(text.as_bytes())
    };
    let found = background::blocking(search).await;
    let shown = found.iter().filter(|secret| secret.start < MAX_MESSAGE_BYTES);
    let marks: Vec<[usize; 2]> = shown.map(|secret| [secret.start, secret.end]).collect();
    if !marks.is_empty() {
        record.annotations.set(error_text::SECRETS_IN_ERROR, RawJson::checked(&json!(marks).to_string()));
    }
}
