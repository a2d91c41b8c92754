//! Which of the versions that a project accepts is preferred. No I/O.

use std::cmp::Reverse;

use protocol::toolchain::Tool;
use whisp_plan::{VersionRange, version::components};

/// The leading numbers that compatible versions share, such as Node.js 22 or Python 3.13.
pub(super) fn series(tool: Tool, version: &str) -> Vec<u64> {
    let length = if matches!(tool, Tool::NodeJs | Tool::Java | Tool::Maven) { 1 } else { 2 };
    components(version).into_iter().take(length).collect()
}

/// The series for an open range. Libraries take months to support a newer one.
fn default_series(tool: Tool) -> Option<&'static [u64]> {
    match tool {
        Tool::NodeJs => Some(&[24]),
        Tool::Python => Some(&[3, 13]),
        Tool::Java => Some(&[21]),
        Tool::Maven => Some(&[3]),
        _ => None,
    }
}

/// Sorts the preferred version first: long-term releases before others, then the newest up to the default series,
/// then the nearest series above it.
pub(super) fn rank(tool: Tool, version: &str) -> impl Ord + use<> {
    let series = series(tool, version);
    let is_short_term = match (tool, series.as_slice()) {
        // From 27 on, every release gets long-term support.
        (Tool::NodeJs, &[major]) => major < 27 && major % 2 == 1,
        (Tool::Java, &[major]) => !(major == 8 || major == 11 || major >= 17 && major % 4 == 1),
        _ => false,
    };
    let is_above_default = default_series(tool).is_some_and(|default| series.as_slice() > default);
    (is_short_term, is_above_default.then_some(series), Reverse(components(version)))
}

/// Excludes prereleases, and Pythons on which the launchers do not run.
pub(super) fn is_offered(tool: Tool, version: &str) -> bool {
    let is_release = version.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    is_release && (tool != Tool::Python || components(version) >= vec![3, 8])
}

/// The whole series of the first version that `range` names: `20` for Node.js `20.11.1`.
pub(super) fn widen(tool: Tool, range: &VersionRange) -> Option<VersionRange> {
    let text = range.to_string();
    let series = series(tool, text.trim_start_matches(|c: char| !c.is_ascii_digit()));
    VersionRange::prefix(&dotted(&series)).filter(|widened| widened != range)
}

pub(super) fn dotted(numbers: &[u64]) -> String {
    numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(".")
}

/// The first number with a dot in what a program prints about itself.
pub(super) fn in_output(text: &str) -> Option<String> {
    let mut numbers = text.split(|c: char| !c.is_ascii_digit() && c != '.').map(components);
    numbers.find(|numbers| numbers.len() > 1).map(|numbers| dotted(&numbers))
}

/// The version in a JDK's `release` file. Java 8 calls itself `1.8.0_412`.
pub(super) fn in_java_release(text: &str) -> Option<String> {
    let version = text.lines().find_map(|line| line.strip_prefix("JAVA_VERSION="))?.trim_matches('"');
    Some(dotted(&components(&version.strip_prefix("1.").unwrap_or(version).replace('_', "."))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn established_long_term_releases_come_first() {
        for (tool, expected) in [
            (Tool::NodeJs, &["24.10.0", "24.9.0", "22.1.0", "26.1.0", "27.0.0", "28.0.0", "23.0.0", "25.0.0"][..]),
            (Tool::Python, &["3.13.2", "3.9.1", "3.14.3", "3.14.1", "3.15.0"]),
            (Tool::Java, &["21.0.1", "17.0.9", "8.0.412", "25.0.2", "22.0.1"]),
            (Tool::Go, &["1.26.3", "1.9"]),
        ] {
            let mut sorted: Vec<_> = expected.iter().rev().copied().collect();
            sorted.sort_by_key(|version| rank(tool, version));
            assert_eq!(sorted, expected);
        }
        assert_eq!(["3.15.0rc1", "3.7.9", "3.8.0"].map(|it| is_offered(Tool::Python, it)), [false, false, true]);
    }

    #[test]
    fn versions_are_read_from_what_tools_say() {
        for (text, version) in [
            ("\x1b[1mApache Maven 3.8.7\x1b[m", "3.8.7"),
            ("go1.26.8\ntime 2026", "1.26.8"),
            ("ruby 3.1.2p20 (2022-04-12)", "3.1.2"),
            ("maven-core-3.9.9.jar", "3.9.9"),
        ] {
            assert_eq!(in_output(text).unwrap(), version);
        }
        assert_eq!(in_java_release("JAVA_VERSION=\"1.8.0_412\"").unwrap(), "8.0.412");
        assert_eq!(in_java_release("JAVA_VERSION_DATE=\"2025\"\nJAVA_VERSION=\"25\"").unwrap(), "25");
    }
}
