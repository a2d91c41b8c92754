//! Finds the port that a server's code has as a constant.

/// The one port among those that `patterns` capture in the `sources`, with its file.
pub(crate) fn only_port(sources: &[(String, String)], patterns: &[&regex::Regex]) -> Option<(u16, String)> {
    let mut ports = sources.iter().flat_map(|(name, text)| {
        let captures = patterns.iter().flat_map(|pattern| pattern.captures_iter(text));
        captures.filter_map(|found| Some((found[1].parse::<u16>().ok()?, name.clone())))
    });
    let first = ports.next()?;
    ports.all(|(port, _)| port == first.0).then_some(first)
}
