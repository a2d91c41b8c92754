//! Finds the rules whose source matches a URL. Literal paths are looked up, and only patterns are tried in turn.

use std::{collections::HashMap, iter};

use crate::{
    pattern::{Captures, Pattern},
    request_url::{RequestUrl, canonical, split_origin, without_trailing_slash},
};

const MAX_PATTERNS: usize = 1000;

/// The URLs that a rule is for.
pub(crate) struct RuleSource {
    /// `None` matches both schemes.
    pub is_https: Option<bool>,
    host: Option<Box<Pattern>>,
    path: SourcePath,
}

enum SourcePath {
    /// In canonical form, without a trailing slash.
    Literal(String),
    Pattern {
        pattern: Box<Pattern>,
        ignores_trailing_slash: bool,
    },
}

impl RuleSource {
    pub fn parse(text: &str) -> Result<Self, String> {
        let (is_https, host, path) = match split_origin(text) {
            Some((is_https, host, path)) => (Some(is_https), Some(Box::new(parse_host(host)?)), path),
            None if text.starts_with(['/', '*']) => (None, None, text),
            None => return Err("its source must begin with `/`, `http://` or `https://`".to_owned()),
        };
        if path.contains('#') {
            return Err("browsers do not send the part of a URL after `#`".to_owned());
        }
        if path.contains('?') {
            return Err("its source has a `?`; a redirect matches a query as in `/store id=:id /items/:id`".to_owned());
        }
        let ignores_trailing_slash = !(path.contains('*') && path.ends_with(['*', '/']));
        let path = if ignores_trailing_slash { without_trailing_slash(path) } else { path };
        let path = match Pattern::is_literal(path) {
            true => SourcePath::Literal(canonical(path)),
            false => SourcePath::Pattern { pattern: Box::new(Pattern::parse(path, '/')?), ignores_trailing_slash },
        };
        Ok(Self { is_https, host, path })
    }

    pub fn literal_path(&self) -> Option<&str> {
        match &self.path {
            SourcePath::Literal(path) => Some(path),
            SourcePath::Pattern { .. } => None,
        }
    }

    pub fn has_capture(&self, name: &str) -> bool {
        let has = |pattern: &Pattern| pattern.names().any(|it| it == name);
        self.host.as_deref().is_some_and(has)
            || matches!(&self.path, SourcePath::Pattern { pattern, .. } if has(pattern))
    }

    /// The table has already compared a literal path.
    fn capture<'a>(&'a self, url: &'a RequestUrl<'_>) -> Option<Captures<'a>> {
        let mut captures = Vec::new();
        if let SourcePath::Pattern { pattern, ignores_trailing_slash } = &self.path {
            let path = if *ignores_trailing_slash { without_trailing_slash(&url.path) } else { &url.path };
            pattern.capture(path, &mut captures)?;
        }
        if let Some(host) = &self.host {
            host.capture(&url.host, &mut captures)?;
        }
        self.is_https.is_none_or(|is_https| is_https == url.is_https).then_some(captures)
    }
}

fn parse_host(host: &str) -> Result<Pattern, String> {
    let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
    if host.is_empty() || has_port || !host.is_ascii() || host.ends_with('*') && host != "*" {
        return Err("its source must have a host name in ASCII, followed by a path and not by a port".to_owned());
    }
    let lower_case = |label: &str| if label.contains(':') { label.to_owned() } else { label.to_ascii_lowercase() };
    Pattern::parse(&host.split('.').map(lower_case).collect::<Vec<_>>().join("."), '.')
}

pub(crate) struct RuleTable<T> {
    rules: Vec<(RuleSource, T)>,
    /// Ascending indexes into `rules`, as in `patterns`.
    by_path: HashMap<String, Vec<usize>>,
    patterns: Vec<usize>,
}

impl<T> RuleTable<T> {
    pub fn new() -> Self {
        Self { rules: Vec::new(), by_path: HashMap::new(), patterns: Vec::new() }
    }

    pub fn push(&mut self, source: RuleSource, rule: T) -> Result<(), String> {
        match source.literal_path() {
            Some(path) => self.by_path.entry(path.to_owned()).or_default().push(self.rules.len()),
            None if self.patterns.len() < MAX_PATTERNS => self.patterns.push(self.rules.len()),
            None => return Err(format!("the file has more than {MAX_PATTERNS} paths with a splat or a placeholder")),
        }
        self.rules.push((source, rule));
        Ok(())
    }

    pub fn last_mut(&mut self) -> Option<&mut T> {
        self.rules.last_mut().map(|(_, rule)| rule)
    }

    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// The `wanted` rules that match `url`, in the order of the file.
    pub fn matching<'a>(
        &'a self,
        url: &'a RequestUrl<'_>,
        wanted: impl Fn(&T) -> bool,
    ) -> impl Iterator<Item = (&'a T, Captures<'a>)> {
        let mut literals = self.by_path.get(without_trailing_slash(&url.path)).into_iter().flatten().peekable();
        let mut patterns = self.patterns.iter().peekable();
        let indexes = iter::from_fn(move || {
            let literal = literals.next_if(|literal| patterns.peek().is_none_or(|pattern| literal < pattern));
            literal.or_else(|| patterns.next())
        });
        let rules = indexes.map(|index| &self.rules[*index]).filter(move |(_, rule)| wanted(rule));
        rules.filter_map(move |(source, rule)| Some((rule, source.capture(url)?)))
    }
}
