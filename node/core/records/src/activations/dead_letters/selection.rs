//! Which dead letters a request means.

use protocol::{letter_share::Share, peer::leader::Which, retry::DeadLetter};
use serde_json::Value;
use whisp_public_api::bodies::dead_letters::DeadLetterDocument;

/// The default selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection {
    /// The name is that of the failed action, or of the function that its caller invoked. The times bound the failure.
    which: Which,
    /// In lower case.
    text: Option<String>,
}

impl Selection {
    pub fn new(which: Which, text: Option<&str>) -> Self {
        Self { which, text: text.map(str::to_lowercase) }
    }

    pub fn is_all(&self) -> bool {
        *self == Self::default()
    }

    /// Whether [`Self::matches_text`] needs the payload.
    pub(super) fn has_text(&self) -> bool {
        self.text.is_some()
    }

    pub(super) fn matches_summary(&self, letter: &DeadLetter, share: Option<&Share>) -> bool {
        let Which { name, since_ms, upto_ms } = &self.which;
        let paths = [Some(letter.action.as_str()), share.and_then(|share| share.function.strip_prefix('/'))];
        let has_name = |name: &String| {
            share.is_some_and(|share| share.function == *name)
                || paths.iter().flatten().any(|path| path.split_once('/').is_some_and(|(_, rest)| rest == name))
        };
        name.as_ref().is_none_or(has_name)
            && (since_ms.unwrap_or(0)..=upto_ms.unwrap_or(u64::MAX)).contains(&letter.failed_ms)
    }

    /// Searches only what `document` shows, so that a search reveals nothing else.
    pub(super) fn matches_text(&self, document: &DeadLetterDocument) -> bool {
        let Some(text) = &self.text else { return true };
        let has_text = |other: &str| other.to_lowercase().contains(text);
        has_text(&document.error)
            || document.payload.as_ref().is_some_and(|payload| {
                // Senders may escape any character, and Python escapes all outside ASCII.
                has_text(payload.as_str()) || payload.read::<Value>().is_ok_and(|value| has_string(&value, &has_text))
            })
    }
}

fn has_string(value: &Value, matches: &impl Fn(&str) -> bool) -> bool {
    match value {
        Value::String(text) => matches(text),
        Value::Array(items) => items.iter().any(|item| has_string(item, matches)),
        Value::Object(members) => members.iter().any(|(name, value)| matches(name) || has_string(value, matches)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use protocol::RawJson;

    use super::*;

    #[test]
    fn text_is_found_in_any_letter_case_and_however_it_was_escaped() {
        let payload = Some(RawJson::checked(r#"{"to":["M\u00fcller"],"path":"a\/b \"c\"","order":1042}"#));
        let document = DeadLetterDocument { error: "Declined".to_owned(), payload, ..DeadLetterDocument::default() };
        let finds = |text| Selection::new(Which::default(), Some(text)).matches_text(&document);
        for text in ["MÜLLER", r#"a/b "c""#, "1042", r#""order":1042"#, "declined"] {
            assert!(finds(text), "{text}");
        }
        assert!(!finds("Meier") && !finds(".*"));
    }
}
