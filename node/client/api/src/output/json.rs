//! JSON as `wsk` prints it: indented by four spaces, with numbers exactly as the host sent them.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};
use serde_json::{ser::PrettyFormatter, value::RawValue};

/// Deeper values are printed on one line.
const MAX_DEPTH: usize = 128;

/// Which members of an object are printed, and in which order. For an array it applies to each element.
#[derive(Debug, Clone, Copy)]
pub enum Layout {
    /// All members, sorted by key.
    Sorted,
    /// Like `Sorted`, but as one of `Fields` the value is printed even if it is empty or null.
    Always,
    /// Only these members, in this order, without those that are null, `""` or `[]`.
    Fields(&'static [(&'static str, Layout)]),
}

/// Indents `json` and sorts its keys. Text that is not JSON is returned cleaned.
pub fn pretty(json: &str) -> String {
    pretty_with(json, Layout::Sorted)
}

/// Like [`pretty`], with a `layout`.
pub fn pretty_with(json: &str, layout: Layout) -> String {
    let mut bytes = Vec::new();
    let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, PrettyFormatter::with_indent(b"    "));
    match serde_json::from_str(json).and_then(|raw| Node { raw, layout, depth: 0 }.serialize(&mut serializer)) {
        Ok(()) => escape_controls(&String::from_utf8_lossy(&bytes)),
        Err(_) => super::clean_lines(json).into_owned(),
    }
}

/// Escapes what JSON allows in strings but terminals interpret, and the line separators that `wsk` escapes.
pub(crate) fn escape_controls(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' => escaped.push_str(&format!("\\u{:04x}", u32::from(c))),
            _ => escaped.push(c),
        }
    }
    escaped
}

/// Parses one level at a time, because `serde_json::Value` would round numbers.
struct Node<'a> {
    raw: &'a RawValue,
    layout: Layout,
    depth: usize,
}

impl Serialize for Node<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = self.raw.get();
        let child = |raw, layout| Node { raw, layout, depth: self.depth + 1 };
        if self.depth >= MAX_DEPTH {
            return self.raw.serialize(serializer);
        }
        if let Ok(members) = serde_json::from_str::<BTreeMap<String, &RawValue>>(text) {
            let Layout::Fields(fields) = self.layout else {
                return serializer.collect_map(members.iter().map(|(key, raw)| (key, child(*raw, Layout::Sorted))));
            };
            let is_shown = |raw: &RawValue, layout| {
                matches!(layout, Layout::Always) || !matches!(raw.get(), "null" | "\"\"" | "[]")
            };
            return serializer.collect_map(fields.iter().filter_map(|&(key, layout)| {
                members.get(key).filter(|raw| is_shown(raw, layout)).map(|raw| (key, child(*raw, layout)))
            }));
        }
        if let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(text) {
            return serializer.collect_seq(elements.into_iter().map(|raw| child(raw, self.layout)));
        }
        match serde_json::from_str::<String>(text) {
            Ok(string) => serializer.serialize_str(&string),
            Err(_) => self.raw.serialize(serializer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_sorted_and_numbers_are_exact() {
        let printed = pretty(r#"{"b":[123456789012345678901234567890,1.10,{}],"a":"\u00e9\u009b\u001b"}"#);
        let lines: Vec<&str> = printed.lines().collect();
        assert_eq!(lines[..3], ["{", r#"    "a": "é\u009b\u001b","#, r#"    "b": ["#]);
        assert_eq!(lines[3..6], ["        123456789012345678901234567890,", "        1.10,", "        {}"]);
    }

    #[test]
    fn a_layout_orders_and_omits_members() {
        let layout = Layout::Fields(&[("z", Layout::Sorted), ("empty", Layout::Sorted), ("a", Layout::Always)]);
        let printed = pretty_with(r#"[{"a":"","empty":[],"other":1,"z":false}]"#, layout);
        assert_eq!(printed.split_whitespace().collect::<String>(), r#"[{"z":false,"a":""}]"#);
    }

    #[test]
    fn deep_and_invalid_input_survives() {
        let deep = format!("{}{}", "[".repeat(2000), "]".repeat(2000));
        assert_eq!(pretty(&deep).split_whitespace().collect::<String>(), deep);
        assert_eq!(pretty(r#""\ud800""#), r#""\ud800""#);
        assert_eq!(pretty("<html>\x1b"), "<html>\\u{1b}");
    }
}
