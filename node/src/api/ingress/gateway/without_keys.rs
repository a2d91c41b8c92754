//! Takes an API's keys out of a request. Its target could log them, and viewers read logs.

use std::borrow::Cow;

use actix_web::{HttpRequest, http::header::HeaderValue};
use whisp_gateway::policy::{ApiPolicy, KEY_PREFIX};

use crate::api::request::extract::percent_decoded;

/// A request without the keys in the fields that its API defines for them. That holds for public operations too, because
/// clients send their key with every request. Any other value in such a field stays: it may be a token, or a client's ID.
pub(super) struct WithoutKeys<'a> {
    /// The lower-case names of the headers to leave out.
    pub withheld: Vec<&'a str>,
    pub query: Option<Cow<'a, str>>,
}

impl<'a> WithoutKeys<'a> {
    pub fn of(request: &'a HttpRequest, policy: &ApiPolicy) -> Self {
        let has_key = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).contains(KEY_PREFIX);
        let headers = request.headers().iter().map(|(name, value)| (name.as_str(), value));
        let withheld = headers.filter(|(name, value)| policy.is_key_header(name) && has_key(value));
        Self {
            withheld: withheld.map(|(name, _)| name).collect(),
            query: request.uri().query().and_then(|query| query_without(query, |name| policy.is_key_parameter(name))),
        }
    }

    /// `path` with the query.
    pub fn target(&self, mut path: String) -> String {
        path.extend(self.query.iter().flat_map(|query| ["?", &**query]));
        path
    }
}

/// `None` if `query` had only keys.
fn query_without(query: &str, is_key_parameter: impl Fn(&str) -> bool) -> Option<Cow<'_, str>> {
    let is_key = |pair: &str| {
        pair.split_once('=').is_some_and(|(name, value)| {
            percent_decoded(name, true).is_some_and(|name| is_key_parameter(&name))
                && percent_decoded(value, true).unwrap_or(value.into()).contains(KEY_PREFIX)
        })
    };
    if !query.split('&').any(is_key) {
        return Some(query.into());
    }
    let kept: Vec<&str> = query.split('&').filter(|pair| !is_key(pair)).collect();
    (!kept.is_empty()).then(|| kept.join("&").into())
}
