//! Finds the names in a query. Prometheus checks the syntax, but a misspelled name only makes the result empty.

/// Keywords that a list of labels follows.
const GROUPINGS: [&str; 6] = ["by", "without", "on", "ignoring", "group_left", "group_right"];
const KEYWORDS: [&str; 9] = ["sum", "min", "max", "count", "bool", "offset", "and", "or", "unless"];

#[derive(Debug, Default)]
pub struct Names<'a> {
    /// Metric names, each with its label matchers.
    pub selectors: Vec<&'a str>,
    /// Labels by which the query groups or joins.
    pub labels: Vec<&'a str>,
}

/// `query` must have no braces within strings.
pub fn names(query: &str) -> Names<'_> {
    let is_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let (mut names, mut rest) = (Names::default(), query);
    while let Some(start) = rest.find(is_word) {
        rest = &rest[start..];
        let (word, after) = rest.split_at(rest.find(|character| !is_word(character)).unwrap_or(rest.len()));
        let is_call = after.trim_start().starts_with('(');
        rest = if GROUPINGS.contains(&word) && is_call {
            let (list, after) = after.split_once(')').unwrap();
            names.labels.extend(list.split(|character| !is_word(character)).filter(|label| !label.is_empty()));
            after
        } else if is_call || KEYWORDS.contains(&word) || word.starts_with(|first: char| first.is_ascii_digit()) {
            after
        } else {
            let end = if after.starts_with('{') { rest.find('}').unwrap() + 1 } else { word.len() };
            names.selectors.push(&rest[..end]);
            &rest[end..]
        };
    }
    names
}
