//! Reads the values that users write, whether in a manifest, a parameter file or a flag.
//!
//! Two rules hold for all of them. A number keeps every digit on its way to the host. And a value gets a warning if it
//! would not print as it was written, because its author has then probably meant text: a version, an ID, a postal code.
//!
//! A [`Value`] rounds numbers to 64 bits. serde_json's feature against that would also change how the node in this binary
//! parses JSON, so [`parse`] uses the feature's own technique for just those numbers that need it: it wraps their text in
//! an object with one private key. The key is random for each process, so no input can have it. [`to_string`] and the
//! client's requests unwrap them.

use std::{borrow::Cow, ops::Range, sync::LazyLock};

use serde_json::{Number, Value, value::RawValue};

use crate::{
    problem::Problem,
    yaml::{Content, Node, plain_value},
};

static NUMBER_KEY: LazyLock<String> = LazyLock::new(|| format!("number-{:032x}", rand::random::<u128>()));

/// Parses JSON, and keeps every digit of its numbers.
///
/// # Errors
/// If `json` is invalid.
pub fn parse(json: &str) -> Result<Value, serde_json::Error> {
    let rounded: Value = serde_json::from_str(json)?;
    let mut inexact = numbers(json).filter(|range| loses_digits(&json[range.clone()])).peekable();
    if inexact.peek().is_none() {
        return Ok(rounded);
    }
    let (mut wrapped, mut copied) = (String::new(), 0);
    for range in inexact {
        wrapped.push_str(&json[copied..range.start]);
        wrapped.push_str(&wrap(&json[range.clone()]).to_string());
        copied = range.end;
    }
    serde_json::from_str(&(wrapped + &json[copied..]))
}

/// The value of an unquoted YAML scalar, with every digit of a decimal number.
pub fn parse_plain(text: &str) -> Value {
    let value = plain_value(text);
    if !value.is_f64() {
        return value;
    }
    let digits = text.replace('_', "");
    let (sign, unsigned) = digits.strip_prefix('-').map_or(("", digits.trim_start_matches('+')), |rest| ("-", rest));
    let significant = unsigned.trim_start_matches('0');
    let zero = if significant.starts_with(|first: char| first.is_ascii_digit()) { "" } else { "0" };
    let json = format!("{sign}{zero}{significant}");
    if serde_json::from_str::<&RawValue>(&json).is_ok() && loses_digits(&json) { wrap(&json) } else { value }
}

/// The value of a YAML document, without expanding variables. Adds a warning for each [`surprise`].
pub fn parse_yaml(node: &Node, warnings: &mut Vec<Problem>) -> Value {
    match &node.content {
        Content::Plain(text) => {
            warnings.extend(surprise(text).map(|surprise| node.at.problem(format!("this value {surprise}"))));
            parse_plain(text)
        }
        Content::Text(text) => text.as_str().into(),
        Content::List(items) => items.iter().map(|item| parse_yaml(item, warnings)).collect(),
        Content::Map(entries) => entries.iter().map(|it| (it.key.clone(), parse_yaml(&it.value, warnings))).collect(),
    }
}

/// The text of `value`, if it is a number that only its text can hold.
pub fn long_number(value: &Value) -> Option<&str> {
    value.as_object()?.get(&*NUMBER_KEY)?.as_str()
}

/// The text of any number.
pub fn number_text(value: &Value) -> Option<Cow<'_, str>> {
    long_number(value).map(Cow::Borrowed).or_else(|| value.as_number().map(|number| number.to_string().into()))
}

/// `value` as compact JSON.
pub fn to_string(value: &Value) -> String {
    unwrap_numbers(value.to_string())
}

/// Puts the wrapped numbers of compact `json` in their places.
pub(crate) fn unwrap_numbers(json: String) -> String {
    let opening = format!(r#"{{"{}":""#, *NUMBER_KEY);
    if !json.contains(&opening) {
        return json;
    }
    let mut parts = json.split(&opening);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |all, part| all + &part.replacen(r#""}"#, "", 1))
}

/// Why the unquoted scalar `text` may not be what its author has meant. It continues a subject such as "this value", and
/// does not show the value, which may be a secret.
pub fn surprise(text: &str) -> Option<String> {
    let reading = match plain_value(text) {
        Value::Bool(_) if !["true", "false"].contains(&text.to_lowercase().as_str()) => "a boolean",
        Value::Number(number) if !prints_as(&number, text) => match text.trim_start_matches('-').as_bytes() {
            [b'+', ..] => "a number without its plus sign",
            [b'0', second, ..] if second.is_ascii_digit() => "a number without its leading zero",
            _ if !is_same_number(text, &number.to_string()) && number.is_f64() => "a number that most languages round",
            [.., b'0'] if text.contains('.') && !text.contains(['e', 'E']) => "a number without its trailing zero",
            _ => "a number that prints differently",
        },
        _ => return None,
    };
    Some(format!("is read as {reading}; quote it if it is text"))
}

/// The warning for the first [`surprise`] in `json`, which is the value of `key`.
pub fn warning_for_json(key: &str, json: &str) -> Option<String> {
    let (range, surprise) = numbers(json).find_map(|range| Some((range.clone(), surprise(&json[range])?)))?;
    let subject = if range.len() == json.trim().len() { "the value of" } else { "a value in" };
    Some(format!("{subject} `{}` {surprise}", protocol::spelling::shown(key)))
}

/// Whether two decimal numbers are equal, such as `1.10` and `11e-1`.
pub fn is_same_number(left: &str, right: &str) -> bool {
    let normalized = |text: &str| {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits: String = whole.chars().chain(fraction.chars()).filter(char::is_ascii_digit).collect();
        let dropped_zeros = digits.len() - digits.trim_end_matches('0').len();
        let exponent =
            exponent.parse::<i64>().unwrap_or(i64::MAX).saturating_add(dropped_zeros as i64 - fraction.len() as i64);
        let significant = digits.trim_matches('0').to_owned();
        (!significant.is_empty()).then(|| (text.starts_with('-'), significant, exponent))
    };
    normalized(left) == normalized(right)
}

fn prints_as(number: &Number, text: &str) -> bool {
    // Languages differ in when they use an exponent.
    let float = number.as_f64().filter(|_| number.is_f64());
    let is_exact =
        |float: f64| float.fract() != 0.0 && [format!("{float}"), format!("{float:e}")].contains(&text.to_owned());
    number.to_string() == text || float.is_some_and(is_exact)
}

/// Whether a [`Value`] would change the digits of the JSON number `text`.
fn loses_digits(text: &str) -> bool {
    let Ok(printed) = text.parse::<Number>().map(|number| number.to_string()) else { return false };
    let has_trailing_zero = text.ends_with('0') && !text.contains(['e', 'E']);
    printed != text && (has_trailing_zero || !text.contains(['.', 'e', 'E']) || !is_same_number(text, &printed))
}

fn wrap(number: &str) -> Value {
    Value::from_iter([(NUMBER_KEY.as_str(), number)])
}

/// Where the numbers of valid `json` are.
fn numbers(json: &str) -> impl Iterator<Item = Range<usize>> {
    let (bytes, mut position) = (json.as_bytes(), 0);
    std::iter::from_fn(move || {
        let mut is_in_string = false;
        loop {
            match *bytes.get(position)? {
                b'\\' => position += 1,
                b'"' => is_in_string = !is_in_string,
                b'-' | b'0'..=b'9' if !is_in_string => break,
                _ => {}
            }
            position += 1;
        }
        let start = position;
        position += bytes[start..].iter().take_while(|byte| byte.is_ascii_digit() || b"+-.eE".contains(byte)).count();
        Some(start..position)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn json_and_yaml_keep_every_digit() {
        let json = r#"{"a":[89490200001234567890,1.10,-0.1234567890123456789012],"b":"1.10 \" 2.20","c":7}"#;
        assert_eq!(to_string(&parse(json).unwrap()), json);
        for (text, json) in [("+89_490200001234567890", "89490200001234567890"), (".50", "0.50"), ("010", "8")] {
            assert_eq!(to_string(&parse_plain(text)), json);
        }
    }

    #[test]
    fn only_a_value_that_prints_differently_is_a_surprise() {
        for (text, reading) in [
            ("NO", "a boolean"),
            ("01234", "leading zero"),
            ("+4930123456", "plus sign"),
            ("1.10", "trailing zero"),
            ("89490200001234567890", "round"),
            ("100000000000000000000000", "prints differently"),
            ("12e3", "prints differently"),
            ("0x1f", "prints differently"),
        ] {
            assert!(surprise(text).unwrap().contains(reading), "{text}: {:?}", surprise(text));
        }
        for text in ["True", "0", "-7", "100", "1.0", "0.00001", "1e-3", "3.14", "18446744073709551615", "1.2.3", "~"] {
            assert_eq!(surprise(text), None, "{text}");
        }
        assert!(warning_for_json("k", r#"{"a": ["1.10", 2.50]}"#).unwrap().starts_with("a value in `k` is read as"));
    }

    proptest! {
        #[test]
        fn no_number_changes(text in "-?(0|[1-9][0-9]{0,24})(\\.[0-9]{1,24})?(e-?[0-9]{1,2})?") {
            for value in [parse(&text).unwrap(), parse_plain(&text)] {
                prop_assert!(is_same_number(&to_string(&value), &text), "{}", to_string(&value));
            }
        }
    }
}
