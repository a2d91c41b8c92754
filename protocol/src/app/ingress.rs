//! Who may reach an app, and whether it requires HTTPS. These settings belong to the app, not to a version.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::document::{Document, Table};

/// Carries the access of an app that is not public to its copies, which clients make by reading an action and writing
/// it under another name. Responses with the code have this annotation, a write obeys it, and it is never stored.
pub const ACCESS_ANNOTATION: &str = "whisp-access";

/// Each level admits fewer callers than those before it. The order is stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AppAccess {
    #[default]
    Public,
    /// Like `Private`, and the browsers of people who have a role in the namespace.
    Team,
    /// The namespace's own code, and its keys that may invoke.
    Private,
}

/// Stored under the app's name. An app from below feature level 4 has no document, which means the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ingress {
    pub access: AppAccess,
    pub https_redirect: bool,
}

/// An absent setting keeps its value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IngressChange {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<AppAccess>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub https_redirect: Option<bool>,
}

impl Document for Ingress {
    const TABLE: Table = Table::APP_INGRESS;
}

impl Ingress {
    pub const OF_NEW_APP: Self = Self { access: AppAccess::Public, https_redirect: true };

    #[must_use]
    pub fn with(self, change: IngressChange) -> Self {
        Self {
            access: change.access.unwrap_or(self.access),
            https_redirect: change.https_redirect.unwrap_or(self.https_redirect),
        }
    }
}

impl AppAccess {
    pub const EXPECTED: &str = "public, team or private";

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::Team => "team",
            Self::Private => "private",
        }
    }
}

impl fmt::Display for AppAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for AppAccess {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = [Self::Public, Self::Team, Self::Private].into_iter().find(|access| access.as_str() == text);
        found.ok_or_else(|| format!("expected {}", Self::EXPECTED))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn stored_bytes_are_frozen() {
        for (access, number) in [(AppAccess::Public, 0), (AppAccess::Team, 1), (AppAccess::Private, 2)] {
            assert_eq!(codec::encode(&Ingress { access, https_redirect: true }), [1, number, 0, 0, 0, 1]);
        }
    }
}
