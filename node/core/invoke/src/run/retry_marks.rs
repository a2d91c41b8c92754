//! Marks in a record what its error says about further attempts. The shard follows the marks.

use protocol::{
    Activation, ActivationStatus, RawJson,
    flow::Flow,
    json::Members,
    retry::{
        RetryPolicy,
        annotation::{FINAL_ERROR, RETRY_AFTER},
    },
};
use whisp_containers::runtime::error_mask::ErrorOrigin;

use crate::flow;

/// The members `retry` and `retryAfter` of an error.
#[derive(Debug, Default, PartialEq, Eq)]
struct RetryRequest {
    retry: Option<bool>,
    after_ms: Option<u64>,
}

impl RetryRequest {
    fn of(result: &RawJson) -> Option<Self> {
        let error = Members::parse(Members::parse(result.as_str()).ok()?.get("error")?.get()).ok()?;
        // The value of a header `Retry-After` is a string.
        let seconds =
            error.get("retryAfter").and_then(|value| value.get().trim_matches('"').trim().parse::<f64>().ok());
        let after_ms = seconds.filter(|seconds| *seconds >= 0.0).map(|seconds| (seconds * 1000.0).ceil() as u64);
        Some(Self {
            retry: error.get("retry").and_then(|value| value.get().parse().ok()),
            after_ms: after_ms.map(|ms| ms.min(RetryPolicy::MAX_REQUESTED_DELAY_MS)),
        })
    }
}

/// `position` is that of the flow whose step `record` is.
pub(super) fn mark(record: &mut Activation, position: Option<&Flow>, origin: ErrorOrigin) {
    if record.response.status != ActivationStatus::ApplicationError {
        return;
    }
    let RetryRequest { retry, after_ms } =
        record.response.result.as_ref().and_then(RetryRequest::of).unwrap_or_default();
    // A conductor that returns an error has decided how its composition ends, whereas one that throws has broken down.
    let is_verdict = after_ms.is_none() && origin == ErrorOrigin::Returned && position.is_some_and(flow::concludes);
    if !retry.unwrap_or(!is_verdict) {
        record.annotations.set(FINAL_ERROR, true);
    } else if let Some(after_ms) = after_ms {
        record.annotations.set(RETRY_AFTER, after_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_final_or_names_its_delay() {
        for (error, retry, after_ms) in [
            (r#"{"retry":false}"#, Some(false), None),
            (r#"{"retry": true, "retryAfter": 1.5}"#, Some(true), Some(1500)),
            (r#"{"retryAfter":"30"}"#, None, Some(30_000)),
            (r#"{"retryAfter":1e30}"#, None, Some(86_400_000)),
            (r#"{"retry":0,"retryAfter":-1}"#, None, None),
            (r#"{"retry":null,"retryAfter":"NaN"}"#, None, None),
            (r#""retry: false""#, None, None),
        ] {
            let result = RawJson::checked(&format!(r#"{{"error":{error}}}"#));
            assert_eq!(RetryRequest::of(&result).unwrap_or_default(), RetryRequest { retry, after_ms }, "{error}");
        }
    }
}
