//! `_headers`: blocks of a path or URL, followed by `Name: value` and `! Name` lines.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, CONTROLS};

use crate::{
    cookies::is_reserved_cookie,
    essential::is_essential_header,
    lines::{LineProblem, Problems, RuleFile, check_text},
    pattern::expand,
    request_url::{RequestUrl, split_origin},
    table::{RuleSource, RuleTable},
};

/// Of all lines that match one request.
const MAX_MATCHED_LINES: usize = 256;
const MAX_MATCHED_BYTES: usize = 64 << 10;
/// With these, a captured value could add an element or a directive to a header.
const VALUE_DELIMITERS: &AsciiSet = &CONTROLS.add(b',').add(b';').add(b'\'').add(b'=');

/// They describe the connection or the bytes that the node sends.
const RESERVED: [&str; 16] = [
    "accept-ranges",
    "allow",
    "alt-svc",
    "connection",
    "content-length",
    "content-range",
    "date",
    "etag",
    "keep-alive",
    "location",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-request-id",
];
/// Read by Whisp's clients, and by nginx in front of a node.
const RESERVED_PREFIXES: [&str; 2] = ["x-whisp-", "x-accel-"];
/// Browsers reject a list in these, so the last value counts.
const SINGLE_VALUED: [&str; 11] = [
    "access-control-allow-origin",
    "access-control-max-age",
    "content-disposition",
    "content-encoding",
    "content-type",
    "cross-origin-embedder-policy",
    "cross-origin-opener-policy",
    "cross-origin-resource-policy",
    "expires",
    "strict-transport-security",
    "x-frame-options",
];
/// Files that a page requests by their compressed names, as Unity's builds do.
const COMPRESSED_EXTENSIONS: [&str; 6] = [".br", ".gz", ".zst", ".svgz", ".unityweb", ".pbf"];

pub struct HeaderRules(RuleTable<Vec<HeaderLine>>);

/// Replaces a header of the response. Without values, it removes the header.
#[derive(Debug, PartialEq, Eq)]
pub struct HeaderChange<'a> {
    /// In lower case.
    pub name: &'a str,
    /// Only `set-cookie` has several.
    pub values: Vec<String>,
}

struct HeaderLine {
    name: String,
    /// A template. `None` removes the header.
    value: Option<String>,
}

impl HeaderRules {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Combines all blocks that match `url`. `None` if they exceed the limits for one response.
    pub fn changes<'a>(&'a self, url: &'a RequestUrl<'_>) -> Option<Vec<HeaderChange<'a>>> {
        let mut headers = BTreeMap::<&str, Vec<String>>::new();
        let (mut lines_left, mut bytes_left) = (MAX_MATCHED_LINES, MAX_MATCHED_BYTES);
        for (lines, captures) in self.0.matching(url, |lines| !lines.is_empty()) {
            lines_left = lines_left.checked_sub(lines.len())?;
            for HeaderLine { name, value } in lines {
                let values = headers.entry(name).or_default();
                if value.is_none() || SINGLE_VALUED.contains(&name.as_str()) {
                    values.clear();
                }
                let Some(template) = value else { continue };
                let value = expand(template, &captures, VALUE_DELIMITERS)?;
                bytes_left = bytes_left.checked_sub(name.len() + value.len())?;
                if !values.contains(&value) {
                    values.push(value);
                }
            }
        }
        let change = |(name, values): (&'a str, Vec<String>)| {
            let is_list = values.len() > 1 && name != "set-cookie";
            HeaderChange { name, values: if is_list { vec![values.join(", ")] } else { values } }
        };
        Some(headers.into_iter().map(change).collect())
    }

    pub(crate) fn parse(file: &RuleFile) -> (Self, Problems) {
        let mut parser = HeaderParser { table: RuleTable::new(), open_source: None };
        let problems = file.parse(is_essential_header, |line| parser.parse_line(line));
        (Self(parser.table), problems)
    }
}

struct HeaderParser {
    table: RuleTable<Vec<HeaderLine>>,
    /// The source of the table's last block, while lines may be added to it.
    open_source: Option<String>,
}

impl HeaderParser {
    fn parse_line(&mut self, line: &str) -> Result<(), LineProblem> {
        if is_source(line) {
            // The headers below an invalid source must not join the block above it.
            self.open_source = None;
            return self.open_block(line);
        }
        let header = HeaderLine::parse(line.trim())?;
        let (source, block) = self.open_source.as_ref().zip(self.table.last_mut()).ok_or("it follows no valid path")?;
        if header.name == "content-encoding" && !COMPRESSED_EXTENSIONS.iter().any(|end| source.ends_with(end)) {
            return Err(
                "the node sets `content-encoding`, except for paths with an extension such as .br or .gz".into()
            );
        }
        if block.len() == MAX_MATCHED_LINES {
            return Err(format!("its path has more than {MAX_MATCHED_LINES} headers").into());
        }
        block.push(header);
        Ok(())
    }

    fn open_block(&mut self, line: &str) -> Result<(), LineProblem> {
        let words: Vec<_> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
        let [text] = words[..] else { return Err("it must be one path, or a header as `Name: value`".into()) };
        check_text(text)?;
        let mut source = RuleSource::parse(text)?;
        // As on Cloudflare Pages, the scheme is ignored.
        source.is_https = None;
        self.table.push(source, Vec::new())?;
        self.open_source = Some(text.to_owned());
        Ok(())
    }
}

/// Whether `line` is meant to begin a block. Indentation is optional, so it decides only about malformed lines.
pub(crate) fn is_source(line: &str) -> bool {
    let first_word = line.split_whitespace().next().unwrap_or_default();
    let name = first_word.split(':').next().unwrap_or_default();
    let may_be_header = line.starts_with(char::is_whitespace) || line.starts_with('!') || line.contains(':');
    name.contains(['/', '*']) || split_origin(first_word).is_some() || !may_be_header
}

impl HeaderLine {
    fn parse(line: &str) -> Result<Self, LineProblem> {
        check_text(line)?;
        let (name, value) = match (line.strip_prefix('!'), line.split_once(':')) {
            (Some(name), _) => (name, None),
            (None, Some((name, value))) => (name, Some(value.trim())),
            (None, None) => (line, Some("")),
        };
        let name = name.trim().to_ascii_lowercase();
        let is_name =
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if !is_name || value == Some("") {
            return Err("a header must be `Name: value` or `! Name`, on one line".into());
        }
        if name == "basic-auth" {
            return Err("`Basic-Auth` is not supported".into());
        }
        if RESERVED.contains(&name.as_str()) || RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            return Err(format!("a site cannot change `{name}`").into());
        }
        if name == "set-cookie" && value.is_some_and(|cookie| is_reserved_cookie(cookie.as_bytes())) {
            return Err("a site cannot set Whisp's own cookies, `__Host-whisp-*` and `whisp-canary`".into());
        }
        Ok(Self { name, value: value.map(str::to_owned) })
    }
}
