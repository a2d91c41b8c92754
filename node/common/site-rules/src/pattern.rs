//! Patterns with splats (`*`) and placeholders (`:name`), and the templates that use what they capture.
//!
//! Tenants write the patterns and anybody sends the paths, so matching never backtracks.

use std::ops::Range;

use percent_encoding::{AsciiSet, utf8_percent_encode};

use crate::request_url::canonical;

pub(crate) const SPLAT: &str = "splat";
/// Segments, splats and placeholders of one pattern.
const MAX_PARTS: usize = 32;
const MAX_EXPANDED_BYTES: usize = 16 << 10;

/// Names with their values, which are in canonical form. The first of a name counts.
pub(crate) type Captures<'a> = Vec<(&'a str, &'a str)>;

/// Matches a path or a host name.
pub(crate) struct Pattern {
    separator: char,
    /// The segments before the first one with a splat.
    leading: Vec<Glob>,
    /// The segments from the first splat to the last.
    splats: Option<Glob>,
    trailing: Vec<Glob>,
}

/// Literal text with named gaps.
struct Glob {
    /// Each gap's name, after the literal that precedes it.
    gaps: Vec<(String, String)>,
    suffix: String,
}

impl Pattern {
    pub fn is_literal(text: &str) -> bool {
        gaps(text).is_empty()
    }

    pub fn parse(text: &str, separator: char) -> Result<Self, String> {
        if text.matches([separator, '*', ':']).count() > MAX_PARTS {
            return Err(format!("it has more than {MAX_PARTS} segments, splats and placeholders"));
        }
        let segments: Vec<_> = text.split(separator).collect();
        let globs = |segments: &[&str]| segments.iter().map(|segment| Glob::parse(segment)).collect();
        let has_splat = |segment: &&str| segment.contains('*');
        let Some((first, last)) = segments.iter().position(has_splat).zip(segments.iter().rposition(has_splat)) else {
            return Ok(Self { separator, leading: globs(&segments), splats: None, trailing: Vec::new() });
        };
        let splats = Glob::parse(&segments[first..=last].join(&separator.to_string()));
        if splats.gaps.iter().any(|(_, name)| name != SPLAT) {
            return Err("a placeholder cannot share a segment with `*`, or stand between two".to_owned());
        }
        let (leading, trailing) = (globs(&segments[..first]), globs(&segments[last + 1..]));
        Ok(Self { separator, leading, splats: Some(splats), trailing })
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        let globs = self.leading.iter().chain(&self.splats).chain(&self.trailing);
        globs.flat_map(|glob| &glob.gaps).map(|(_, name)| name.as_str())
    }

    /// Adds to `captures`, which are only meaningful if `text` matches.
    pub fn capture<'a>(&'a self, text: &'a str, captures: &mut Captures<'a>) -> Option<()> {
        let mut segments = text.splitn(self.leading.len() + 1, self.separator);
        for glob in &self.leading {
            glob.capture(segments.next()?, captures)?;
        }
        let Some(splats) = &self.splats else { return segments.next().is_none().then_some(()) };
        // `/news/*` also matches `/news`.
        let mut rest = segments.next().unwrap_or_default();
        for glob in self.trailing.iter().rev() {
            let (before, segment) = rest.rsplit_once(self.separator)?;
            glob.capture(segment, captures)?;
            rest = before;
        }
        splats.capture(rest, captures)
    }
}

impl Glob {
    fn parse(text: &str) -> Self {
        let (mut parsed, mut end) = (Vec::new(), 0);
        for (place, name) in gaps(text) {
            parsed.push((canonical(&text[end..place.start]), name.to_owned()));
            end = place.end;
        }
        Self { gaps: parsed, suffix: canonical(&text[end..]) }
    }

    /// Works from the end, so that earlier gaps are greedy. Only a splat may be empty.
    fn capture<'a>(&'a self, text: &'a str, captures: &mut Captures<'a>) -> Option<()> {
        let mut rest = text.strip_suffix(self.suffix.as_str())?;
        let position = captures.len();
        for (index, (literal, name)) in self.gaps.iter().enumerate().rev() {
            let searched = rest.get(..rest.len().checked_sub(usize::from(name != SPLAT))?)?;
            let start = match index {
                0 => searched.starts_with(literal.as_str()).then_some(0)?,
                _ => searched.rfind(literal.as_str())?,
            };
            captures.insert(position, (name, &rest[start + literal.len()..]));
            rest = &rest[..start];
        }
        rest.is_empty().then_some(())
    }
}

/// The splats and placeholders of a pattern. A colon inside a word, as in `/wiki/Help:Contents`, is literal.
fn gaps(text: &str) -> Vec<(Range<usize>, &str)> {
    let is_in_word = |start: usize| text[..start].ends_with(|it: char| it.is_alphanumeric() || it == ':');
    let mut gaps: Vec<_> = placeholders(text).filter(|(place, _)| !is_in_word(place.start)).collect();
    gaps.extend(text.match_indices('*').map(|(start, _)| (start..start + 1, SPLAT)));
    gaps.sort_by_key(|(place, _)| place.start);
    gaps
}

/// The place and the name of each `:name`.
pub(crate) fn placeholders(text: &str) -> impl Iterator<Item = (Range<usize>, &str)> {
    text.match_indices(':').filter_map(|(start, _)| {
        let name = text[start + 1..].split(|it: char| !it.is_ascii_alphanumeric() && it != '_').next()?;
        name.starts_with(|it: char| it.is_ascii_alphabetic()).then_some((start..start + 1 + name.len(), name))
    })
}

/// Replaces the placeholders that `captures` has, and encodes `delimiters` in their values. `None` if that is too long.
pub(crate) fn expand(template: &str, captures: &[(&str, &str)], delimiters: &'static AsciiSet) -> Option<String> {
    let (mut result, mut end) = (String::new(), 0);
    for (place, name) in placeholders(template) {
        let Some((_, value)) = captures.iter().find(|(captured, _)| *captured == name) else { continue };
        result.push_str(&template[end..place.start]);
        result.extend(utf8_percent_encode(value, delimiters));
        end = place.end;
        if result.len() > MAX_EXPANDED_BYTES {
            return None;
        }
    }
    Some(result + &template[end..])
}
