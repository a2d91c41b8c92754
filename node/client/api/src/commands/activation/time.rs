//! Times and durations in output and flags.

use std::{env, fs, ops::RangeInclusive, sync::LazyLock};

use jiff::{Timestamp, tz::TimeZone};
use whisp_base::units::{HumanDuration, UnitError, parse_unix_ms};

use crate::platform::{self, is_interactive};

/// The zone in `TZ`, or the system's, or else UTC.
static LOCAL: LazyLock<TimeZone> = LazyLock::new(|| {
    let from_file = |path: &str| TimeZone::tzif("Local", &fs::read(path).ok()?).ok();
    let zone = match env::var("TZ").as_deref().map(|name| name.trim_start_matches(':')) {
        Ok(path) if path.starts_with('/') => from_file(path),
        Ok(name) => TimeZone::get(name).or_else(|_| TimeZone::posix(name)).ok(),
        Err(_) => platform::time_zone(),
    };
    zone.unwrap_or(TimeZone::UTC)
});

/// `2026-01-02 03:04:05` in the local time zone. A terminal also gets the zone, whereas scripts rely on this form.
pub(crate) fn local(unix_ms: u64) -> String {
    if is_interactive() { with_zone(unix_ms) } else { local_as(unix_ms, "%Y-%m-%d %H:%M:%S") }
}

/// `2026-01-02 03:04:05 CET` in the local time zone.
pub(crate) fn with_zone(unix_ms: u64) -> String {
    local_as(unix_ms, "%Y-%m-%d %H:%M:%S %Z")
}

/// Like [`local`], with a `strftime` format.
pub(crate) fn local_as(unix_ms: u64, format: &str) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX).to_zoned_datetime(LOCAL.clone()).strftime(format).to_string()
}

/// The time `ms` milliseconds ago, in milliseconds since the epoch.
pub(crate) fn ago(ms: u64) -> u64 {
    u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0).saturating_sub(ms)
}

/// Parses a flag such as `90s`, `10m` or `1d 2h` into milliseconds.
pub fn parse_duration(text: &str) -> Result<u64, UnitError> {
    text.parse().map(|HumanDuration(duration)| duration.as_millis() as u64)
}

/// Parses milliseconds since the epoch, a duration before now, a time in RFC 3339 or a local time, into the first of these.
pub(crate) fn parse_time(text: &str) -> Result<u64, &'static str> {
    // 0 would mean that the flag is absent.
    let before_now = || parse_duration(text).ok().map(|ms| ago(ms).max(1));
    let local = || Some(*local_period(text, &LOCAL)?.start());
    parse_unix_ms(text).or_else(before_now).or_else(local).ok_or(
        "expected an age such as 10m, a local time such as \"2030-01-31 12:00\", a time such as \
         2030-01-31T12:00:00Z, or milliseconds since the epoch",
    )
}

/// Parses a time in RFC 3339, a local time, or milliseconds since the epoch, into the last of these.
pub(crate) fn parse_instant(text: &str) -> Result<u64, &'static str> {
    const EXPECTED: &str = "expected a local time such as \"2030-01-31 12:00\", or a time such as 2030-01-31T12:00:00Z";
    if parse_duration(text).is_ok() { Err(EXPECTED) } else { parse_time(text).map_err(|_| EXPECTED) }
}

/// [`parse_time`] for the end of a range, which includes the whole second, minute or day of a local time.
pub(crate) fn parse_end(text: &str) -> Result<u64, &'static str> {
    local_period(text, &LOCAL).map_or_else(|| parse_time(text), |period| Ok(*period.end()))
}

/// The milliseconds of a time that is written as [`with_zone`] prints it, or without its zone, its seconds or its time of day.
fn local_period(text: &str, zone: &TimeZone) -> Option<RangeInclusive<u64>> {
    if let Some((time, name)) = text.rsplit_once(' ').filter(|(time, _)| time.contains(' ')) {
        // The zone tells apart the two times that have one name when the clocks go back.
        let period = local_period(time, zone)?;
        let has_name = |shift_ms: &u64| {
            let time =
                i64::try_from(period.start() + shift_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
            time.is_some_and(|time| zone.to_offset_info(time).abbreviation() == name)
        };
        let shift_ms: u64 = [0, 3_600_000].into_iter().find(has_name)?;
        return Some(period.start() + shift_ms..=period.end() + shift_ms);
    }
    let completed = |template: &str| {
        let rest = template.get(text.len()..).filter(|rest| rest.starts_with([' ', ':', '.']))?;
        let time = zone.to_timestamp([text, rest].concat().parse().ok()?).ok()?;
        u64::try_from(time.as_millisecond()).ok()
    };
    Some(completed("YYYY-MM-DD 00:00:00.000")?..=completed("YYYY-MM-DD 23:59:59.999")?)
}

/// A duration as Go prints it: `0s`, `12ms`, `1.5s` or `1m0.25s`.
pub fn duration(ms: u64) -> String {
    let (hours, minutes, seconds) = (ms / 3_600_000, ms / 60_000 % 60, (ms % 60_000) as f64 / 1000.0);
    match ms {
        1..1000 => format!("{ms}ms"),
        0 | 1000..60_000 => format!("{seconds}s"),
        60_000..3_600_000 => format!("{minutes}m{seconds}s"),
        _ => format!("{hours}h{minutes}m{seconds}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_time_stands_for_its_whole_last_unit() {
        let period = |text| local_period(text, &TimeZone::posix("CET-1").unwrap());
        assert_eq!(period("1970-01-01 01:00:02"), Some(2000..=2999));
        assert_eq!(period("1970-01-01T01:01"), Some(60_000..=119_999));
        assert_eq!(period("1970-01-02"), Some(23 * 3_600_000..=47 * 3_600_000 - 1));
        for other in ["", "2030", "2030-01-3", "2030-02-30", "2030-01-31T12:00:00Z", "1893456000000", "12:00"] {
            assert_eq!(period(other), None, "{other}");
        }
    }

    #[test]
    fn durations_are_printed_and_parsed() {
        let printed = [0, 12, 1000, 1503, 60_250, 3_600_000].map(duration);
        assert_eq!(printed, ["0s", "12ms", "1s", "1.503s", "1m0.25s", "1h0m0s"]);
        assert_eq!(["90s", "10m", "1d 2h"].map(parse_duration), [Ok(90_000), Ok(600_000), Ok(93_600_000)]);
        for invalid in ["", "10", "-1h", "1 month", "soon"] {
            assert!(parse_duration(invalid).is_err(), "{invalid}");
        }
    }
}
