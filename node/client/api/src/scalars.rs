//! Reads the values that users write, whether in a manifest, a parameter file or a flag.
//!
//! Two rules hold for all of them. A number keeps every digit on its way to the host. And an unquoted value stays text
//! unless it is plainly something else, because `NO`, `01234` and `81234e5` are a country, a postal code and a commit. JSON
//! documents keep their types, and the names `wsk` and `wskdeploy` keep their readings.
//!
//! A [`Value`] rounds numbers to 64 bits. serde_json's feature against that would also change how the node in this binary
//! parses JSON, so [`parse`] uses the feature's own technique for just those numbers that need it: it wraps their text in
//! an object with one private key. The key is random for each process, so no input can have it. [`to_string`] and the
//! client's requests unwrap them.

use std::{borrow::Cow, ops::Range, sync::LazyLock};

use regex::Regex;
use serde_json::{Number, Value, value::RawValue};

use crate::{
    platform,
    yaml::{Content, Node, plain_value},
};

static NUMBER_KEY: LazyLock<String> = LazyLock::new(|| format!("number-{:032x}", rand::random::<u128>()));

/// An exponent needs a point or a sign, which no hash has.
static DECIMAL: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^-?((0|[1-9][0-9]*)([eE][+-][0-9]+)?|(0|[1-9][0-9]*)?\.[0-9]+([eE][+-]?[0-9]+)?)$")
        .expect("the pattern is valid")
});

/// Whether the unquoted `text`, in YAML or as a whole argument, stays text although YAML 1.1 or JSON gives it a type.
pub fn stays_text(text: &str) -> bool {
    let is_retyped = match plain_value(text) {
        Value::Bool(_) => !text.eq_ignore_ascii_case("true") && !text.eq_ignore_ascii_case("false"),
        Value::Number(_) => !DECIMAL.is_match(text),
        // JSON also has numbers beyond the range of a float, such as `1e999`.
        _ => text.parse::<f64>().is_ok() && !DECIMAL.is_match(text),
    };
    is_retyped && !platform::is_wsk()
}

/// What a word that [`stays_text`], such as `yes` or `off`, means as the value of a setting.
pub fn switch(word: &str) -> Option<bool> {
    plain_value(word).as_bool().filter(|_| stays_text(word))
}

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

/// The value of an unquoted YAML scalar that is known to be no text, with every digit of a decimal number.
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

/// The value of a YAML document, without expanding variables.
pub fn parse_yaml(node: &Node) -> Value {
    match &node.content {
        Content::Plain(text) if !stays_text(text) => parse_plain(text),
        Content::Plain(text) | Content::Text(text) => text.as_str().into(),
        Content::List(items) => items.iter().map(parse_yaml).collect(),
        Content::Map(entries) => entries.iter().map(|it| (it.key.clone(), parse_yaml(&it.value))).collect(),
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
        for (text, json) in [("+89_490200001234567890", "89490200001234567890"), (".50", "0.50")] {
            assert_eq!(to_string(&parse_plain(text)), json);
        }
    }

    #[test]
    fn only_plain_booleans_and_decimals_are_no_text() {
        let read = |text: &str| to_string(&parse_yaml(&crate::yaml::parse("f", text).unwrap()));
        for text in
            ["NO", "y", "off", "01234", "089", "00.5", "81234e5", "1E5", "1e999", "+4930123456", "0x1f", "1_000", "1."]
        {
            assert_eq!(read(text), format!("\"{text}\""));
        }
        for text in ["true", "null", "0", "-7", "1.10", "0.5", "89490200001234567890"] {
            assert_eq!(read(text), text);
        }
        assert_eq!(read("[False, ~, .5, 1e-3, 1.5e3]"), "[false,null,0.5,0.001,1500.0]");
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
