//! Reads descriptions and defaults from the example configuration, whose comments have this form:
//!
//! ```toml
//! # The section's description, which is optional.
//! [section]
//! # The description. Flag: --key
//! key = "the default"
//! # The description. Default: in words. Flag: --other
//! # other = { inner = "an example" }
//! # - other.inner: The description, on one line. Default: in words.
//! ```

use std::{mem::take, str::Lines};

pub(super) const FILE: &str = "node/whisp.example.toml";

#[derive(Default)]
pub(super) struct Section {
    /// Empty for the top level.
    pub name: String,
    pub description: String,
    pub settings: Vec<Setting>,
}

pub(super) struct Setting {
    pub key: String,
    pub description: String,
    pub default: Option<String>,
    pub flag: Option<String>,
}

pub(super) fn read() -> Vec<Section> {
    let text = whisp_testkit::generated::read(FILE);
    let mut lines = text.lines();
    let mut sections = vec![Section::default()];
    let mut comment = String::new();
    while let Some(line) = lines.next() {
        let settings = &mut sections.last_mut().unwrap().settings;
        if let Some(header) = line.strip_prefix('[') {
            let name = header.trim_end_matches(']').to_owned();
            sections.push(Section { name, description: take(&mut comment).trim().to_owned(), settings: Vec::new() });
        } else if let Some((key, value)) = assignment(line) {
            let default = Some(format!("`{}`", whole_value(value, &mut lines)));
            settings.push(Setting { default, ..Setting::new(key, &take(&mut comment)) });
        } else if let Some((key, _)) = line.strip_prefix("# ").and_then(assignment) {
            settings.push(Setting::new(key, &take(&mut comment)));
        } else if let Some((key, text)) = line.strip_prefix("# - ").and_then(|item| item.split_once(": ")) {
            settings.push(Setting::new(key, text));
        } else if let Some(text) = line.strip_prefix('#') {
            comment += text;
        } else {
            comment.clear();
        }
    }
    sections
}

/// The dotted path of `key` in the table `parent`.
pub(super) fn join(parent: &str, key: &str) -> String {
    if parent.is_empty() { key.to_owned() } else { format!("{parent}.{key}") }
}

impl Section {
    pub fn setting(&self, path: &str) -> Option<&Setting> {
        self.settings.iter().find(|setting| join(&self.name, &setting.key) == path)
    }
}

impl Setting {
    fn new(key: &str, comment: &str) -> Self {
        let (comment, flag) = split_label(comment, " Flag: ");
        let (description, default) = split_label(comment, " Default: ");
        assert!(!description.is_empty(), "{FILE} needs a comment above `{key}`");
        Self { key: key.to_owned(), description: description.trim().to_owned(), default, flag }
    }
}

fn split_label<'a>(comment: &'a str, label: &str) -> (&'a str, Option<String>) {
    match comment.split_once(label) {
        Some((before, after)) => (before, Some(after.trim_end_matches('.').to_owned())),
        None => (comment, None),
    }
}

fn assignment(line: &str) -> Option<(&str, &str)> {
    line.split_once(" = ").filter(|(key, _)| key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'))
}

/// Joins the lines of a list that spans several.
fn whole_value(start: &str, lines: &mut Lines<'_>) -> String {
    if start != "[" {
        return start.to_owned();
    }
    let items: Vec<&str> = lines.take_while(|line| *line != "]").map(str::trim).collect();
    format!("[{}]", items.join(" ").trim_end_matches(','))
}
