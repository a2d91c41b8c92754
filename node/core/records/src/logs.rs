//! The logs that are not in records: the output of apps, what functions write between calls, and the lines of
//! activations that are still running.
//!
//! | module | job |
//! | --- | --- |
//! | `mask` | tells a new container which secrets and tokens to mask, also in records |
//! | `intake` | splits an app's output into lines, limits their rate and queues them |
//! | `store`, `segments` | write them to this node's disk, within its limits |
//! | `process` | names the process that wrote a line, and filters by it |
//! | `scan` | reads them, forwards or backwards |
//! | `running` | reads the logs of this node's running activations |
//! | `cursor` | a follower's position on every node |
//!
//! A node numbers its lines with *stamps*, which only grow, so a position is one number however many apps or
//! activations are followed. The stamp of an app's line is also its time, in nanoseconds since the epoch.
//! The invoker asks all nodes.

mod cursor;
mod intake;
pub mod mask;
mod process;
mod running;
mod scan;
mod segments;
mod store;
#[cfg(test)]
mod tests;

use std::time::{Duration, UNIX_EPOCH};

use protocol::ActivationId;
use serde::{Deserialize, Serialize};
use whisp_base::clock;
use whisp_containers::logs::rfc3339_nanos;

pub use self::{
    cursor::LiveCursor,
    process::{ProcessFilter, ProcessLabel},
    store::{AppLogs, StoreLimits},
};
pub use self::{
    cursor::Position,
    running::{RunningLog, RunningLogs},
    scan::{Scan, Scanned},
    store::log_key,
};

/// The most lines of apps that one search or tail returns.
pub const MAX_LINES: usize = 1000;
/// A node's answer ends once it has this many bytes of apps' lines, or of activations' lines.
pub const PAGE_BYTES: usize = 512 << 10;
pub const NANOS_PER_MS: u64 = 1_000_000;
/// The name of the log that holds a namespace's builds. No app can have it.
pub const BUILD_LOG: &str = "#builds";
/// The stream of the lines in which the node reports missing output.
const NOTE_STREAM: &str = "whisp";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// RFC 3339.
    pub time: String,
    pub stream: String,
    pub text: String,
    /// `[package/]name` of the app or action.
    pub name: String,
    pub origin: Origin,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// `label` is a [`ProcessLabel`].
    App {
        label: String,
        stamp: u64,
    },
    Activation(ActivationId),
}

/// What to follow in a namespace.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Selection {
    /// `[package/]name`.
    pub name: Option<String>,
    pub apps: bool,
    pub activations: bool,
    /// Only this activation, or the steps of this flow.
    pub activation: Option<ActivationId>,
}

/// The lines of all nodes that answered.
#[derive(Debug, Default)]
pub struct Gathered {
    /// Each with the name of its node.
    pub lines: Vec<(String, Line)>,
    pub missing_nodes: Vec<String>,
    /// Why lines may be missing.
    pub warnings: Vec<String>,
}

impl Line {
    /// A line of the record of `id`: `TIME stdout: TEXT`. Any other text is kept whole.
    pub fn of_activation(line: &str, name: &str, id: ActivationId) -> Self {
        let parts = line.split_once(' ').and_then(|(time, rest)| Some((time, rest.trim_start().split_once(": ")?)));
        let (time, (stream, text)) = parts.unwrap_or(("", ("stdout", line)));
        let (time, stream, text) = (time.to_owned(), stream.to_owned(), text.to_owned());
        Self { time, stream, text, name: name.to_owned(), origin: Origin::Activation(id) }
    }

    /// `None` for a line of an activation.
    pub fn stamp(&self) -> Option<u64> {
        match self.origin {
            Origin::App { stamp, .. } => Some(stamp),
            Origin::Activation(_) => None,
        }
    }

    /// Whether the node wrote it, to report missing output.
    pub fn is_note(&self) -> bool {
        self.stream == NOTE_STREAM
    }

    /// Roughly its bytes in a response.
    pub fn size(&self) -> usize {
        self.text.len() + self.name.len() + 128
    }
}

/// Whether `text` contains `lower_case`, in any letter case.
pub fn contains(text: &str, lower_case: &str) -> bool {
    lower_case.is_empty() || text.to_lowercase().contains(lower_case)
}

/// Nanoseconds since the epoch.
fn now() -> u64 {
    clock::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos() as u64)
}

fn time_of(stamp: u64) -> String {
    rfc3339_nanos(UNIX_EPOCH + Duration::from_nanos(stamp))
}
