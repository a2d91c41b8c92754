//! The forms in which a secret commonly reaches a log: plain, in a quoted string, and in a URL.

use std::collections::BTreeSet;

use serde_json::Value;

use super::MIN_LENGTH;

/// Bounds the searcher's memory. The plain and JSON forms of an action's secrets always fit.
const MAX_TOTAL_BYTES: usize = 1 << 20;
/// Shorter strings in a JSON secret are mostly not secret, like `service_account`.
const MIN_MEMBER_LENGTH: usize = 16;

/// Each form is a series of escapes. The most common come first.
const FORMS: &[&[Escape]] = {
    use Escape::{AsciiJson, FormField, GoJson, Json, Node, Percent, Prefix, Python, PythonBytes};
    &[
        &[],
        &[Json],
        &[Node],
        &[Python],
        &[AsciiJson],
        // Node.js and Python escape this quote only if the whole string leaves them no other.
        &[Node, Prefix('\'')],
        &[Python, Prefix('\'')],
        &[PythonBytes],
        &[PythonBytes, Prefix('\'')],
        &[GoJson],
        // PHP's `json_encode`.
        &[AsciiJson, Prefix('/')],
        // A JSON text, such as a request's body, in a logged object.
        &[Json, Json],
        &[Json, Node],
        &[Json, Node, Prefix('\'')],
        &[AsciiJson, Json],
        &[AsciiJson, Python, Prefix('\'')],
        // `encodeURIComponent`, RFC 3986, and Python's `quote`.
        &[Percent("-_.!~*'()")],
        &[Percent("-_.~")],
        &[Percent("-_.~/")],
        // `URLSearchParams` and Python's `urlencode`.
        &[FormField("-_.*")],
        &[FormField("-_.~")],
    ]
};

#[derive(Clone, Copy)]
enum Escape {
    Json,
    /// Python's `json.dumps`.
    AsciiJson,
    GoJson,
    /// `util.inspect`, which `console.log` applies to objects.
    Node,
    /// `repr`.
    Python,
    PythonBytes,
    /// A backslash before this character.
    Prefix(char),
    /// With the punctuation that stays as it is.
    Percent(&'static str),
    /// The same, and `+` for a space.
    FormField(&'static str),
}

/// The parts of `values` to mask. Programs indent and prefix the lines that they print, so each line counts by itself.
pub(super) fn lines(values: &[String]) -> BTreeSet<String> {
    let members: Vec<String> = values.iter().flat_map(|value| serde_json::from_str(value)).flat_map(members).collect();
    let lines = values.iter().chain(&members).flat_map(|value| value.lines()).map(str::trim);
    lines.filter(|line| line.len() >= MIN_LENGTH).map(str::to_owned).collect()
}

/// Whether `text` may hold a form of `line`, or the beginning of one. No form escapes letters or digits.
pub(super) fn may_occur(line: &str, text: &str) -> bool {
    let unescaped = line.bytes().take(MIN_LENGTH).take_while(u8::is_ascii_alphanumeric).count();
    text.contains(&line[..unescaped])
}

/// The texts to mask.
pub(super) fn of(values: &[String]) -> BTreeSet<String> {
    let lines = lines(values);
    let (mut texts, mut total) = (BTreeSet::new(), 0);
    for form in FORMS {
        for line in &lines {
            let text = form.iter().fold(line.clone(), |text, escape| escape.apply(&text));
            let length = text.len();
            if total + length <= MAX_TOTAL_BYTES && texts.insert(text) {
                total += length;
            }
        }
    }
    texts
}

/// The long strings in a JSON secret, which code may log after parsing it. The parser limits the depth.
fn members(value: Value) -> Vec<String> {
    match value {
        Value::String(text) if text.len() >= MIN_MEMBER_LENGTH => vec![text],
        Value::Array(values) => values.into_iter().flat_map(members).collect(),
        Value::Object(values) => values.into_values().flat_map(members).collect(),
        _ => Vec::new(),
    }
}

impl Escape {
    fn apply(self, text: &str) -> String {
        let mut escaped = String::with_capacity(text.len());
        for character in text.chars() {
            match self.replacement(character) {
                Some(replacement) => escaped.push_str(&replacement),
                None => escaped.push(character),
            }
        }
        escaped
    }

    fn replacement(self, c: char) -> Option<String> {
        let each_byte = |escape: fn(u8) -> String| c.to_string().bytes().map(escape).collect::<String>();
        let unicode = || c.to_string().encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect::<String>();
        match (self, c) {
            _ if c.is_ascii_alphanumeric() => None,
            (Self::Prefix(special), _) => (c == special).then(|| format!("\\{c}")),
            (Self::FormField(_), ' ') => Some("+".to_owned()),
            (Self::Percent(kept) | Self::FormField(kept), _) => {
                (!kept.contains(c)).then(|| each_byte(|byte| format!("%{byte:02X}")))
            }
            (_, '\\' | '\t' | '\r') => Some(c.escape_default().to_string()),
            (Self::Python, _) => (c.is_control() || c == '\u{a0}').then(|| format!("\\x{:02x}", u32::from(c))),
            (Self::PythonBytes, _) => (!matches!(c, ' '..='~')).then(|| each_byte(|byte| format!("\\x{byte:02x}"))),
            (_, '\x08') => Some("\\b".to_owned()),
            (_, '\x0c') => Some("\\f".to_owned()),
            (Self::Node, _) => c.is_control().then(|| format!("\\x{:02X}", u32::from(c))),
            (_, '"') => Some("\\\"".to_owned()),
            (Self::Json, _) => (c < ' ').then(unicode),
            (Self::AsciiJson, _) => (!matches!(c, ' '..='~')).then(unicode),
            (Self::GoJson, _) => (c < ' ' || "<>&\u{2028}\u{2029}".contains(c)).then(unicode),
        }
    }
}
