//! The protocol between the platform and a conductor action.
//!
//! Source: apache/openwhisk `docs/conductors.md`.

use protocol::{EntityName, FullyQualifiedName, RawJson, json::Members, messages};
use serde_json::value::RawValue;
use whisp_entities::arguments::overlay;

/// What a conductor's result asks for.
#[derive(Debug, PartialEq)]
pub(super) enum Continuation {
    /// End the composition with this result.
    End(RawJson),
    /// Invoke `action` with `params`, then run the conductor again with `state`. `Err` is the text for an invalid name.
    Call { action: Result<FullyQualifiedName, String>, params: RawJson, state: Option<RawJson> },
}

impl Continuation {
    /// Relative names in `result` are in `namespace`.
    pub fn parse(result: RawJson, namespace: &EntityName) -> Self {
        let Ok(members) = Members::parse(result.as_str()) else { return Self::End(result) };
        let params = members.get("params").map(|params| boxed("value", params));
        let Some(action) = members.get("action") else { return Self::End(params.unwrap_or_else(|| result.clone())) };
        let invalid = || messages::component_name_invalid(RawJson::compact(action).as_str());
        Self::Call {
            action: component_name(action, namespace).ok_or_else(invalid),
            params: params.unwrap_or_else(RawJson::empty_object),
            state: members.get("state").map(|state| boxed("state", state)),
        }
    }
}

/// The conductor's payload: `result` with the members of `state` on top. A result that is no object is dropped.
pub(super) fn input(result: &RawJson, state: Option<&RawJson>) -> RawJson {
    let result = if is_object(result.as_str()) { result.clone() } else { RawJson::empty_object() };
    match state {
        None => result,
        // Only a result that is nested too deeply fails here. The same error then fails the conductor's invocation.
        Some(state) => overlay(&result, state).unwrap_or(result),
    }
}

/// `value` if it is an object, else an object that has it under `key`.
fn boxed(key: &str, value: &RawValue) -> RawJson {
    if is_object(value.get()) { value.into() } else { RawJson::object([(key, &value.into())]) }
}

fn is_object(json: &str) -> bool {
    json.trim_start().starts_with('{')
}

/// `name` and `package/name` are relative. A name with a leading slash or three segments is absolute.
fn component_name(json: &RawValue, namespace: &EntityName) -> Option<FullyQualifiedName> {
    let text: String = serde_json::from_str(json.get()).ok()?;
    action_name(&text, namespace)
}

/// Reads `[/namespace/][package/]action` for a caller in `namespace`.
pub(crate) fn action_name(text: &str, namespace: &EntityName) -> Option<FullyQualifiedName> {
    let absolute = match text.strip_prefix('/') {
        Some(absolute) => absolute.to_owned(),
        None if text.split('/').count() < 3 => format!("{namespace}/{text}"),
        None => text.to_owned(),
    };
    if absolute.split('/').any(str::is_empty) {
        return None;
    }
    Some(FullyQualifiedName::parse(&absolute).ok()?.resolved_in(namespace))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(text: &str) -> RawJson {
        RawJson::parse(text).unwrap()
    }

    fn parse(text: &str) -> Continuation {
        Continuation::parse(json(text), &EntityName::new("me").unwrap())
    }

    #[test]
    fn names_are_relative_to_the_caller() {
        let name = |json: &str| match parse(&format!(r#"{{"action":{json}}}"#)) {
            Continuation::Call { action, .. } => action.map(|name| name.to_string()),
            other => panic!("{other:?}"),
        };
        for (given, resolved) in [
            ("a", "me/a"),
            ("p/a", "me/p/a"),
            ("/n/a", "n/a"),
            ("/n/p/a", "n/p/a"),
            ("n/p/a", "n/p/a"),
            ("/_/a", "me/a"),
        ] {
            assert_eq!(name(&format!("\"{given}\"")).as_deref(), Ok(resolved));
        }
        for invalid in [r#""/a""#, r#""""#, r#""a/b/c/d""#, r#""a//b""#, r#""a?""#, "7", "null", r#"{"a":1}"#] {
            assert_eq!(name(invalid), Err(messages::component_name_invalid(invalid)));
        }
    }

    #[test]
    fn values_that_are_no_objects_are_boxed() {
        assert_eq!(parse(r#"{"params":[1]}"#), Continuation::End(json(r#"{"value":[1]}"#)));
        assert_eq!(parse(r#"{"state":1}"#), Continuation::End(json(r#"{"state":1}"#)));
        let Continuation::Call { params, state, .. } = parse(r#"{"action":"a","state":7}"#) else { panic!() };
        assert_eq!((params, state), (json("{}"), Some(json(r#"{"state":7}"#))));
    }

    #[test]
    fn state_overrides_the_result() {
        let state = json(r#"{"a":2}"#);
        assert_eq!(input(&json(r#"{"a":1,"b":1}"#), Some(&state)), json(r#"{"b":1,"a":2}"#));
        assert_eq!(input(&json("[1]"), Some(&state)), state);
        assert_eq!(input(&json("[1]"), None), json("{}"));
    }
}
