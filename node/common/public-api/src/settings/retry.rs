//! The annotation `retry` of an action: `{"max": 2, "backoff": "100ms"}`.

use protocol::{RawJson, entity::Parameters, json::Members, retry::RetryPolicy};
use whisp_base::units::{HumanDuration, UnitError};

pub const ANNOTATION: &str = protocol::annotations::RETRY;

const DEFAULT_BACKOFF_MS: u64 = 1000;
/// Bounds the work of parsing, and the user's text in an error.
const MAX_BYTES: usize = 256;

#[derive(Debug, thiserror::Error)]
#[error("The annotation 'retry' is invalid: {0}.")]
pub(super) struct InvalidPolicy(#[from] Cause);

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(r#"it must be an object such as {{"max": 2, "backoff": "100ms"}}"#)]
    NotAnObject,
    #[error("it is longer than {MAX_BYTES} bytes")]
    TooLong,
    #[error("it has the unknown member {0:?}; the members are 'max' and 'backoff'")]
    UnknownMember(String),
    #[error("'max' must be a whole number from 0 to {}", RetryPolicy::MAX_RETRIES)]
    Max,
    #[error(r#"'backoff' must be a string with a unit, such as "100ms""#)]
    BackoffType,
    #[error("'backoff' {0}")]
    BackoffSyntax(UnitError),
    #[error("'backoff' must be at most 1h")]
    BackoffRange,
}

/// The policy in `annotations`. Actions that an earlier release stored may use the name for something else, so an
/// invalid value is no policy.
pub fn of(annotations: &Parameters) -> Option<RetryPolicy> {
    // A stored backoff may have `M` for minutes.
    annotations.get(ANNOTATION).and_then(|value| read(value, |text| text.to_ascii_lowercase().parse()).ok())
}

pub(super) fn parse(value: &RawJson) -> Result<RetryPolicy, InvalidPolicy> {
    Ok(read(value, str::parse)?)
}

fn read(value: &RawJson, duration: fn(&str) -> Result<HumanDuration, UnitError>) -> Result<RetryPolicy, Cause> {
    if value.as_str().len() > MAX_BYTES {
        return Err(Cause::TooLong);
    }
    let members = Members::parse(value.as_str()).map_err(|_| Cause::NotAnObject)?;
    if let Some((key, _)) = members.iter().find(|(key, _)| !["max", "backoff"].contains(key)) {
        return Err(Cause::UnknownMember(key.to_owned()));
    }
    let max = members.get("max").and_then(|max| serde_json::from_str::<u32>(max.get()).ok());
    let max = max.filter(|max| *max <= RetryPolicy::MAX_RETRIES).ok_or(Cause::Max)?;
    let Some(backoff) = members.get("backoff") else { return Ok(RetryPolicy { max, backoff_ms: DEFAULT_BACKOFF_MS }) };
    let text: String = serde_json::from_str(backoff.get()).map_err(|_| Cause::BackoffType)?;
    let HumanDuration(backoff) = duration(&text).map_err(Cause::BackoffSyntax)?;
    let backoff_ms = u64::try_from(backoff.as_millis()).ok().filter(|ms| *ms <= RetryPolicy::MAX_DELAY_MS);
    Ok(RetryPolicy { max, backoff_ms: backoff_ms.ok_or(Cause::BackoffRange)? })
}

#[cfg(test)]
mod tests {
    use protocol::entity::Parameter;

    use super::*;

    fn annotations(json: &str) -> Parameters {
        Parameters(vec![Parameter::new(ANNOTATION, RawJson::parse(json).unwrap())])
    }

    #[test]
    fn valid_policies() {
        assert_eq!(of(&Parameters::default()), None);
        for (json, max, backoff_ms) in [
            (r#"{"max":2,"backoff":"100ms"}"#, 2, 100),
            (r#"{"max":0}"#, 0, 1000),
            (r#"{"backoff":"1h","max":100}"#, 100, 3_600_000),
        ] {
            assert_eq!(of(&annotations(json)), Some(RetryPolicy { max, backoff_ms }), "{json}");
        }
    }

    #[test]
    fn an_ambiguous_backoff_is_refused_but_a_stored_one_applies() {
        let json = r#"{"max":1,"backoff":"6M"}"#;
        assert!(parse(&RawJson::parse(json).unwrap()).is_err());
        assert_eq!(of(&annotations(json)), Some(RetryPolicy { max: 1, backoff_ms: 360_000 }));
    }

    #[test]
    fn invalid_policies_name_the_cause_and_never_apply() {
        for (json, cause) in [
            ("true", "must be an object"),
            ("null", "must be an object"),
            ("[2]", "must be an object"),
            ("{}", "'max' must be a whole number from 0 to 100"),
            (r#"{"max":-1}"#, "'max' must be"),
            (r#"{"max":1.5}"#, "'max' must be"),
            (r#"{"max":"2"}"#, "'max' must be"),
            (r#"{"max":101}"#, "'max' must be"),
            (r#"{"max":1,"backof":"1s"}"#, r#"unknown member "backof""#),
            (r#"{"max":1,"backoff":100}"#, "must be a string with a unit"),
            (r#"{"max":1,"backoff":"100"}"#, "the unit is missing"),
            (r#"{"max":1,"backoff":"-1s"}"#, "it is negative"),
            (r#"{"max":1,"backoff":"61m"}"#, "at most 1h"),
            (format!(r#"{{"{}":1}}"#, "x".repeat(MAX_BYTES)).as_str(), "longer than 256 bytes"),
        ] {
            let error = parse(&RawJson::checked(json)).unwrap_err().to_string();
            assert!(error.starts_with("The annotation 'retry' is invalid: ") && error.contains(cause), "{error}");
            assert_eq!(of(&annotations(json)), None);
        }
    }
}
