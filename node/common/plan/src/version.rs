//! The versions of a toolchain that a project accepts.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// The longest text of a range.
const MAX_BYTES: usize = 256;

/// A range whose text is not valid matches nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum VersionRange {
    #[default]
    Any,
    /// Leading components: `3.1` matches 3.1.4, but not 3.12.
    Prefix(String),
    /// Such as `^20 || >=22`.
    Npm(String),
    /// Such as `>=3.10,<3.13`.
    Pep440(String),
}

impl VersionRange {
    /// `None` unless `text` is like `22`, `v22.1` or `3.12.x`.
    pub fn prefix(text: &str) -> Option<Self> {
        let found = pattern!(r"^v?([0-9]{1,9}(?:\.[0-9]{1,9}){0,3})(?:\.[xX*])*$").captures(text.trim())?;
        Some(Self::Prefix(found[1].to_owned()))
    }

    /// `None` unless `text` is a range in npm's syntax.
    pub fn npm(text: &str) -> Option<Self> {
        match text.trim() {
            "" | "*" => Some(Self::Any),
            text => parse::<nodejs_semver::Range>(text).map(|_| Self::Npm(text.to_owned())),
        }
    }

    /// `None` unless `text` is a list of PEP 440 specifiers.
    pub fn pep440(text: &str) -> Option<Self> {
        match text.trim() {
            "" | "*" => Some(Self::Any),
            text => parse::<pep440_rs::VersionSpecifiers>(text).map(|_| Self::Pep440(text.to_owned())),
        }
    }

    /// `version` and all later ones. `None` unless it starts with a number.
    pub fn at_least(version: &str) -> Option<Self> {
        let numbers: Vec<String> = components(version).iter().take(3).map(u64::to_string).collect();
        (!numbers.is_empty()).then(|| Self::Npm(format!(">={}", numbers.join("."))))
    }

    /// Whether the range has a version of `series`, such as `20` or `3.11`.
    pub fn overlaps(&self, series: &str) -> bool {
        let text = self.to_string();
        // A range within the series has one of its own bounds, or the version after that.
        let bounds = pattern!(r"[0-9]+(?:\.[0-9]+)*").find_iter(&text).map(|bound| bound.as_str());
        let inner = bounds.filter(|bound| components(bound).starts_with(&components(series)));
        let mut candidates = inner.chain([series]).flat_map(|version| [version.to_owned(), format!("{version}.999")]);
        candidates.any(|version| self.matches(&version))
    }

    /// Only the leading numbers of `version` count, and missing ones are zero.
    pub fn matches(&self, version: &str) -> bool {
        let mut numbers = components(version);
        if numbers.is_empty() {
            return *self == Self::Any;
        }
        numbers.resize(4, 0);
        let version = format!("{}.{}.{}", numbers[0], numbers[1], numbers[2]);
        match self {
            Self::Any => true,
            Self::Prefix(text) => !components(text).is_empty() && numbers.starts_with(&components(text)),
            Self::Npm(text) => {
                let parsed = parse::<nodejs_semver::Range>(text).zip(parse(&version));
                parsed.is_some_and(|(range, version)| range.satisfies(&version))
            }
            Self::Pep440(text) => {
                let parsed = parse::<pep440_rs::VersionSpecifiers>(text).zip(parse(&version));
                parsed.is_some_and(|(range, version)| range.contains(&version))
            }
        }
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Any => "*",
            Self::Prefix(text) | Self::Npm(text) | Self::Pep440(text) => text,
        })
    }
}

/// The leading numbers of a version such as `v1.22.3-rc1`. They order versions.
pub fn components(version: &str) -> Vec<u64> {
    let version = version.trim().trim_start_matches('v');
    let numbers = version.split(|c: char| !c.is_ascii_digit() && c != '.').next().unwrap_or_default();
    numbers.split('.').map_while(|number| number.parse().ok()).collect()
}

pub(crate) fn parse<T: FromStr>(text: &str) -> Option<T> {
    (text.len() <= MAX_BYTES).then(|| text.parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_overlaps_a_series_if_it_has_any_of_its_versions() {
        for text in ["18.x", "18.17.1", "<20", ">=16 <20.0.0", "^16 || ^22", ">20"] {
            assert!(!VersionRange::npm(text).unwrap().overlaps("20"), "{text}");
        }
        for text in ["*", ">=18", "20.5.1", "~20.5", ">=20.9", "^18 || ^20.19"] {
            assert!(VersionRange::npm(text).unwrap().overlaps("20"), "{text}");
        }
        assert_eq!(["3.9", "3.11"].map(|it| VersionRange::prefix("3.9.18").unwrap().overlaps(it)), [true, false]);
    }

    #[test]
    fn each_syntax_keeps_its_own_meaning() {
        for (range, inside, outside) in [
            (VersionRange::prefix("v3.1.x"), "3.1.4", "3.12.0"),
            (VersionRange::prefix("1.22.0"), "1.22", "1.22.1"),
            (VersionRange::npm("^20 || >=24"), "v20.19.1", "22.0.0"),
            (VersionRange::npm("<=22"), "22.9.0", "23"),
            (VersionRange::pep440("<=3.12"), "3.12.0", "3.12.1"),
            (VersionRange::pep440("~=3.10, !=3.11.*"), "3.13.1", "3.11.2"),
            (VersionRange::at_least("1.21rc2"), "1.21.0", "1.9.7"),
            (VersionRange::at_least("17"), "17.0.4.1+1", "unknown"),
        ] {
            let range = range.unwrap();
            assert!(range.matches(inside) && !range.matches(outside), "{range}");
        }
        for parse in [VersionRange::prefix, VersionRange::npm, VersionRange::pep440, VersionRange::at_least] {
            assert_eq!(parse("newest"), None);
        }
    }
}
