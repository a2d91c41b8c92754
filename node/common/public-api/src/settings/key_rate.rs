//! The annotation `key-rate` of an action: `"5/s"`, `"100/15m"`, or `false` for none.

use protocol::{RawJson, entity::Parameters, usage::DAY_MS};
use serde_json::Value;
use whisp_base::units::HumanDuration;

use super::{Flaw, Subject};

pub const ANNOTATION: &str = "key-rate";
/// The valid values, to follow "expected".
pub const EXPECTED: &str = "a rate from 1/d to 1000/s, such as 5/s or 100/15m, or false";

/// Bounds the work of parsing.
const MAX_BYTES: usize = 64;

/// The least time between two starts with one ordering key. An action of an earlier release may use the name for something
/// else, so an invalid value is no rate.
pub fn interval_ms(annotations: &Parameters) -> Option<u64> {
    read(annotations.get(ANNOTATION)?)
}

/// The annotation for the `text` of a flag or a manifest, if that is valid.
pub fn value_of(text: &str) -> Option<Value> {
    if text == "false" { Some(Value::Bool(false)) } else { parse(text).map(|_| Value::from(text)) }
}

pub(super) fn check(value: &RawJson, _: &Subject<'_>) -> Result<(), Flaw> {
    if value.as_str() == "false" || read(value).is_some() {
        return Ok(());
    }
    Err(Flaw::Refused(format!("The annotation '{ANNOTATION}' must be {EXPECTED}.")))
}

fn read(value: &RawJson) -> Option<u64> {
    parse(&value.read::<String>().ok()?)
}

/// The interval is rounded up, so that the rate is never exceeded.
fn parse(text: &str) -> Option<u64> {
    let (starts, period) = text.split_once('/').filter(|_| text.len() <= MAX_BYTES)?;
    let (starts, period) = (starts.trim().parse::<u64>().ok()?, period.trim());
    let one = if period.starts_with(char::is_alphabetic) { "1" } else { "" };
    let HumanDuration(period) = format!("{one}{period}").parse().ok()?;
    let period_ms = u64::try_from(period.as_millis()).ok().filter(|period_ms| (1..=*period_ms).contains(&starts))?;
    Some(period_ms.div_ceil(starts)).filter(|interval_ms| *interval_ms <= DAY_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_a_number_of_starts_per_duration() {
        for (text, interval_ms) in [("5/s", 200), ("3/1s", 334), ("100 / 15m", 9000), ("1000/s", 1), ("1/d", DAY_MS)] {
            assert_eq!(parse(text), Some(interval_ms), "{text}");
        }
        for text in ["", "5", "5/", "/s", "0/s", "-1/s", "1.5/s", "5/0", "5/10", "5/M", "1001/s", "1/2d", "5/s/s"] {
            assert_eq!(value_of(text), None, "{text}");
        }
        assert_eq!(value_of("false"), Some(Value::Bool(false)));
    }
}
