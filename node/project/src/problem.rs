//! The client's [`Problem`], which points at a place in a project's files, and suggestions for its message.

#[doc(inline)]
pub use whisp_client::problem::Problem;
pub(crate) use whisp_client::problem::{Location, is_invisible, one_line};

/// The candidate that `word` is most likely a misspelling of.
pub(crate) fn closest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // Bounds the quadratic comparison.
    if word.len() > 1024 {
        return None;
    }
    let word = word.to_lowercase();
    let tolerance = (word.chars().count() / 3).clamp(1, 3);
    let scored = candidates.into_iter().filter_map(|candidate| {
        let lower = candidate.to_lowercase();
        let distance = strsim::osa_distance(&word, &lower);
        (distance <= tolerance || (word.len() >= 3 && lower.starts_with(&word))).then_some((distance, candidate))
    });
    scored.min().map(|(_, candidate)| candidate)
}

/// The end of a message that suggests the [`closest`] candidate; empty if there is none.
pub(crate) fn suggestion<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> String {
    closest(word, candidates).map(|candidate| format!("; did you mean `{candidate}`?")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_near_misses_are_suggested() {
        let keys = ["function", "runtime", "memorySize", "web"];
        for (word, expected) in [("fucntion", Some("function")), ("memory", Some("memorySize")), ("color", None)] {
            assert_eq!(closest(word, keys), expected, "{word}");
        }
    }
}
