//! Finds the name that a user meant, for the suggestions of the client and the node.

/// The candidate that `word` is most likely a misspelling of.
pub fn closest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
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

/// `name` in lower case and without separators, so that `minWarm` and `min_warm` equal `min-warm`.
pub fn letters(name: &str) -> String {
    name.to_lowercase().replace(['-', '_', '.', ' '], "")
}

/// Whether `word` is `name` with at most one typing mistake, or two in a long name. It is stricter than [`closest`], for
/// places where users may also choose names of their own.
pub fn resembles(word: &str, name: &str) -> bool {
    let (word, name) = (letters(word), letters(name));
    let tolerance = if name.len() < 10 { 1 } else { 2 };
    // Many short words differ from another only in their first letter.
    let may_be_meant = name.len() >= 8 || word.chars().next() == name.chars().next();
    may_be_meant && word.len() <= name.len() + tolerance && strsim::osa_distance(&word, &name) <= tolerance
}

/// The part of the unknown `name` that a message may show. In `password=VALUE`, the rest is a secret.
pub fn shown(name: &str) -> String {
    let start: String = name.chars().take_while(|c| c.is_alphanumeric() || "-_.".contains(*c)).take(64).collect();
    if start == name { start } else { format!("{start}...") }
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
