//! Keeps a run's secrets, parameters and arguments out of what is told about its failure.
//!
//! A result is for those who may read results, so it stays as it is. Its cause reaches viewers, and its error text reaches
//! [incidents](error_text). Only the node that ran the code knows which values it had, so that node masks the cause and
//! marks the values in the error text. Whoever shows either of them later needs no values.

use std::sync::Arc;

use protocol::{
    Activation, RawJson, error_cause,
    incident::{MAX_MESSAGE_BYTES, error_text, shorten},
};
use serde_json::json;
use whisp_base::{background, task::boxed};
use whisp_containers::logs::LogMask;
use whisp_entities::{
    Entities,
    resolved::ResolvedAction,
    secrets::{sensitive_arguments, sensitive_values},
};

use crate::{flow::PassedError, job::Job};

/// Up to this size of the values and texts, the search costs less than a change of threads.
const MAX_INLINE_BYTES: usize = 4 << 10;

/// Attaches `cause` to the `record` of `job`, masked, and marks the same values in its error. `action` is the version
/// that ran, with the secrets that it had then.
#[boxed]
pub(crate) async fn attach(
    record: &mut Activation,
    cause: Option<String>,
    job: &Job,
    action: &Arc<ResolvedAction>,
    entities: &Entities,
) {
    let text = error_text::unmasked(record).unwrap_or_default();
    if text.is_empty() && cause.is_none() {
        return;
    }
    let work = &job.work;
    let parameter_bytes: usize = action.parameters.0.iter().map(|parameter| parameter.value.as_str().len()).sum();
    let variable_bytes: usize = work.init_env.iter().map(|(_, value)| value.len()).sum();
    let is_small = work.arguments.len() + parameter_bytes + variable_bytes + text.len() <= MAX_INLINE_BYTES;

    let (arguments, init_env) = (work.arguments.clone(), work.init_env.clone());
    let passed_error = job.flow.as_deref().and_then(|flow| PassedError::of_step(flow, &arguments));
    // A function that returns its argument `error` passes a message on too. Without a cause, no viewer reads that.
    let is_message = passed_error.is_some() || job.flow.is_none() && cause.is_none();
    let (action, entities) = (Arc::clone(action), entities.clone());
    let search = move || {
        let texts = [text.as_str(), cause.as_deref().unwrap_or_default()];
        // An upload would make the searcher large. Of a value that is longer than the texts, they show only the beginning.
        let longest = texts[0].len().max(texts[1].len());
        let mut values = sensitive_values(&action, entities.keyring());
        let of_arguments = sensitive_arguments(&arguments, &init_env, is_message.then_some("error"));
        values.extend(of_arguments.iter().map(|value| shorten(value, longest)));
        values.extend(passed_error.iter().flat_map(PassedError::marked_values));
        let mask = LogMask::for_texts(&values, &texts);
        (mask.find(text.as_bytes()), cause.map(|cause| mask.apply_to_shortened(&cause)))
    };
    let (found, cause) = if is_small { search() } else { background::blocking(search).await };

    if let Some(cause) = cause {
        record.annotations.set(error_cause::ANNOTATION, RawJson::string(&cause));
    }
    let shown = found.iter().filter(|secret| secret.start < MAX_MESSAGE_BYTES);
    let marks: Vec<[usize; 2]> = shown.map(|secret| [secret.start, secret.end]).collect();
    if !marks.is_empty() {
        record.annotations.set(error_text::SECRETS_IN_ERROR, RawJson::checked(&json!(marks).to_string()));
    }
}
