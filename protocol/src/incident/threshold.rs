//! The annotation `failure-alert` of an action: `{"failures": 5, "percent": 10}`, `true` or `false`.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{annotations::FAILURE_ALERT, entity::Parameters};

const MAX_FAILURES: u64 = 1_000_000;
/// All calls, in hundredths of a percent.
const WHOLE: u64 = 10_000;

/// How many of the calls in a [window](super::window) must fail to open an incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureThreshold {
    failures: u64,
    basis_points: u64,
}

/// Its text continues "The annotation".
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidThreshold {
    #[error(r#"must be true, false, or an object with no other members than {{"failures": 5, "percent": 10}}"#)]
    Shape,
    #[error("needs a whole number from 1 to {MAX_FAILURES} as 'failures', without quotes")]
    Failures,
    #[error("needs a number from 0 to 100 as 'percent', without quotes")]
    Percent,
}

impl Default for FailureThreshold {
    fn default() -> Self {
        Self { failures: 5, basis_points: WHOLE / 10 }
    }
}

impl FailureThreshold {
    /// `None` if the alert is off. An earlier release may have stored an invalid value, which leaves the default.
    pub fn of(annotations: &Parameters) -> Option<Self> {
        Self::checked(annotations).unwrap_or(Some(Self::default()))
    }

    /// Like [`Self::of`], for the annotations of a request.
    ///
    /// # Errors
    /// [`InvalidThreshold`].
    pub fn checked(annotations: &Parameters) -> Result<Option<Self>, InvalidThreshold> {
        let Some(value) = annotations.get(FAILURE_ALERT) else { return Ok(Some(Self::default())) };
        Self::parse(&value.read().map_err(|_| InvalidThreshold::Shape)?)
    }

    /// Reads the annotation's value.
    ///
    /// # Errors
    /// [`InvalidThreshold`].
    pub fn parse(value: &Value) -> Result<Option<Self>, InvalidThreshold> {
        let mut threshold = Self::default();
        if let Value::Bool(is_on) = value {
            return Ok(is_on.then_some(threshold));
        }
        for (name, value) in value.as_object().ok_or(InvalidThreshold::Shape)? {
            match name.as_str() {
                "failures" => {
                    let failures = value.as_u64().filter(|count| (1..=MAX_FAILURES).contains(count));
                    threshold.failures = failures.ok_or(InvalidThreshold::Failures)?;
                }
                "percent" => {
                    let percent = value.as_f64().filter(|percent| (0.0..=100.0).contains(percent));
                    threshold.basis_points = (percent.ok_or(InvalidThreshold::Percent)? * 100.0).round() as u64;
                }
                _ => return Err(InvalidThreshold::Shape),
            }
        }
        Ok(Some(threshold))
    }

    pub(super) fn is_reached(self, failures: u64, calls: u64) -> bool {
        failures >= self.failures && self.is_share_reached(failures, calls)
    }

    pub(super) fn is_share_reached(self, failures: u64, calls: u64) -> bool {
        failures.saturating_mul(WHOLE) >= calls.saturating_mul(self.basis_points)
    }
}

#[cfg(test)]
mod tests {
    use super::{InvalidThreshold::*, *};
    use crate::{RawJson, entity::Parameter};

    #[test]
    fn omitted_members_and_invalid_stored_values_leave_the_default() {
        let on = |failures, basis_points| Ok(Some(FailureThreshold { failures, basis_points }));
        for (json, expected) in [
            ("false", Ok(None)),
            ("true", on(5, 1000)),
            (r#"{"failures":1}"#, on(1, 1000)),
            (r#"{"percent":0.29}"#, on(5, 29)),
            (r#""false""#, Err(Shape)),
            (r#"{"failure":1}"#, Err(Shape)),
            (r#"{"failures":0}"#, Err(Failures)),
            (r#"{"failures":1.5}"#, Err(Failures)),
            (r#"{"percent":101}"#, Err(Percent)),
            (r#"{"percent":"10%"}"#, Err(Percent)),
        ] {
            let annotations = Parameters(vec![Parameter::new(FAILURE_ALERT, RawJson::checked(json))]);
            assert_eq!(FailureThreshold::checked(&annotations), expected, "{json}");
            assert_eq!(Ok(FailureThreshold::of(&annotations)), expected.or(on(5, 1000)), "{json}");
        }
    }
}
