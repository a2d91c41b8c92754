//! Says why a direct call has failed.

use std::sync::Arc;

use protocol::{
    Activation, ActivationId, ActivationStatus,
    call::Arguments,
    call_stats::{WEB_ERROR, http_status},
    error_cause,
    incident::{MAX_MESSAGE_BYTES, error_text, shorten},
};
use serde_json::Value;
use whisp_base::background;
use whisp_containers::logs::LogMask;
use whisp_entities::{
    encryption::Keyring,
    resolved::ResolvedAction,
    secrets::{sensitive_arguments, sensitive_values},
};

/// Larger arguments of a flow are not kept for masking, so the text of its error is left out.
const MAX_ARGUMENT_BYTES: usize = 32 << 10;

/// A direct call that has a record, whether or not that is stored.
pub struct EndedCall<'a> {
    pub record: &'a Activation,
    pub action: Option<&'a Arc<ResolvedAction>>,
    pub flow: Option<&'a FlowHistory>,
}

/// What the incident of a flow needs beside its record.
pub struct FlowHistory {
    /// A step can quote a part of them that it did not get as a value of its own. `None` if they were too large.
    arguments: Option<Arguments>,
    pub last_step: Option<Arc<Activation>>,
}

/// The cause of a failure. A run has masked its own values in it. Those that remain belong to a flow around that run, to
/// an app, or to a run that succeeded with an invalid response.
pub struct FailedCall {
    pub activation: Option<ActivationId>,
    cause: String,
    action: Option<Arc<ResolvedAction>>,
    arguments: String,
}

impl FlowHistory {
    pub fn new(arguments: Arguments) -> Self {
        Self { arguments: (arguments.len() <= MAX_ARGUMENT_BYTES).then_some(arguments), last_step: None }
    }
}

impl EndedCall<'_> {
    pub fn last_step(&self) -> Option<&Activation> {
        self.flow?.last_step.as_deref()
    }

    /// Unless the record `is_stored`, nothing of its result may be kept.
    pub fn failure(&self, is_stored: bool) -> FailedCall {
        let failed_step = self.last_step().filter(|step| step.response.status != ActivationStatus::Success);
        let source = failed_step.unwrap_or(self.record);
        let arguments = self.flow.map_or(Some(""), |flow| flow.arguments.as_deref());
        let full_error = arguments.filter(|_| is_stored).and_then(|_| self.full_error(source));
        let error = full_error.or_else(|| kind_of_error(source));
        let status = http_status(self.record).map(|status| format!("HTTP {status}"));
        let step = failed_step.map(|step| format!("step {}", step.filter_name));
        let parts: Vec<String> = [status, step, error].into_iter().flatten().collect();
        let activation = is_stored.then_some(self.record.activation_id);
        let arguments = arguments.unwrap_or_default().to_owned();
        FailedCall { activation, arguments, ..FailedCall::new(&parts.join(", "), self.action) }
    }

    fn full_error(&self, source: &Activation) -> Option<String> {
        // A conductor's last run has the marks for the error with which it has ended its composition.
        let marked = self.last_step().filter(|step| error_text::unmasked(step) == error_text::unmasked(source));
        let flaw = || Some(source.annotations.get(WEB_ERROR)?.read::<Value>().ok()?["reason"].as_str()?.to_owned());
        error_cause::of(source).or_else(|| error_text::masked(marked.unwrap_or(source))).or_else(flaw)
    }
}

/// It holds none of the user's data.
fn kind_of_error(record: &Activation) -> Option<String> {
    let status = Some(record.response.status).filter(|status| *status != ActivationStatus::Success)?.as_str();
    let with_headline = |cause: String| format!("{status}: {}", error_cause::headline(&cause));
    Some(error_cause::of(record).map_or_else(|| status.to_owned(), with_headline))
}

impl FailedCall {
    pub fn new(cause: &str, action: Option<&Arc<ResolvedAction>>) -> Self {
        let cause = shorten(cause, MAX_MESSAGE_BYTES);
        Self { activation: None, cause, action: action.cloned(), arguments: String::new() }
    }

    /// Only the last failure of a batch is kept, so the remaining values are masked this late.
    pub(super) async fn into_masked(self, keyring: &Keyring) -> String {
        let Self { cause, action, arguments, .. } = self;
        let mut values = action.map(|action| sensitive_values(&action, keyring)).unwrap_or_default();
        let mask = move || {
            values.extend(sensitive_arguments(&arguments, &[], Some("error")));
            LogMask::for_texts(&values, &[&cause]).apply_to_shortened(&cause)
        };
        shorten(&background::blocking(mask).await, MAX_MESSAGE_BYTES)
    }
}
