//! The annotation `ordered` of a rule: `true`, `false` or a JSON pointer such as `"/customer/id"`.

use std::sync::Arc;

use serde_json::value::RawValue;

use crate::{
    RawJson,
    entity::Parameters,
    json::{self, Members},
};

pub const ANNOTATION: &str = crate::annotations::ORDERED;

const MAX_POINTER_BYTES: usize = 256;
/// Each token costs one pass over a part of the event.
const MAX_POINTER_TOKENS: usize = 16;
const HEADERS: &str = "__ow_headers";

/// Where an ordered rule finds the key of an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RuleOrdering {
    /// The key that the trigger's feed gives the event.
    SourceKey,
    Pointer(KeyPointer),
}

/// A JSON pointer (RFC 6901) into an event, as its unescaped tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPointer(Arc<[String]>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("The annotation 'ordered' is invalid: {0}.")]
pub struct InvalidOrdering(Cause);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Cause {
    #[error(r#"it must be true, false or a JSON pointer such as "/customer/id""#)]
    NotAPointer,
    #[error("a pointer may have {MAX_POINTER_BYTES} bytes and {MAX_POINTER_TOKENS} levels")]
    TooLong,
    #[error("in a pointer, '~' must be written as '~0', and '/' within a name as '~1'")]
    Escape,
    #[error("a key cannot come from '{HEADERS}', because headers may hold credentials")]
    Headers,
}

impl RuleOrdering {
    /// The ordering of a stored rule. An earlier release accepted any value, so an invalid one orders nothing.
    pub fn of(annotations: &Parameters) -> Option<Self> {
        Self::checked(annotations).ok().flatten()
    }

    /// Like [`Self::of`], for the annotations of a request.
    ///
    /// # Errors
    /// [`InvalidOrdering`], whose text is for the user.
    pub fn checked(annotations: &Parameters) -> Result<Option<Self>, InvalidOrdering> {
        annotations.get(ANNOTATION).map_or(Ok(None), Self::parse)
    }

    /// Parses the annotation's value. `false` is `None`.
    ///
    /// # Errors
    /// [`InvalidOrdering`].
    pub fn parse(value: &RawJson) -> Result<Option<Self>, InvalidOrdering> {
        if let Ok(is_ordered) = value.read::<bool>() {
            return Ok(is_ordered.then_some(Self::SourceKey));
        }
        let text: String = value.read().map_err(|_| InvalidOrdering(Cause::NotAPointer))?;
        Ok(Some(Self::Pointer(KeyPointer::parse(&text)?)))
    }
}

impl KeyPointer {
    /// # Errors
    /// [`InvalidOrdering`], also for the empty pointer, which would make each whole event a key.
    pub fn parse(text: &str) -> Result<Self, InvalidOrdering> {
        let path = text.strip_prefix('/').ok_or(InvalidOrdering(Cause::NotAPointer))?;
        if text.len() > MAX_POINTER_BYTES || path.split('/').count() > MAX_POINTER_TOKENS {
            return Err(InvalidOrdering(Cause::TooLong));
        }
        if !path.split('~').skip(1).all(|escaped| escaped.starts_with(['0', '1'])) {
            return Err(InvalidOrdering(Cause::Escape));
        }
        if path.split('/').next() == Some(HEADERS) {
            return Err(InvalidOrdering(Cause::Headers));
        }
        Ok(Self(path.split('/').map(|token| token.replace("~1", "/").replace("~0", "~")).collect()))
    }

    /// The key of `event`: a string itself, or the JSON text of another value. `None` if it is missing, null or empty.
    pub fn key_of(&self, event: &RawJson) -> Option<String> {
        let value = self.0.iter().try_fold(event.as_str(), |parent, token| child(parent, token))?;
        match serde_json::from_str::<Option<String>>(value) {
            Ok(text) => text.filter(|text| !text.is_empty()),
            Err(_) => Some(json::compact(value).into_owned()),
        }
    }
}

/// The JSON text of the member or element `token` of `parent`.
fn child<'a>(parent: &'a str, token: &str) -> Option<&'a str> {
    if !parent.starts_with('[') {
        return Members::parse(parent).ok()?.get(token).map(RawValue::get);
    }
    // An index has no sign and no leading zero.
    let index = token.parse::<usize>().ok().filter(|index| index.to_string() == token)?;
    let elements: Vec<&RawValue> = serde_json::from_str(parent).ok()?;
    elements.get(index).copied().map(RawValue::get)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::entity::Parameter;

    fn annotations(value: Value) -> Parameters {
        Parameters(vec![Parameter::new(ANNOTATION, RawJson::from(value))])
    }

    #[test]
    fn booleans_and_pointers_are_valid() {
        assert_eq!(RuleOrdering::checked(&Parameters::default()), Ok(None));
        assert_eq!(RuleOrdering::checked(&annotations(json!(false))), Ok(None));
        assert_eq!(RuleOrdering::of(&annotations(json!(true))), Some(RuleOrdering::SourceKey));
        let longest = format!("/{}", "x".repeat(15)).repeat(MAX_POINTER_TOKENS);
        assert!(matches!(RuleOrdering::of(&annotations(json!(longest))), Some(RuleOrdering::Pointer(_))));
    }

    #[test]
    fn other_values_are_refused_and_order_nothing_if_stored() {
        for (value, cause) in [
            (json!("true"), Cause::NotAPointer),
            (json!(""), Cause::NotAPointer),
            (json!(1), Cause::NotAPointer),
            (json!(null), Cause::NotAPointer),
            (json!(["/id"]), Cause::NotAPointer),
            (json!("/a~"), Cause::Escape),
            (json!("/a~~0"), Cause::Escape),
            (json!("/a".repeat(MAX_POINTER_TOKENS + 1)), Cause::TooLong),
            (json!(format!("/{}", "x".repeat(MAX_POINTER_BYTES))), Cause::TooLong),
            (json!("/__ow_headers/authorization"), Cause::Headers),
        ] {
            let annotations = annotations(value);
            assert_eq!(RuleOrdering::checked(&annotations), Err(InvalidOrdering(cause)), "{annotations:?}");
            assert_eq!(RuleOrdering::of(&annotations), None);
        }
    }

    #[test]
    fn a_pointer_selects_a_string_or_the_text_of_another_value() {
        let event = RawJson::checked(
            r#"{"s": "\u00e9", "n": 12345678901234567890123, "a/b": {"~1": [0, {"x": true}]}, "z": null, "e": ""}"#,
        );
        let key = |pointer: &str| KeyPointer::parse(pointer).unwrap().key_of(&event);
        assert_eq!(key("/s").unwrap(), "é");
        assert_eq!(key("/n").unwrap(), "12345678901234567890123");
        assert_eq!(key("/a~1b/~01/1").unwrap(), r#"{"x":true}"#);
        for lacking in ["/missing", "/z", "/e", "/s/0", "/a~1b/~01/2", "/a~1b/~01/01", "/a~1b/~01/-"] {
            assert_eq!(key(lacking), None, "{lacking}");
        }
    }
}
