//! Says why a direct call has failed. Masking is costly, so only the last failure of a batch is masked.

use std::sync::Arc;

use protocol::{
    Activation, ActivationId, ActivationStatus,
    call_stats::{WEB_ERROR, http_status},
    error_cause,
    incident::{MAX_MESSAGE_BYTES, error_text, shorten},
};
use serde_json::Value;
use whisp_base::background;
use whisp_containers::logs::{LogMask, SecretPatterns};
use whisp_entities::{
    encryption::Keyring,
    resolved::ResolvedAction,
    secrets::{sensitive_arguments, sensitive_values},
};

/// Larger arguments are not kept for masking, so the text of their call's error is left out.
const MAX_ARGUMENT_BYTES: usize = 32 << 10;

/// A direct call that has a record, whether or not that is stored.
pub(crate) struct EndedCall<'a> {
    pub record: &'a Activation,
    /// The version that ran, with the secrets that it had.
    pub action: Option<&'a Arc<ResolvedAction>>,
    /// From [`maskable`].
    pub arguments: Option<&'a str>,
    /// The step that failed last, if the call was a flow.
    pub failed_step: Option<&'a FailedStep>,
}

/// A step's error can quote its own arguments, which are the result of the step before it.
pub(crate) struct FailedStep {
    pub record: Arc<Activation>,
    pub action: Arc<ResolvedAction>,
    /// From [`maskable`].
    pub arguments: Option<String>,
}

/// The cause of a failure, and the values that it must not show.
pub(crate) struct FailedCall {
    pub activation: Option<ActivationId>,
    cause: String,
    action: Option<Arc<ResolvedAction>>,
    arguments: Vec<String>,
}

/// `arguments`, unless they are too large to keep.
pub(crate) fn maskable<T: AsRef<str>>(arguments: T) -> Option<T> {
    Some(arguments).filter(|arguments| arguments.as_ref().len() <= MAX_ARGUMENT_BYTES)
}

impl EndedCall<'_> {
    /// Unless the record `is_stored`, nothing of its result may be kept.
    pub fn failure(&self, is_stored: bool) -> FailedCall {
        let source = self.failed_step.map_or(self.record, |step| &step.record);
        let action = self.failed_step.map(|step| &step.action).or(self.action);
        let arguments = self.all_arguments().filter(|_| is_stored);
        let error = arguments.as_ref().and_then(|_| full_error(source)).or_else(|| kind_of_error(source));
        let status = http_status(self.record).map(|status| format!("HTTP {status}"));
        let step = self.failed_step.map(|step| format!("step {}", step.record.filter_name));
        let parts: Vec<String> = [status, step, error].into_iter().flatten().collect();
        FailedCall {
            activation: is_stored.then_some(self.record.activation_id),
            arguments: arguments.unwrap_or_default(),
            ..FailedCall::new(&parts.join(", "), action)
        }
    }

    /// Those of the call and of its failed step, unless either were too large to keep.
    fn all_arguments(&self) -> Option<Vec<String>> {
        let of_step = self.failed_step.map(|step| step.arguments.as_deref());
        [self.arguments].into_iter().chain(of_step).map(|arguments| arguments.map(str::to_owned)).collect()
    }
}

fn full_error(record: &Activation) -> Option<String> {
    let flaw = || Some(record.annotations.get(WEB_ERROR)?.read::<Value>().ok()?["reason"].as_str()?.to_owned());
    error_cause::of(record).or_else(|| error_text::unmasked(record)).or_else(flaw)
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
        Self { activation: None, cause, action: action.cloned(), arguments: Vec::new() }
    }

    pub(super) async fn into_masked(self, keyring: &Keyring) -> String {
        let Self { cause, action, arguments, .. } = self;
        let mut values = action.map(|action| sensitive_values(&action, keyring)).unwrap_or_default();
        let mask = move || {
            let strings = arguments.iter().flat_map(|arguments| sensitive_arguments(arguments));
            values.extend(strings.map(|value| shorten(&value, cause.len())));
            LogMask::new(Some(Arc::new(SecretPatterns::new(values))), &[]).apply_to_shortened(&cause)
        };
        shorten(&background::blocking(mask).await, MAX_MESSAGE_BYTES)
    }
}
