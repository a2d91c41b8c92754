//! The syntax of variables in a manifest's strings.
//!
//! As in wskdeploy, only a string that starts with `$NAME` or contains `${` is a template, so `$5` and `pa$$word` are
//! text. In a template, `$NAME`, `${NAME}` and `${NAME:-default}` are expanded, and `$$` is one `$`.

use serde_json::Value;

/// Bounds inputs that repeat each other.
const MAX_EXPANDED_BYTES: usize = 4 << 20;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ExpandError {
    Unset(Vec<String>),
    Malformed,
    TooLarge,
}

fn is_template(text: &str) -> bool {
    text.contains("${") || text.strip_prefix('$').is_some_and(|rest| rest.starts_with('$') || name_length(rest) > 0)
}

fn name_length(text: &str) -> usize {
    if text.starts_with(|first: char| first.is_ascii_digit()) {
        return 0;
    }
    text.find(|character: char| !character.is_ascii_alphanumeric() && character != '_').unwrap_or(text.len())
}

/// The string that expands to `text`.
pub(crate) fn escape(text: &str) -> String {
    if is_template(text) { text.replace('$', "$$") } else { text.to_owned() }
}

/// Expands `text`. A template that is just one variable has that variable's type; any other is a string.
pub(super) fn expand(text: &str, mut lookup: impl FnMut(&str) -> Option<Value>) -> Result<Value, ExpandError> {
    if !is_template(text) {
        return Ok(text.into());
    }
    let (mut expanded, mut unset, mut rest) = (String::new(), Vec::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        expanded.push_str(before);
        let is_first = after.len() + 1 == text.len();
        let (name, default, remaining) = if let Some(braced) = after.strip_prefix('{') {
            let (inside, remaining) = braced.split_once('}').ok_or(ExpandError::Malformed)?;
            let (name, default) = inside.split_once(":-").map_or((inside, None), |(name, text)| (name, Some(text)));
            let is_legal = |character: char| character.is_ascii_alphanumeric() || "_-.".contains(character);
            if name.is_empty() || !name.chars().all(is_legal) {
                return Err(ExpandError::Malformed);
            }
            (name, default, remaining)
        } else if let length @ 1.. = name_length(after) {
            (&after[..length], None, &after[length..])
        } else {
            expanded.push('$');
            rest = after.strip_prefix('$').unwrap_or(after);
            continue;
        };
        let value = lookup(name).filter(|value| default.is_none() || value != "");
        match value.or_else(|| default.map(Value::from)) {
            Some(value) if is_first && remaining.is_empty() => return Ok(value),
            Some(value) => expanded.push_str(&as_text(value)),
            None => unset.push(name.to_owned()),
        }
        if expanded.len() > MAX_EXPANDED_BYTES {
            return Err(ExpandError::TooLarge);
        }
        rest = remaining;
    }
    if unset.is_empty() { Ok((expanded + rest).into()) } else { Err(ExpandError::Unset(unset)) }
}

/// A string without quotes, or any other value as JSON.
pub(crate) fn as_text(value: Value) -> String {
    match value {
        Value::String(text) => text,
        other => whisp_client::scalars::to_string(&other),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn expanded(text: &str) -> Result<Value, ExpandError> {
        expand(text, |name| json!({ "A": "a", "PORT": 80, "EMPTY": "", "NESTED": "${A}" }).get(name).cloned())
    }

    #[test]
    fn templates_are_expanded_once() {
        for (text, expected) in [
            ("$A", json!("a")),
            ("$A-$A", json!("a-a")),
            ("${PORT}", json!(80)),
            ("h:${PORT}/$A", json!("h:80/a")),
            ("${NO:-x y}${EMPTY:-z}${EMPTY}", json!("x yz")),
            ("$${A} $$ $5 ${A}$", json!("${A} $ $5 a$")),
            ("$NESTED", json!("${A}")),
            ("pa$$word$A", json!("pa$$word$A")),
            ("$2b$10$hash", json!("$2b$10$hash")),
        ] {
            assert_eq!(expanded(text), Ok(expected), "{text}");
        }
        assert_eq!(expanded("${X}${A}$Y"), Err(ExpandError::Unset(vec!["X".into(), "Y".into()])));
        for text in ["${A", "${}", "${a b}"] {
            assert_eq!(expanded(text), Err(ExpandError::Malformed), "{text}");
        }
    }

    proptest! {
        #[test]
        fn escaped_text_expands_to_itself(text in "[$A{}5é:-]{0,12}") {
            prop_assert_eq!(expanded(&escape(&text)), Ok(json!(text)));
        }
    }
}
