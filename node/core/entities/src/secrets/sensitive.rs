//! Decides which of an action's values an error's cause or a notice must not show.

use protocol::json::Members;

use crate::{actions::COMPONENTS_PARAMETER, encryption::Keyring, resolved::ResolvedAction};

/// A shorter parameter is more likely a word of the message than a password.
const MIN_PARAMETER_BYTES: usize = 8;

/// The action's secrets, and the strings and numbers in its parameters. Code never gets a parameter that `keyring` cannot decrypt.
pub fn sensitive_values(action: &ResolvedAction, keyring: &Keyring) -> Vec<String> {
    let secrets = action.secrets.iter().flat_map(|secrets| secrets.variables.iter().flatten());
    let mut values: Vec<String> = secrets.map(|(_, value)| value.clone()).collect();
    let parameters = action.parameters.0.iter().filter(|parameter| parameter.key != COMPONENTS_PARAMETER);
    for value in parameters.flat_map(|parameter| keyring.unlock(parameter)) {
        add_strings(value.as_str(), &mut values);
    }
    values
}

/// The strings in a run's `arguments`, which include the parameters of its trigger and those that were bound when it was
/// queued, and the variables that it has set in `init_env`. The member `except` of the arguments is left out.
pub fn sensitive_arguments(arguments: &str, init_env: &[(String, String)], except: Option<&str>) -> Vec<String> {
    let variables = init_env.iter().map(|(_, value)| value).filter(|value| value.len() >= MIN_PARAMETER_BYTES);
    let mut values: Vec<String> = variables.cloned().collect();
    let Some(members) = except.and_then(|_| Members::parse(arguments).ok()) else {
        add_strings(arguments, &mut values);
        return values;
    };
    for (_, value) in members.iter().filter(|(name, _)| Some(*name) != except) {
        add_strings(value.get(), &mut values);
    }
    values
}

/// Adds the strings and numbers that are values in `json`. A parser would refuse deep nesting, large numbers and unpaired surrogates, and so
/// leave all values unmasked.
fn add_strings(json: &str, strings: &mut Vec<String>) {
    let mut rest = json;
    while let Some((literal, after)) = next_literal(rest) {
        add_numbers(&rest[..rest.len() - after.len() - literal.len()], strings);
        rest = after;
        if literal.len() < MIN_PARAMETER_BYTES || after.trim_start().starts_with(':') {
            continue;
        }
        let texts = match serde_json::from_str::<String>(literal) {
            Ok(text) => vec![text],
            Err(_) => literal.split(['"', '\\']).map(str::to_owned).collect(),
        };
        strings.extend(texts.into_iter().filter(|text| text.len() >= MIN_PARAMETER_BYTES));
    }
    add_numbers(rest, strings);
}

/// `json` is a part of a text that has no strings.
fn add_numbers(json: &str, strings: &mut Vec<String>) {
    let numbers = json.split(|character: char| !character.is_ascii_digit() && character != '.');
    strings.extend(numbers.filter(|number| number.len() >= MIN_PARAMETER_BYTES).map(str::to_owned));
}

/// The first string of `json` with its quotes, and what follows it.
fn next_literal(json: &str) -> Option<(&str, &str)> {
    let json = &json[json.find('"')?..];
    let mut end = 1;
    loop {
        match json.as_bytes().get(end)? {
            b'"' => return Some(json.split_at(end + 1)),
            b'\\' => end += 2,
            _ => end += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_strings_are_sensitive_whatever_else_the_arguments_hold() {
        let deep = format!("{}\"deeply nested\"{}", "[".repeat(200), "]".repeat(200));
        let arguments = format!(
            r#"{{"a long name": "a \"quoted\" é", "short": "word", "error": "passed on", "n": 1e999, "deep": {deep},
                "half": "before half\ud800"}}"#
        );
        let init_env = [("A".to_owned(), "a variable".to_owned())];
        let expected = ["a variable", "a \"quoted\" é", "deeply nested", "before half"];
        assert_eq!(sensitive_arguments(&arguments, &init_env, Some("error")), expected);
        assert_eq!(sensitive_arguments(r#"["an element"]"#, &[], Some("error")), ["an element"]);
        assert_eq!(sensitive_arguments(r#"{"error": "a message"}"#, &[], None), ["a message"]);
        assert_eq!(
            sensitive_arguments(r#"{"a": -12345678, "b": [1, 1234.5678]}"#, &[], None),
            ["12345678", "1234.5678"]
        );
    }
}
