//! Parsers of flags and manifest keys that take a unit, or a bare number in the unit that the function is named for.

use whisp_base::units::{HumanDuration, HumanSize, UnitError};

pub fn milliseconds(text: &str) -> Result<u32, String> {
    count(text, duration_ms, 1, "milliseconds")
}

pub fn seconds(text: &str) -> Result<u64, String> {
    count(text, duration_ms, 1000, "seconds")
}

pub fn megabytes(text: &str) -> Result<u32, String> {
    count(text, size_bytes, 1 << 20, "megabytes")
}

/// Parses `10` or `10%`.
pub fn percentage(text: &str) -> Result<u8, &'static str> {
    let percent = text.strip_suffix('%').unwrap_or(text).parse().ok();
    percent.filter(|percent| *percent <= 100).ok_or("expected a whole percentage from 0 to 100")
}

fn duration_ms(text: &str) -> Result<u128, UnitError> {
    text.parse().map(|HumanDuration(duration)| duration.as_millis())
}

fn size_bytes(text: &str) -> Result<u128, UnitError> {
    text.parse().map(|HumanSize(size)| size.bytes().into())
}

/// How many times `unit` goes into `text`. Nothing is rounded, because 0 often means "no limit".
fn count<T: TryFrom<u128>>(
    text: &str,
    parse: fn(&str) -> Result<u128, UnitError>,
    unit: u128,
    unit_name: &str,
) -> Result<T, String> {
    let count = match (text.trim().parse::<u128>(), parse(text)) {
        (Ok(bare), _) => bare,
        (_, Ok(amount)) if amount.is_multiple_of(unit) => amount / unit,
        (_, Ok(_)) => return Err(format!("{text:?} is not a whole number of {unit_name}")),
        (_, Err(error)) => return Err(error.to_string()),
    };
    T::try_from(count).map_err(|_| format!("{text:?} is too large"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_keeps_its_unit() {
        assert_eq!(["90", "+90", "1.5s", "1m30s"].map(|it| milliseconds(it).unwrap()), [90, 90, 1500, 90_000]);
        assert_eq!(["90", "0", "2 min"].map(|it| seconds(it).unwrap()), [90, 0, 120]);
        assert_eq!(["90", "512mb", "1.5GiB", "2048KB"].map(|it| megabytes(it).unwrap()), [90, 512, 1536, 2]);
    }

    #[test]
    fn nothing_is_rounded_or_wrapped() {
        for (error, reason) in [
            (seconds("500ms").err(), "whole number of seconds"),
            (megabytes("512KB").err(), "whole number of megabytes"),
            (megabytes("30s").err(), "the units are B, KB"),
            (milliseconds("50d").err(), "too large"),
            (milliseconds("4294967296").err(), "too large"),
            (milliseconds("-1").err(), "negative"),
            (milliseconds("1.5").err(), "the unit is missing"),
        ] {
            assert!(error.unwrap().contains(reason), "{reason}");
        }
    }
}
