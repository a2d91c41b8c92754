//! What is wrong with a cluster, and what to do about it.

use serde::{Deserialize, Serialize};

pub const DISK_FULL: &str = "disk_full";
/// A node has recently dropped lines of its log, because its standard error did not accept them.
pub const LOG_DROPPED: &str = "log_dropped";
/// A voter's fsyncs take too long for it to vote within the election timers, so it counts for no tolerance.
pub const DISK_SLOW: &str = "disk_slow";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// Text, so that a command can show the kinds of a later release.
    pub kind: String,
    pub severity: Severity,
    pub message: String,
    /// The next step.
    pub fix: String,
    /// The name of the node that has the problem, if it is one node's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Another node reports this about itself, and its own metrics count it.
    #[serde(skip)]
    pub is_relayed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// This node refuses requests or cannot run actions.
    Error,
    Warning,
}

impl Problem {
    pub fn new(kind: &str, severity: Severity, message: String, fix: impl Into<String>) -> Self {
        Self { kind: kind.to_owned(), severity, message, fix: fix.into(), node: None, is_relayed: false }
    }

    pub fn about(self, node: &str) -> Self {
        Self { node: Some(node.to_owned()), ..self }
    }

    pub fn disk_full(node: &str) -> Self {
        let message = format!("{node} refuses writes and non-blocking invocations because its disk is almost full");
        Self::new(DISK_FULL, Severity::Error, message, "free some space; the node then recovers by itself")
    }
}

/// `a, b and c`.
pub fn enumerate(items: impl Iterator<Item = String>) -> String {
    match items.collect::<Vec<_>>().as_slice() {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        one => one.concat(),
    }
}
