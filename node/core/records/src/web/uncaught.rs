//! Tells an uncaught exception from an error that a function has returned on purpose.
//!
//! OpenWhisk's contract makes an application error of both, and its web rules send either to the visitor. So the node
//! that ran the code decides which one it is, and marks the record. The mark travels with the record from a peer, and from
//! a step to its flow. An error that Whisp has put in place of a result is marked too, because no function meant it either.

use protocol::{
    Activation, ActivationStatus, RawJson, error_cause,
    incident::{error_text, shorten},
    json::Members,
};
use whisp_containers::runtime::error_mask::ErrorOrigin;

/// The mark in the record of a web call, or of one of its steps.
const ANNOTATION: &str = "uncaughtError";

/// The kinds whose OpenWhisk images report an exception like a returned error. The others fail the run.
const AMBIGUOUS_KINDS: [&str; 5] = ["nodejs", "python", "swift", "rust", "blackbox"];
/// The headline of the cause that the Node.js launcher gives to a rejection with anything but an `Error`.
const REJECTED_VALUE: &str = "Rejected with";
const RESPONSE_MEMBERS: [&str; 4] = ["statusCode", "headers", "body", "message"];
/// A flow compares this much of two errors.
const COMPARED_BYTES: usize = 1000;

/// Whether `record` has ended with an error that is not meant for a visitor.
pub fn is_uncaught(record: &Activation) -> bool {
    let has_trace = || error_of(record).and_then(|error| member(error, "stack")).is_some_and(|it| it.starts_with('"'));
    record.annotations.get(ANNOTATION).is_some()
        || record.response.status == ActivationStatus::ApplicationError && has_trace()
}

/// Marks the `record` of a run of `kind` if its error is, or may be, an exception. `cause` is the runtime's.
pub fn mark_run(record: &mut Activation, kind: &str, origin: ErrorOrigin, cause: Option<&str>) {
    let is_error = record.response.status == ActivationStatus::ApplicationError;
    if is_error && error_of(record).is_some_and(|error| is_exception(error, kind, origin, cause)) {
        record.annotations.set(ANNOTATION, true);
    }
}

fn is_exception(error: &str, kind: &str, origin: ErrorOrigin, cause: Option<&str>) -> bool {
    match origin {
        ErrorOrigin::Returned => false,
        ErrorOrigin::Thrown => {
            !is_response(error) || cause.is_some_and(|it| error_cause::headline(it) != REJECTED_VALUE)
        }
        // These images send a text, or `{}` for an empty rejection. An `Error` is recognized by its stack.
        ErrorOrigin::Unknown => {
            let has_members = Members::parse(error).is_ok_and(|members| members.iter().next().is_some());
            !has_members && AMBIGUOUS_KINDS.iter().any(|family| kind.starts_with(family))
        }
    }
}

/// Whether a rejected value is an error response, as OpenWhisk's manual sends one. The errors of HTTP clients also have a
/// `statusCode`, but beside the request or the response that they describe.
fn is_response(error: &str) -> bool {
    let Ok(members) = Members::parse(error) else { return false };
    let status = members.get("statusCode").and_then(|status| status.get().trim_matches('"').parse::<u16>().ok());
    status.is_some_and(|status| status >= 300) && members.iter().all(|(name, _)| RESPONSE_MEMBERS.contains(&name))
}

/// The exceptions in the steps of a web call. A conductor gets each as its input, and may end its composition with it.
#[derive(Default)]
pub struct StepExceptions(Vec<String>);

impl StepExceptions {
    pub fn note(&mut self, step: &Activation) {
        if is_uncaught(step) {
            self.0.extend(text_of(step));
        }
    }

    /// Marks the `record` of the flow if it has ended with one of the exceptions, or with an error that its `last_step`
    /// did not have, as at a limit.
    pub fn mark_flow(&self, record: &mut Activation, last_step: Option<&Activation>) {
        let has_failed = record.response.status == ActivationStatus::ApplicationError;
        if !has_failed && self.0.is_empty() {
            return;
        }
        let Some(text) = text_of(record) else { return };
        if self.0.contains(&text) || has_failed && last_step.and_then(text_of) != Some(text) {
            record.annotations.set(ANNOTATION, true);
        }
    }
}

/// The error's status and the beginning of its message, which survive a conductor that parses and serializes the error.
/// A conductor that adds a status to the message has handled the exception.
fn text_of(record: &Activation) -> Option<String> {
    let text = error_text::unmasked(record)?;
    let normalized = serde_json::from_str::<serde_json::Value>(&text).map(|json| json.to_string());
    let status = error_of(record).and_then(|error| member(error, "statusCode")).unwrap_or_default();
    Some(shorten(&format!("{status} {}", normalized.unwrap_or(text)), COMPARED_BYTES))
}

fn error_of(record: &Activation) -> Option<&str> {
    member(record.response.result.as_ref().map(RawJson::as_str)?, "error")
}

fn member<'a>(object: &'a str, name: &str) -> Option<&'a str> {
    Some(Members::parse(object).ok()?.get(name)?.get())
}

#[cfg(test)]
mod tests {
    use super::{ErrorOrigin::*, *};

    #[test]
    fn an_exception_is_told_from_a_returned_error_as_far_as_its_runtime_allows() {
        let response = r#"{"statusCode":404}"#;
        for (error, kind, origin, cause, expected) in [
            (r#""no""#, "python:3", Returned, None, false),
            (r#""no""#, "python:3", Thrown, Some("KeyError: no"), true),
            (r#""no""#, "swift:5.7", Thrown, None, true),
            (r#"{"body":"no"}"#, "nodejs:20", Thrown, Some("Rejected with: no"), true),
            (response, "nodejs:20", Thrown, Some("Rejected with: { statusCode: 404 }"), false),
            (response, "nodejs:20", Thrown, Some("HttpError: no"), true),
            (r#"{"statusCode":"302","headers":{}}"#, "nodejs:20", Thrown, Some("Rejected with: no"), false),
            (r#"{"statusCode":200,"body":"no"}"#, "nodejs:20", Thrown, Some("Rejected with: no"), true),
            (r#"{"statusCode":403,"request":{}}"#, "nodejs:20", Thrown, Some("Rejected with: no"), true),
            (r#""no""#, "python:3", Unknown, None, true),
            ("{}", "nodejs:20", Unknown, None, true),
            ("[1]", "blackbox", Unknown, None, true),
            (r#"{"body":"no"}"#, "nodejs:20", Unknown, None, false),
            (r#""no""#, "java:8", Unknown, None, false),
        ] {
            assert_eq!(is_exception(error, kind, origin, cause), expected, "{error} {kind} {origin:?}");
        }
    }
}
