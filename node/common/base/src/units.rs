//! Durations, times and sizes, as they are written in flags, manifests, requests and settings.

use std::{fmt, marker::PhantomData, str::FromStr, time::Duration};

use jiff::{Span, SpanRelativeTo, Timestamp};
use protocol::ByteSize;
use serde::{Deserialize, Deserializer, de};

/// A duration in whole milliseconds: `250ms`, `1.5s`, `10 min`, `1m30s`, `12h`, `7d`, `PT1H` or `0`. Letter case does not
/// matter, except that `6M` is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HumanDuration(pub Duration);

/// A size: `512MB`, `1.5 gb`, `4GiB`, `4Gi`, `4G` or `0`. Every unit is binary: 1 KB is 1024 bytes, as everywhere in
/// OpenWhisk. A fraction is rounded down to whole bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HumanSize(pub ByteSize);

/// The text is not a number followed by a valid unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitError {
    text: String,
    expected: &'static str,
    reason: Reason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    Malformed,
    MissingUnit,
    UnknownUnit { known: &'static str },
    AmbiguousUnit,
    Calendar,
    Negative,
    TooLarge,
    Fraction { of: &'static str },
}

const A_DURATION: &str = "a duration such as \"250ms\", \"10s\", \"5m\" or \"7d\"";
/// The largest number of bytes. The sum of two values fits a `u64`.
const MAX_VALUE: u128 = i64::MAX as u128;
/// Bounds the digits after the decimal point, so that a fraction times a unit fits a `u128`.
const MAX_DECIMALS: usize = 18;

impl fmt::Display for UnitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is not {}", self.text, self.expected)?;
        match self.reason {
            Reason::Malformed => Ok(()),
            Reason::MissingUnit => f.write_str(": the unit is missing"),
            Reason::UnknownUnit { known } => write!(f, ": the units are {known}"),
            Reason::AmbiguousUnit => f.write_str(": M may mean minutes or months, so write m or a number of days"),
            Reason::Calendar => f.write_str(": months and years vary in length, so write a number of days"),
            Reason::Negative => f.write_str(": it is negative"),
            Reason::TooLarge => f.write_str(": it is too large"),
            Reason::Fraction { of } => write!(f, ": it is not a whole number of {of}"),
        }
    }
}

impl std::error::Error for UnitError {}

impl FromStr for HumanDuration {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        let duration = parse_duration(text)?;
        if !duration.subsec_nanos().is_multiple_of(1_000_000) {
            let reason = Reason::Fraction { of: "milliseconds" };
            return Err(UnitError { text: text.to_owned(), expected: A_DURATION, reason });
        }
        Ok(Self(duration))
    }
}

impl FromStr for HumanSize {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        let expected = "a size such as \"512MB\" or \"2GB\"";
        let bytes = parse_bytes(text.trim()).map_err(|reason| UnitError { text: text.to_owned(), expected, reason })?;
        Ok(Self(ByteSize(bytes)))
    }
}

/// Parses a [`HumanDuration`] that may have a fraction of a millisecond. A day has 24 hours.
pub fn parse_duration(text: &str) -> Result<Duration, UnitError> {
    duration(text.trim()).map_err(|reason| UnitError { text: text.to_owned(), expected: A_DURATION, reason })
}

/// Parses a time in RFC 3339, or milliseconds since the epoch, into the latter.
pub fn parse_unix_ms(text: &str) -> Option<u64> {
    text.parse().ok().or_else(|| text.parse::<Timestamp>().ok()?.as_millisecond().try_into().ok())
}

fn duration(text: &str) -> Result<Duration, Reason> {
    let (number, units) = split_while(text, |c| !c.is_alphabetic());
    if split_while(units, char::is_alphabetic).0 == "M" {
        return Err(Reason::AmbiguousUnit);
    }
    // jiff takes a comma for a decimal point, which would make `1,000s` one second.
    if text.split(',').skip(1).any(|rest| !rest.starts_with(' ')) {
        return Err(Reason::Malformed);
    }
    match text.parse::<f64>() {
        Ok(0.0) => return Ok(Duration::ZERO),
        Ok(..0.0) => return Err(Reason::Negative),
        Ok(_) => return Err(Reason::MissingUnit),
        Err(_) => {}
    }
    // jiff needs lower case and a digit before the point, and has no fractions of days and weeks.
    let (zero, units) = (if number.starts_with('.') { "0" } else { "" }, units.to_ascii_lowercase());
    let (units, factor) = match units.as_str() {
        "d" | "day" | "days" => ("h", 24),
        "w" | "week" | "weeks" => ("h", 7 * 24),
        other => (other, 1),
    };
    let number = number.trim_end();
    let span: Span = format!("{zero}{number}{units}").parse().map_err(|_| {
        let is_well_formed = number.parse::<u128>().is_ok() && format!("1{units}").parse::<Span>().is_ok();
        if is_well_formed { Reason::TooLarge } else { Reason::Malformed }
    })?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).map_err(|_| Reason::Calendar)?;
    Ok(Duration::try_from(duration).map_err(|_| Reason::Negative)? * factor)
}

fn parse_bytes(text: &str) -> Result<u64, Reason> {
    let term = Term::parse(text)?;
    let unit_bytes = match term.unit.as_str() {
        "" if term.is_zero() => 0,
        "" => return Err(Reason::MissingUnit),
        "b" | "byte" | "bytes" if term.numerator == 0 => 1,
        "b" | "byte" | "bytes" => return Err(Reason::Fraction { of: "bytes" }),
        "k" | "kb" | "ki" | "kib" => 1 << 10,
        "m" | "mb" | "mi" | "mib" => 1 << 20,
        "g" | "gb" | "gi" | "gib" => 1 << 30,
        "t" | "tb" | "ti" | "tib" => 1 << 40,
        _ => return Err(Reason::UnknownUnit { known: "B, KB, MB, GB and TB" }),
    };
    let bytes = term.times(unit_bytes);
    if bytes > MAX_VALUE { Err(Reason::TooLarge) } else { Ok(bytes as u64) }
}

/// The number `whole + numerator / denominator` and its unit. Integers keep large sizes exact.
struct Term {
    whole: u64,
    numerator: u128,
    denominator: u128,
    /// In lower case; empty if there is none.
    unit: String,
}

impl Term {
    fn parse(text: &str) -> Result<Self, Reason> {
        let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
        if text.strip_prefix('-').is_some_and(|rest| rest.starts_with(is_numeric)) {
            return Err(Reason::Negative);
        }
        let (number, rest) = split_while(text, is_numeric);
        let (unit, "") = split_while(rest.trim_start(), char::is_alphabetic) else { return Err(Reason::Malformed) };
        let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
        if (whole.is_empty() && decimals.is_empty()) || decimals.contains('.') || decimals.len() > MAX_DECIMALS {
            return Err(Reason::Malformed);
        }
        let value = |digits: &str| if digits.is_empty() { Ok(0) } else { digits.parse().map_err(|_| Reason::TooLarge) };
        Ok(Self {
            whole: value(whole)?,
            numerator: u128::from(value(decimals)?),
            denominator: 10u128.pow(decimals.len() as u32),
            unit: unit.to_ascii_lowercase(),
        })
    }

    fn is_zero(&self) -> bool {
        self.whole == 0 && self.numerator == 0
    }

    /// Rounded down.
    fn times(&self, unit: u64) -> u128 {
        u128::from(self.whole) * u128::from(unit) + self.numerator * u128::from(unit) / self.denominator
    }
}

fn split_while(text: &str, matches: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !matches(c)).unwrap_or(text.len()))
}

impl From<HumanDuration> for Duration {
    fn from(duration: HumanDuration) -> Self {
        duration.0
    }
}

impl From<HumanSize> for ByteSize {
    fn from(size: HumanSize) -> Self {
        size.0
    }
}

impl<'de> Deserialize<'de> for HumanDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(UnitVisitor(PhantomData))
    }
}

impl<'de> Deserialize<'de> for HumanSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(UnitVisitor(PhantomData))
    }
}

/// Parses unquoted numbers as text too, so that `0` is accepted and `512` is told that its unit is missing.
struct UnitVisitor<T>(PhantomData<T>);

impl<T: FromStr<Err = UnitError>> de::Visitor<'_> for UnitVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string with a number and its unit")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_people_write_them() {
        for (text, ms) in [
            ("0", 0),
            ("0s", 0),
            ("250ms", 250),
            ("10S", 10_000),
            ("5 m", 300_000),
            ("7d", 604_800_000),
            ("1.5s", 1500),
            (".25h", 900_000),
            ("0.001s", 1),
            ("4.35s", 4350),
            ("1m30s", 90_000),
            ("1h 0m 2.5s", 3_602_500),
            (" 10  min\r\n", 600_000),
            ("1\u{a0}Hour", 3_600_000),
            ("2 weeks", 1_209_600_000),
            ("1.5 Days", 129_600_000),
            ("1d 2h", 93_600_000),
            ("1H30M", 5_400_000),
            ("PT6M", 360_000),
            ("86400000000ms", 86_400_000_000),
        ] {
            assert_eq!(text.parse(), Ok(HumanDuration(Duration::from_millis(ms))), "{text:?}");
        }
    }

    #[test]
    fn invalid_durations_say_why() {
        for (text, end) in [
            ("", "or \"7d\""),
            ("s", "or \"7d\""),
            (".s", "or \"7d\""),
            ("1.2.3s", "or \"7d\""),
            ("1,5s", "or \"7d\""),
            ("1 000ms", "or \"7d\""),
            ("0 5s", "or \"7d\""),
            ("1s!", "or \"7d\""),
            ("0.1234567890123456789s", "or \"7d\""),
            ("10", "the unit is missing"),
            ("1m30", "or \"7d\""),
            ("1,000s", "or \"7d\""),
            ("1:30", "or \"7d\""),
            ("30s1m", "or \"7d\""),
            ("1s1s", "or \"7d\""),
            ("1m-1s", "or \"7d\""),
            ("18446744073709551615w", "it is too large"),
            ("6M", "write m or a number of days"),
            ("6 M", "write m or a number of days"),
            ("P6M", "so write a number of days"),
            ("1 month", "so write a number of days"),
            ("-1s", "it is negative"),
            ("1h ago", "it is negative"),
            ("5µs", "whole number of milliseconds"),
            ("0.5ms", "whole number of milliseconds"),
        ] {
            let error = text.parse::<HumanDuration>().expect_err(text).to_string();
            assert!(error.starts_with(&format!("{text:?} is not a duration")) && error.ends_with(end), "{error}");
        }
    }

    #[test]
    fn a_time_needs_its_offset() {
        for text in ["3600500", "1970-01-01T01:00:00.5Z", "1970-01-01 02:00:00.500000+01:00"] {
            assert_eq!(parse_unix_ms(text), Some(3_600_500), "{text}");
        }
        assert_eq!(["2030-01-01T00:00:00", "2030-01-01", "1969-01-01T00:00:00Z"].map(parse_unix_ms), [None; 3]);
    }

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, bytes) in [
            ("0", 0),
            ("0MB", 0),
            ("7b", 7),
            ("1KB", 1024),
            ("512 mb", 512 << 20),
            (" 512Mi ", 512 << 20),
            ("4GiB", 4 << 30),
            ("4Gi", 4 << 30),
            ("4G", 4 << 30),
            ("1.5GB", 1536 << 20),
            ("0.1k", 102),
            ("2TB", 2 << 40),
            ("8589934591GB", ((1 << 33) - 1) << 30),
        ] {
            assert_eq!(text.parse(), Ok(HumanSize(ByteSize(bytes))), "{text:?}");
        }
    }

    #[test]
    fn invalid_sizes_say_why() {
        for (text, end) in [
            ("", "or \"2GB\""),
            ("GB", "or \"2GB\""),
            ("1,5GB", "or \"2GB\""),
            ("1GB 512MB", "or \"2GB\""),
            ("50%", "or \"2GB\""),
            ("2", "the unit is missing"),
            ("0.5", "the unit is missing"),
            ("2 chairs", "the units are B, KB, MB, GB and TB"),
            ("-1GB", "it is negative"),
            ("1.5B", "whole number of bytes"),
            ("8589934592GB", "it is too large"),
            ("18446744073709551615.999999999999999999TB", "it is too large"),
            ("18446744073709551616B", "it is too large"),
        ] {
            let error = text.parse::<HumanSize>().expect_err(text).to_string();
            assert!(error.starts_with(&format!("{text:?} is not a size")) && error.ends_with(end), "{error}");
        }
    }
}
