//! Parses the lines of `_redirects`: `SOURCE [NAME=VALUE...] DESTINATION [STATUS[!]] [CONDITION...] [# COMMENT]`.

use percent_encoding::utf8_percent_encode;

use super::{Destination, MAX_QUERY_CONDITIONS, Redirect, RedirectRules};
use crate::{
    essential::is_essential_redirect,
    lines::{LineProblem, Problems, RuleFile, check_text},
    pattern::{SPLAT, placeholders},
    request_url::{OUTSIDE_URL, canonical, parameters, split_origin, without_trailing_slash},
    table::{RuleSource, RuleTable},
};

const DEFAULT_STATUS: u16 = 301;
const SYNTAX: &str = "it must have the form `SOURCE DESTINATION [STATUS]`, with %20 for a space in a path";

impl RedirectRules {
    pub(crate) fn parse(file: &RuleFile, has_page: &dyn Fn(&str) -> bool) -> (Self, Problems) {
        let mut table = RuleTable::new();
        let problems = file.parse(is_essential_redirect, |line| {
            let (source, rule) = parse_line(line)?;
            let effect = rule.check_effect(&source, has_page);
            table.push(source, rule)?;
            effect
        });
        (Self(table), problems)
    }
}

fn parse_line(line: &str) -> Result<(RuleSource, Redirect), LineProblem> {
    let words: Vec<_> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
    let (source, rest) = words.split_first().ok_or(SYNTAX)?;
    let (query, rest) = rest.split_at(rest.iter().take_while(|word| is_pair(word)).count());
    check_conditions(if rest.is_empty() { query } else { rest })?;
    check_text(&words.join(" "))?;
    let source = RuleSource::parse(source)?;
    let is_status = |word: &str| word.trim_end_matches('!').parse::<u32>().is_ok();
    let (to, (status, is_forced)) = match *rest {
        [status] if is_status(status) => (None, parse_status(status)?),
        [to] => (Some(to), (DEFAULT_STATUS, false)),
        [to, status] if is_status(status) => (Some(to), parse_status(status)?),
        _ => return Err(SYNTAX.into()),
    };
    let to = to.or((status >= 400).then_some("/404.html")).ok_or("it has no destination")?;
    let query: Vec<_> = query.iter().flat_map(|pair| parameters(pair)).collect();
    if query.len() > MAX_QUERY_CONDITIONS {
        return Err(format!("it has more than {MAX_QUERY_CONDITIONS} query parameters").into());
    }
    let rule = Redirect { query, to: Destination::parse(to), status, is_forced };
    rule.check_destination(&source)?;
    Ok((source, rule))
}

fn is_pair(word: &str) -> bool {
    word.split_once('=').is_some_and(|(name, _)| !name.contains(['/', '?']))
}

/// Without its condition, a rule would apply to every visitor.
fn check_conditions(words: &[&str]) -> Result<(), LineProblem> {
    let names = || words.iter().filter_map(|word| word.split('=').next());
    let has = |condition: &str| names().any(|name| name.eq_ignore_ascii_case(condition));
    match ["Role", "Country", "Language", "Cookie", "Sign"].into_iter().find(|condition| has(condition)) {
        Some(condition) => Err(format!("the condition `{condition}` is not supported").into()),
        None => Ok(()),
    }
}

fn parse_status(word: &str) -> Result<(u16, bool), LineProblem> {
    match word.trim_end_matches('!').parse() {
        Ok(status @ (200 | 301..=303 | 307 | 308 | 400..=599)) => Ok((status, word.ends_with('!'))),
        _ => Err("its status must be 200, 301, 302, 303, 307, 308, or from 400 to 599".into()),
    }
}

impl Destination {
    fn parse(text: &str) -> Self {
        let text = utf8_percent_encode(text, OUTSIDE_URL).to_string();
        let rest = split_origin(&text).map_or(text.as_str(), |(_, _, rest)| rest);
        let origin = text[..text.len() - rest.len()].to_owned();
        let (rest, fragment) = rest.split_once('#').map_or((rest, None), |(rest, it)| (rest, Some(it.to_owned())));
        let (path, query) = rest.split_once('?').map_or((rest, None), |(path, it)| (path, Some(it.to_owned())));
        Self { origin, path: path.strip_prefix("./").unwrap_or(path).to_owned(), query, fragment }
    }
}

impl Redirect {
    fn has_capture(&self, source: &RuleSource, name: &str) -> bool {
        source.has_capture(name) || self.query.iter().any(|(_, value)| value.strip_prefix(':') == Some(name))
    }

    fn check_destination(&self, source: &RuleSource) -> Result<(), LineProblem> {
        let Destination { origin, path, .. } = &self.to;
        let is_local = origin.is_empty();
        if !is_local && !self.is_redirect() {
            return Err("proxying to a URL is not supported; redirect to it, or call it from a server".into());
        }
        if origin.ends_with('/') || origin.contains(['%', '*']) || placeholders(origin).next().is_some() {
            return Err("its destination must have a host name in ASCII, without placeholders".into());
        }
        // `example.org/a` may be meant as a host or as a path, but the destination of a rewrite is always a file.
        if is_local && (path.starts_with("//") || self.is_redirect() && !path.starts_with('/')) {
            return Err("its destination must begin with one `/`, `http://` or `https://`".into());
        }
        if path.split('/').any(|segment| segment == "..") {
            return Err("its destination has a `..`".into());
        }
        if is_local && path.contains('*') {
            return Err("its destination has a `*`; write `:splat` for what the source's `*` matches".into());
        }
        for (place, name) in placeholders(path) {
            // Other colons are ordinary parts of a URL.
            let is_placeholder = name == SPLAT || is_local && path[..place.start].ends_with('/');
            if is_placeholder && !self.has_capture(source, name) {
                return Err(format!("its source does not define `:{name}`").into());
            }
        }
        Ok(())
    }

    fn check_effect(&self, source: &RuleSource, has_page: &dyn Fn(&str) -> bool) -> Result<(), LineProblem> {
        let to = &self.to.path;
        if self.status == 200 && to.starts_with("/.netlify/") {
            return Err(LineProblem::Ineffective("Netlify's functions and services are not available"));
        }
        if self.status == 200 && !placeholders(to).any(|(_, name)| self.has_capture(source, name)) && !has_page(to) {
            return Err(LineProblem::Ineffective("the site has no file at its destination"));
        }
        let Some(from) = source.literal_path().filter(|from| !self.is_forced && has_page(from)) else { return Ok(()) };
        // The node does the same without rules such as `/a /a/ 301` and `/a /a.html 200`.
        let is_redundant = match without_trailing_slash(&canonical(to)).strip_prefix(from) {
            Some("") => self.to.origin.is_empty() && self.status < 400,
            Some(".html" | "/index.html") => self.status == 200,
            _ => false,
        };
        if is_redundant {
            return Ok(());
        }
        // A rule such as `/404 /404.html 404` hides nothing.
        if self.status >= 400 && !to.starts_with(from) {
            return Err(LineProblem::Exposing(
                "the site has a file there; to hide it, add `!` to the status, as in `404!`",
            ));
        }
        Err(LineProblem::Ineffective("the site has a file there; to override it, add `!` to the status, as in `301!`"))
    }
}
