//! Human-readable durations and sizes, as they are written in settings.

use std::{fmt, marker::PhantomData, str::FromStr, time::Duration};

use protocol::ByteSize;
use serde::{Deserialize, Deserializer, de};

/// A duration in whole milliseconds: `250ms`, `1.5s`, `10 min`, `1m30s`, `12h`, `7d` or `0`, in any letter case.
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
    UnitOrder,
    Negative,
    TooLarge,
    Fraction { of: &'static str },
}

/// The largest number of milliseconds or bytes. The sum of two values, or of a value and a timestamp, fits a `u64`.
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
            Reason::UnitOrder => f.write_str(": larger units come first, and each only once"),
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
        let expected = "a duration such as \"250ms\", \"10s\", \"5m\" or \"7d\"";
        let ms = parse_ms(text.trim()).map_err(|reason| UnitError { text: text.to_owned(), expected, reason })?;
        Ok(Self(Duration::from_millis(ms)))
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

fn parse_ms(text: &str) -> Result<u64, Reason> {
    let (mut rest, mut total, mut previous_unit_ms) = (text, 0, u64::MAX);
    loop {
        let term;
        (term, rest) = Term::split(rest)?;
        let unit_ms = match term.unit.as_str() {
            "" if !rest.is_empty() => return Err(Reason::Malformed),
            "" if term.is_zero() => 0,
            "" => return Err(Reason::MissingUnit),
            "ms" | "msec" | "msecs" | "milli" | "millis" | "millisecond" | "milliseconds" => 1,
            "s" | "sec" | "secs" | "second" | "seconds" => 1000,
            "m" | "min" | "mins" | "minute" | "minutes" => 60_000,
            "h" | "hr" | "hrs" | "hour" | "hours" => 3_600_000,
            "d" | "day" | "days" => 86_400_000,
            "w" | "week" | "weeks" => 604_800_000,
            _ => return Err(Reason::UnknownUnit { known: "ms, s, m, h, d and w" }),
        };
        if unit_ms >= previous_unit_ms {
            return Err(Reason::UnitOrder);
        }
        if !term.is_whole_in(unit_ms) {
            return Err(Reason::Fraction { of: "milliseconds" });
        }
        total += term.times(unit_ms);
        previous_unit_ms = unit_ms;
        if rest.is_empty() {
            return bounded(total);
        }
    }
}

fn parse_bytes(text: &str) -> Result<u64, Reason> {
    let (term, "") = Term::split(text)? else { return Err(Reason::Malformed) };
    let unit_bytes = match term.unit.as_str() {
        "" if term.is_zero() => 0,
        "" => return Err(Reason::MissingUnit),
        "b" | "byte" | "bytes" if term.is_whole_in(1) => 1,
        "b" | "byte" | "bytes" => return Err(Reason::Fraction { of: "bytes" }),
        "k" | "kb" | "ki" | "kib" => 1 << 10,
        "m" | "mb" | "mi" | "mib" => 1 << 20,
        "g" | "gb" | "gi" | "gib" => 1 << 30,
        "t" | "tb" | "ti" | "tib" => 1 << 40,
        _ => return Err(Reason::UnknownUnit { known: "B, KB, MB, GB and TB" }),
    };
    bounded(term.times(unit_bytes))
}

fn bounded(value: u128) -> Result<u64, Reason> {
    if value > MAX_VALUE { Err(Reason::TooLarge) } else { Ok(value as u64) }
}

/// The number `whole + numerator / denominator` and its unit. Integers keep `0.1s` exact.
struct Term {
    whole: u64,
    numerator: u128,
    denominator: u128,
    /// In lower case; empty if there is none.
    unit: String,
}

impl Term {
    /// Splits the first term off `text`, and returns the rest without leading spaces.
    fn split(text: &str) -> Result<(Self, &str), Reason> {
        let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
        if text.strip_prefix('-').is_some_and(|rest| rest.starts_with(is_numeric)) {
            return Err(Reason::Negative);
        }
        let (number, rest) = split_while(text, is_numeric);
        let (unit, rest) = split_while(rest.trim_start(), char::is_alphabetic);
        let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
        if (whole.is_empty() && decimals.is_empty()) || decimals.contains('.') || decimals.len() > MAX_DECIMALS {
            return Err(Reason::Malformed);
        }
        let value = |digits: &str| if digits.is_empty() { Ok(0) } else { digits.parse().map_err(|_| Reason::TooLarge) };
        let term = Self {
            whole: value(whole)?,
            numerator: u128::from(value(decimals)?),
            denominator: 10u128.pow(decimals.len() as u32),
            unit: unit.to_ascii_lowercase(),
        };
        Ok((term, rest.trim_start()))
    }

    fn is_zero(&self) -> bool {
        self.whole == 0 && self.numerator == 0
    }

    fn is_whole_in(&self, unit: u64) -> bool {
        (self.numerator * u128::from(unit)).is_multiple_of(self.denominator)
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
            ("9223372036854775807ms", i64::MAX as u64),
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
            ("1m30", "the unit is missing"),
            ("1e3s", "the units are ms, s, m, h, d and w"),
            ("5µs", "the units are ms, s, m, h, d and w"),
            ("30s1m", "each only once"),
            ("1s1s", "each only once"),
            ("-1s", "it is negative"),
            ("1m-1s", "it is negative"),
            ("0.5ms", "whole number of milliseconds"),
            ("9223372036854775808ms", "it is too large"),
            ("18446744073709551615w", "it is too large"),
            ("99999999999999999999d", "it is too large"),
        ] {
            let error = text.parse::<HumanDuration>().expect_err(text).to_string();
            assert!(error.starts_with(&format!("{text:?} is not a duration")) && error.ends_with(end), "{error}");
        }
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
