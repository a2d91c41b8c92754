//! YAML as a tree whose nodes know their location.
//!
//! Deserializing into structs would stop at the first error and lose the text of scalars, which turns the version `1.10`
//! into `1.1`. Plain settings are typed by YAML 1.1, as in wskdeploy; [`crate::scalars`] types the user's own values.

#[cfg(test)]
mod tests;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use serde_json::{Number, Value};
use serde_saphyr::granit_parser::{Event, Marker, Parser, ScalarStyle, StrInput};

use crate::{
    platform,
    problem::{Location, Problem},
};

/// Stays below the 128 levels to which responses are parsed.
const MAX_DEPTH: usize = 100;
/// Limits of a document with its aliases expanded.
const MAX_NODES: usize = 2_000_000;
const MAX_TEXT_BYTES: usize = 64 << 20;
const NO_BREAK_SPACE: &str = "this line has a no-break space (U+00A0); replace it with an ordinary space";

#[derive(Debug, Clone)]
pub struct Node {
    pub at: Location,
    pub content: Content,
}

#[derive(Debug, Clone)]
pub enum Content {
    /// An unquoted scalar, whose type depends on its text.
    Plain(String),
    Text(String),
    List(Vec<Node>),
    Map(Vec<Entry>),
}

#[derive(Debug, Clone)]
pub struct Entry {
    pub key: String,
    /// The key's location.
    pub at: Location,
    pub value: Node,
}

impl Node {
    /// A scalar as it was written; `None` for null, lists and mappings.
    pub fn text(&self) -> Option<&str> {
        match &self.content {
            Content::Plain(text) | Content::Text(text) if !self.is_null() => Some(text),
            _ => None,
        }
    }

    /// The entries of a mapping. Any other node has none.
    pub fn entries(&self) -> &[Entry] {
        if let Content::Map(entries) = &self.content { entries } else { &[] }
    }

    /// The value of `key`, if this is a mapping that has it.
    pub fn member(&self, key: &str) -> Option<&Self> {
        self.entries().iter().find(|entry| entry.key == key).map(|entry| &entry.value)
    }

    pub fn is_null(&self) -> bool {
        matches!(&self.content, Content::Plain(text) if plain_value(text).is_null())
    }

    /// The value, without expanding variables.
    pub fn to_json(&self) -> Value {
        match &self.content {
            Content::Plain(text) => plain_value(text),
            Content::Text(text) => text.as_str().into(),
            Content::List(items) => items.iter().map(Self::to_json).collect(),
            Content::Map(entries) => entries.iter().map(|entry| (entry.key.clone(), entry.value.to_json())).collect(),
        }
    }
}

/// The value of an unquoted setting, such as `web: yes`. Source: go-yaml/yaml v2 `resolve.go`.
pub fn plain_value(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => true.into(),
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => false.into(),
        _ => number(text).map_or_else(|| text.into(), Value::Number),
    }
}

fn number(text: &str) -> Option<Number> {
    if !text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) {
        return None;
    }
    let text = text.replace('_', "");
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(&text);
    // Only wskdeploy reads a leading zero as octal.
    if matches!(unsigned.as_bytes(), [b'0', b'0'..=b'9', ..]) && !platform::is_wsk() {
        return None;
    }
    let prefixes = [("0x", 16), ("0X", 16), ("0b", 2), ("0o", 8), ("0", 8), ("", 10)];
    let (digits, radix) = prefixes.iter().find_map(|(prefix, radix)| Some((unsigned.strip_prefix(prefix)?, *radix)))?;
    let digits = if unsigned == "0" { unsigned } else { digits };
    let integer = match u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+')) {
        Some(magnitude) if text.starts_with('-') => i64::try_from(-i128::from(magnitude)).ok().map(Number::from),
        magnitude => magnitude.map(Number::from),
    };
    // JSON has no infinity, so `1e999` stays text.
    integer.or_else(|| Number::from_f64(text.parse().ok()?))
}

/// Parses a file with at most one document.
///
/// # Errors
/// The first syntax error, duplicate key or exceeded limit.
pub fn parse(file: &str, text: &str) -> Result<Node, Problem> {
    parse_document(file, text).map_err(|problem| {
        let cause = text.lines().zip(1..=problem.line()).find(|(line, _)| has_no_break_space(line));
        cause.map_or(problem, |(_, line)| Location { file: file.into(), line, column: 1 }.problem(NO_BREAK_SPACE))
    })
}

/// Text that was copied from a web page often has one in its indentation or after a key, where YAML takes it for a letter.
fn has_no_break_space(text: &str) -> bool {
    text.trim_start_matches(' ').starts_with('\u{a0}') || text.contains(":\u{a0}")
}

/// The parser takes an unquoted cron pattern or glob for an alias, which its own message does not help to see.
fn syntax_error(cause: impl std::fmt::Display) -> String {
    let message = format!("invalid YAML: {cause}");
    let may_lack_quotes = message.contains("anchor") || message.contains("`@'");
    if may_lack_quotes { format!("{message}; quote a value that starts with `*`, `&` or `@`") } else { message }
}

fn parse_document(file: &str, text: &str) -> Result<Node, Problem> {
    let mut builder =
        Builder { parser: Parser::new_from_str(text), file: file.into(), anchors: HashMap::new(), nodes: 0, bytes: 0 };
    let Some(root) = builder.node(0)? else {
        return Ok(Node { at: Location::whole(file), content: Content::Plain(String::new()) });
    };
    while let Some(further) = builder.node(0)? {
        if !further.is_null() {
            return Err(further.at.problem("the file has a second YAML document; remove the `---` before it"));
        }
    }
    Ok(root)
}

struct Builder<'a> {
    parser: Parser<'a, StrInput<'a>>,
    file: Arc<str>,
    anchors: HashMap<usize, Node>,
    nodes: usize,
    bytes: usize,
}

impl Builder<'_> {
    /// The next node; `None` at the end of a collection or of the file.
    fn node(&mut self, depth: usize) -> Result<Option<Node>, Problem> {
        while let Some(next) = self.parser.next_event() {
            let (event, span) =
                next.map_err(|error| self.location(error.marker()).problem(syntax_error(error.info())))?;
            let at = self.location(&span.start);
            let (tag, anchor) = (event.tag(), event.anchor_id());
            if tag.is_some_and(|tag| !tag.is_yaml_core_schema() || tag.is_yaml_core_schema_tag("binary")) {
                return Err(at.problem("YAML tags are not supported; quote a value that starts with `!`"));
            }
            let is_string = tag.is_some_and(|tag| tag.is_yaml_core_schema_tag("str"));
            if event.is_node() {
                self.charge(&at, depth, event.scalar().map_or(0, |(text, _)| text.len()))?;
            }
            let content = match event {
                Event::Scalar { value, style: ScalarStyle::Plain { .. }, .. } if !is_string => {
                    Content::Plain(value.into())
                }
                Event::Scalar { value, .. } => Content::Text(value.into()),
                Event::SequenceStart { .. } => {
                    Content::List(std::iter::from_fn(|| self.node(depth + 1).transpose()).collect::<Result<_, _>>()?)
                }
                Event::MappingStart { .. } => Content::Map(self.entries(depth + 1)?),
                Event::Alias { anchor_id, .. } => {
                    let target = self.anchors.get(&anchor_id).cloned();
                    let target =
                        target.ok_or_else(|| at.problem("an alias cannot refer to a value that contains it"))?;
                    self.charge_copy(&at, depth, &target)?;
                    target.content
                }
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => return Ok(None),
                _ => continue,
            };
            if matches!(&content, Content::Plain(text) if has_no_break_space(text)) {
                return Err(at.problem(NO_BREAK_SPACE));
            }
            let node = Node { at, content };
            if let Some(anchor) = anchor {
                self.charge_copy(&node.at, depth, &node)?;
                self.anchors.insert(anchor, node.clone());
            }
            return Ok(Some(node));
        }
        Ok(None)
    }

    fn entries(&mut self, depth: usize) -> Result<Vec<Entry>, Problem> {
        let (mut entries, mut merged, mut keys) = (Vec::new(), Vec::new(), HashSet::new());
        while let Some(Node { at, content }) = self.node(depth)? {
            let mut value = self.node(depth)?.ok_or_else(|| at.problem("the key has no value"))?;
            if value.is_null() {
                // The parser places an empty value at the next token, which may be lines away.
                value.at = at.clone();
            }
            match content {
                Content::Plain(key) if key == "<<" => merge(value, &mut merged)?,
                Content::Plain(key) | Content::Text(key) => {
                    if !keys.insert(key.clone()) {
                        return Err(at.problem(format!("the key `{key}` appears twice in this mapping")));
                    }
                    entries.push(Entry { key, at, value });
                }
                _ => return Err(at.problem("a key must be text; quote one that starts with `{` or `[`")),
            }
        }
        entries.extend(merged.into_iter().filter(|entry: &Entry| keys.insert(entry.key.clone())));
        Ok(entries)
    }

    fn charge(&mut self, at: &Location, depth: usize, bytes: usize) -> Result<(), Problem> {
        (self.nodes, self.bytes) = (self.nodes + 1, self.bytes + bytes);
        if depth > MAX_DEPTH {
            return Err(at.problem(format!("values are nested more than {MAX_DEPTH} levels deep")));
        }
        if self.nodes > MAX_NODES || self.bytes > MAX_TEXT_BYTES {
            let limits = format!("{MAX_NODES} values or {} MiB", MAX_TEXT_BYTES >> 20);
            return Err(at.problem(format!("the file has more than {limits} with its aliases expanded")));
        }
        Ok(())
    }

    fn charge_copy(&mut self, at: &Location, depth: usize, node: &Node) -> Result<(), Problem> {
        self.charge(at, depth, node.text().map_or(0, str::len))?;
        match &node.content {
            Content::Plain(_) | Content::Text(_) => Ok(()),
            Content::List(items) => items.iter().try_for_each(|item| self.charge_copy(at, depth + 1, item)),
            Content::Map(entries) => entries.iter().try_for_each(|entry| {
                self.charge(at, depth + 1, entry.key.len())?;
                self.charge_copy(at, depth + 1, &entry.value)
            }),
        }
    }

    fn location(&self, marker: &Marker) -> Location {
        Location { file: Arc::clone(&self.file), line: marker.line(), column: marker.col() + 1 }
    }
}

/// Collects the entries that a `<<` key brings in.
fn merge(value: Node, merged: &mut Vec<Entry>) -> Result<(), Problem> {
    match value.content {
        Content::Map(entries) => merged.extend(entries),
        Content::List(items) => items.into_iter().try_for_each(|item| merge(item, merged))?,
        _ => return Err(value.at.problem("`<<` needs a mapping or a list of mappings")),
    }
    Ok(())
}
