//! The dates in an alarm's parameters.

use jiff::{Timestamp, ZonedDateTime, civil::DateTime, fmt::rfc2822::DateTimeParser, tz::TimeZone};
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Date {
    /// The parameter's value, which READ and error messages repeat.
    pub given: Value,
    pub ms: u64,
    /// Whether it has no offset, and follows the alarm's zone. Releases before 0.8.0 stored such a date as UTC.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_local: bool,
}

impl Date {
    /// Accepts milliseconds since the epoch, ISO 8601 (in `zone` unless it has an offset) and RFC 2822. Dates before 1970
    /// become the epoch.
    pub(super) fn parse(given: &Value, zone: &TimeZone) -> Option<Self> {
        let (instant, is_local) = match given {
            // The cast saturates, and jiff rejects years beyond 9999.
            Value::Number(number) => (Timestamp::from_millisecond(number.as_f64()? as i64).ok()?, false),
            Value::String(text) => parse_text(text.trim(), zone)?,
            _ => return None,
        };
        Some(Self { given: given.clone(), ms: u64::try_from(instant.as_millisecond()).unwrap_or(0), is_local })
    }

    /// Like [`Self::parse`], but a `stored` date that does not follow the zone keeps its time if it is given again.
    pub(super) fn parse_again(given: &Value, zone: &TimeZone, stored: Option<&Self>) -> Option<Self> {
        stored.filter(|stored| !stored.is_local && stored.given == *given).cloned().or_else(|| Self::parse(given, zone))
    }

    /// The value that gives a new alarm in `zone` the same time.
    pub(super) fn into_parameter(self, zone: &TimeZone) -> Value {
        let is_same = Self::parse(&self.given, zone).is_some_and(|date| date.ms == self.ms);
        if is_same { self.given } else { display(self.ms).into() }
    }
}

/// The time, and whether it depends on `zone`.
fn parse_text(text: &str, zone: &TimeZone) -> Option<(Timestamp, bool)> {
    if text.contains('[') {
        // The civil parser below would ignore the zone of `2030-01-01T09:00[Asia/Tokyo]`.
        return text.parse::<ZonedDateTime>().ok().map(|zoned| (zoned.timestamp(), false));
    }
    let absolute = text.parse::<Timestamp>().ok().or_else(|| DateTimeParser::new().parse_timestamp(text).ok());
    let civil = || Some((zone.to_timestamp(text.parse::<DateTime>().ok()?).ok()?, true));
    absolute.map(|instant| (instant, false)).or_else(civil)
}

/// `ms` in ISO 8601, in whole seconds and with the offset of `zone`.
pub(super) fn display_in(ms: u64, zone: &TimeZone) -> String {
    match Timestamp::from_second((ms / 1000).cast_signed()) {
        Ok(instant) if zone.to_offset(instant).is_zero() => instant.to_string(),
        Ok(instant) => instant.display_with_offset(zone.to_offset(instant)).to_string(),
        Err(_) => ms.to_string(),
    }
}

/// `ms` in ISO 8601, for messages.
pub(super) fn display(ms: u64) -> String {
    let instant = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    instant.map_or_else(|| ms.to_string(), |instant| instant.to_string())
}
