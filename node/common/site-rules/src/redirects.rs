//! Applies the rules of `_redirects`. Where Netlify and Cloudflare Pages differ, Netlify's meaning counts.

mod parse;

use std::cell::LazyCell;

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::{
    pattern::{Captures, expand},
    request_url::{self, OUTSIDE_URL, RequestUrl, canonical, split_origin},
    table::RuleTable,
};

const MAX_QUERY_CONDITIONS: usize = 16;
/// How many matching rules a request may pass over, such as rewrites to missing files. Each expands a template.
const MAX_ATTEMPTS: usize = 32;
const QUERY_DELIMITERS: &AsciiSet = &CONTROLS.add(b'&').add(b'=').add(b'+').add(b';');

pub struct RedirectRules(RuleTable<Redirect>);

#[derive(Debug, PartialEq, Eq)]
pub enum RuleAction {
    /// `location` is an absolute URL, or begins with exactly one slash.
    Redirect { status: u16, location: String },
    /// Respond with the file at the undecoded `path`. It may be missing if `status` is an error.
    Rewrite { status: u16, path: String },
}

/// What else answers at a URL, and so takes precedence over rules without `!`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shadowing {
    Nothing,
    /// The app's server may have the page, which precedes rewrites but not redirects.
    Server,
    File,
}

struct Redirect {
    /// The parameters that a request must have, each with a value or a `:placeholder`.
    query: Vec<(String, String)>,
    to: Destination,
    status: u16,
    is_forced: bool,
}

/// All parts but the origin are templates, so a request cannot choose the host.
struct Destination {
    /// Empty within the site.
    origin: String,
    path: String,
    query: Option<String>,
    fragment: Option<String>,
}

impl RedirectRules {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The action of the first rule that applies. `has_page` says whether the site has a file for an undecoded path.
    pub fn find(
        &self,
        url: &RequestUrl<'_>,
        shadowing: Shadowing,
        has_page: impl Fn(&str) -> bool,
    ) -> Option<RuleAction> {
        let parameters =
            LazyCell::new(|| Vec::from_iter(request_url::parameters(url.query).take(MAX_QUERY_CONDITIONS + 1)));
        let matching = self.0.matching(url, |rule| !rule.is_shadowed(shadowing)).filter_map(|(rule, mut captures)| {
            if !rule.query.is_empty() {
                rule.capture_query(&parameters, &mut captures)?;
            }
            Some((rule, captures))
        });
        matching.take(MAX_ATTEMPTS).find_map(|(rule, captures)| rule.apply(url, &captures, &has_page))
    }
}

impl Redirect {
    fn is_redirect(&self) -> bool {
        (300..400).contains(&self.status)
    }

    fn is_shadowed(&self, shadowing: Shadowing) -> bool {
        match shadowing {
            Shadowing::Nothing => false,
            Shadowing::Server => !self.is_forced && !self.is_redirect(),
            Shadowing::File => !self.is_forced,
        }
    }

    /// As on Netlify, the request must have the rule's parameters and no others.
    fn capture_query<'a>(&'a self, parameters: &'a [(String, String)], captures: &mut Captures<'a>) -> Option<()> {
        for (name, expected) in &self.query {
            let (_, value) = parameters.iter().find(|(given, _)| given == name)?;
            match expected.strip_prefix(':') {
                Some(placeholder) => captures.push((placeholder, value)),
                None if expected == value => {}
                None => return None,
            }
        }
        (parameters.len() == self.query.len()).then_some(())
    }

    fn apply(
        &self,
        url: &RequestUrl<'_>,
        captures: &[(&str, &str)],
        has_page: impl Fn(&str) -> bool,
    ) -> Option<RuleAction> {
        let (status, path) = (self.status, self.to.expand_path(captures)?);
        if !self.is_redirect() {
            return (status != 200 || has_page(&path)).then_some(RuleAction::Rewrite { status, path });
        }
        let query = match &self.to.query {
            Some(template) => expand(template, captures, QUERY_DELIMITERS)?,
            None if self.query.is_empty() => utf8_percent_encode(url.query, OUTSIDE_URL).collect(),
            None => String::new(),
        };
        if self.to.has_origin_of(url) && canonical(&path) == url.path && query == url.query {
            // `/a /a/ 301!` also matches `/a/`. The page is served there, or the node might redirect back to `/a`.
            let is_page = captures.is_empty() && has_page(&path);
            return is_page.then_some(RuleAction::Rewrite { status: 200, path });
        }
        let mut location = format!("{}{path}", self.to.origin);
        if !query.is_empty() {
            location.extend(["?", &query]);
        }
        if let Some(template) = &self.to.fragment {
            location.extend(["#", &expand(template, captures, CONTROLS)?]);
        }
        Some(RuleAction::Redirect { status, location })
    }
}

impl Destination {
    /// `None` if a captured `..` would lead out of the rule's directory.
    fn expand_path(&self, captures: &[(&str, &str)]) -> Option<String> {
        let path = expand(&self.path, captures, CONTROLS)?;
        if path.split('/').any(|segment| segment == "..") {
            return None;
        }
        // Browsers read `//name` as another host.
        Some(format!("/{}", path.trim_start_matches('/')))
    }

    fn has_origin_of(&self, url: &RequestUrl<'_>) -> bool {
        split_origin(&self.origin)
            .is_none_or(|(is_https, host, _)| is_https == url.is_https && host.eq_ignore_ascii_case(&url.host))
    }
}
