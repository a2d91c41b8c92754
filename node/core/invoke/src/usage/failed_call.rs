//! Says whether a direct call has failed, and why. Masking is costly, so only the last failure of a batch is masked.

use std::sync::Arc;

use protocol::{
    Activation, ActivationId, ActivationStatus,
    call_stats::http_status,
    error_cause,
    incident::{MAX_MESSAGE_BYTES, error_text, shorten},
    json::Members,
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
const WEB_ERROR: &str = "webError";

/// A direct call that has a record, whether or not that is stored.
pub(crate) struct EndedCall<'a> {
    pub record: &'a Activation,
    /// The step that failed last, if the call was a flow.
    pub failed_step: Option<&'a Activation>,
    /// The version that ran, or that of the step, with the secrets that it had.
    pub action: Option<&'a Arc<ResolvedAction>>,
    /// From [`maskable`].
    pub arguments: Option<&'a str>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CallOutcome {
    Succeeded,
    Failed,
    /// A cancellation or a deliberate 4xx, which says nothing about the action's health.
    Ignored,
}

/// The cause of a failure, and the values that it must not show.
pub(crate) struct FailedCall {
    pub activation: Option<ActivationId>,
    cause: String,
    action: Option<Arc<ResolvedAction>>,
    arguments: String,
}

/// `arguments`, unless they are too large to keep.
pub(crate) fn maskable<T: AsRef<str>>(arguments: T) -> Option<T> {
    Some(arguments).filter(|arguments| arguments.as_ref().len() <= MAX_ARGUMENT_BYTES)
}

impl CallOutcome {
    pub fn of(record: &Activation) -> Self {
        let response = &record.response;
        match (response.status, http_status(record)) {
            (ActivationStatus::Success, None | Some(..400)) => Self::Succeeded,
            _ if response.is_cancelled() => Self::Ignored,
            (_, Some(500..)) => Self::Failed,
            // OpenWhisk's rules answer an invalid result with 400.
            _ if record.annotations.get(WEB_ERROR).is_some() => Self::Failed,
            (ActivationStatus::Success, _) => Self::Ignored,
            (ActivationStatus::ApplicationError, _) if matches!(chosen_status(record), Some(300..500)) => Self::Ignored,
            _ => Self::Failed,
        }
    }
}

/// The status in an error that the action meant as its response. The exceptions of HTTP clients have one too.
fn chosen_status(record: &Activation) -> Option<u16> {
    let error = Members::parse(record.response.result.as_ref()?.as_str()).ok()?.get("error")?;
    let members = Members::parse(error.get()).ok().filter(|members| members.get("stack").is_none())?;
    members.get("statusCode")?.get().trim_matches('"').parse().ok()
}

impl EndedCall<'_> {
    /// Unless the record `is_stored`, nothing of its result may be kept.
    pub fn failure(&self, is_stored: bool) -> FailedCall {
        let source = self.failed_step.unwrap_or(self.record);
        let arguments = self.arguments.filter(|_| is_stored);
        let error = arguments.and_then(|_| full_error(source)).or_else(|| kind_of_error(source));
        let status = http_status(self.record).map(|status| format!("HTTP {status}"));
        let step = self.failed_step.map(|step| format!("step {}", step.filter_name));
        let parts: Vec<String> = [status, step, error].into_iter().flatten().collect();
        FailedCall {
            activation: is_stored.then_some(self.record.activation_id),
            arguments: arguments.unwrap_or_default().to_owned(),
            ..FailedCall::new(&parts.join(", "), self.action)
        }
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
        Self { activation: None, cause, action: action.cloned(), arguments: String::new() }
    }

    pub(super) async fn into_masked(self, keyring: &Keyring) -> String {
        let Self { cause, action, arguments, .. } = self;
        let mut values = action.map(|action| sensitive_values(&action, keyring)).unwrap_or_default();
        let mask = move || {
            values.extend(sensitive_arguments(&arguments).iter().map(|value| shorten(value, cause.len())));
            LogMask::new(Some(Arc::new(SecretPatterns::new(values))), &[]).apply_to_shortened(&cause)
        };
        shorten(&background::blocking(mask).await, MAX_MESSAGE_BYTES)
    }
}
