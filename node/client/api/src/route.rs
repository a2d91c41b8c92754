//! Paths and queries of the API.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A path below `/api/v1` with its query, both percent-encoded.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct Route {
    path: String,
    query: String,
}

impl Route {
    /// The path made of `segments`, such as `["web", "whisk.system", "apimgmt", "getApi.http"]`.
    pub fn new<'a>(segments: impl IntoIterator<Item = &'a str>) -> Self {
        segments.into_iter().fold(Self::default(), Self::join)
    }

    /// Appends one path segment.
    pub fn join(mut self, segment: &str) -> Self {
        self.path.push('/');
        self.path.extend(utf8_percent_encode(segment, ENCODED));
        self
    }

    /// Appends one query parameter.
    pub fn query(mut self, name: &str, value: impl fmt::Display) -> Self {
        self.query.push(if self.query.is_empty() { '?' } else { '&' });
        self.query.extend(utf8_percent_encode(name, ENCODED));
        self.query.push('=');
        self.query.extend(utf8_percent_encode(&value.to_string(), ENCODED));
        self
    }

    /// The path without the query, which may hold secrets.
    pub fn path(&self) -> &str {
        &self.path
    }
}

impl fmt::Display for Route {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.path, self.query)
    }
}

/// A collection of a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Collection {
    Packages,
    Actions,
    Triggers,
    Rules,
    Activations,
}

impl Collection {
    /// `action`, `package` and so on.
    pub fn singular(self) -> &'static str {
        self.plural().trim_end_matches('s')
    }

    /// `actions`, `packages` and so on.
    pub fn plural(self) -> &'static str {
        match self {
            Self::Packages => "packages",
            Self::Actions => "actions",
            Self::Triggers => "triggers",
            Self::Rules => "rules",
            Self::Activations => "activations",
        }
    }

    /// The collection's route in `namespace`, which may be `_`.
    pub fn route(self, namespace: &str) -> Route {
        Route::new(["namespaces", namespace, self.plural()])
    }
}
