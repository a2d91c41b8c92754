//! What a deployment did or would do. The public types are also the output of `--json`.

use std::fmt;

use serde::Serialize;

use crate::{EntityKind, problem::one_line};

/// A line shows this many details, and counts the rest.
const MAX_DETAILS: usize = 6;

#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub changes: Vec<Change>,
    /// The number of declared entities that needed no change.
    pub unchanged: usize,
    /// The URLs of web actions, apps and routes, and of the webhooks that were written.
    pub urls: Vec<Endpoint>,
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Endpoint {
    pub name: String,
    pub url: String,
}

/// Displayed as `updated action demo/hello (code)`.
#[derive(Debug, Clone, Serialize)]
pub struct Change {
    pub operation: Operation,
    pub entity: EntityKind,
    pub name: String,
    /// What differs, such as `code` or `input KEY`. Never a value, which may be a secret.
    pub details: Vec<String>,
}

/// A change as the terminal shows it. A [`Change`] calls an app an action, and deletes a feed as part of its trigger.
pub(crate) struct ChangeLine {
    pub operation: Operation,
    /// The line without its verb.
    pub subject: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    Create,
    Update,
    Delete,
}

impl Operation {
    pub(super) fn verb(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}

impl Change {
    /// The line that calls the entity a `noun`.
    pub(super) fn line(&self, noun: impl fmt::Display) -> ChangeLine {
        let mut details: Vec<String> = self.details.iter().take(MAX_DETAILS).cloned().collect();
        if self.details.len() > MAX_DETAILS {
            details.push(format!("{} more", self.details.len() - MAX_DETAILS));
        }
        let details = if details.is_empty() { String::new() } else { format!(" ({})", details.join(", ")) };
        let subject = one_line(&format!("{noun} {}{details}", self.name));
        ChangeLine { operation: self.operation, subject }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.line(self.entity))
    }
}

impl fmt::Display for ChangeLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}d {}", self.operation.verb(), self.subject)
    }
}
