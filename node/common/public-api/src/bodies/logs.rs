//! The lines that `livelogs` and `logsearch` return.

use serde::{Deserialize, Serialize};

/// The stream of the lines in which a node reports missing output.
const NOTE_STREAM: &str = "whisp";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LogLine {
    /// RFC 3339.
    pub time: String,
    pub stream: String,
    pub text: String,
    /// `[package/]name` of the app or action.
    pub name: String,
    /// `None` for a line of a record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub activation_id: Option<String>,
}

impl LogLine {
    /// Whether a node wrote it, and not the action or app.
    pub fn is_note(&self) -> bool {
        self.stream == NOTE_STREAM
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LiveLogPage {
    pub lines: Vec<LogLine>,
    #[serde(default)]
    pub missing_nodes: Vec<String>,
    pub warnings: Vec<String>,
    pub cursor: String,
    pub more: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogSearchPage {
    /// The newest first.
    pub lines: Vec<LogLine>,
    #[serde(default)]
    pub missing_nodes: Vec<String>,
    pub warnings: Vec<String>,
    pub next: Option<String>,
    /// Where the search stopped, if it has a `next`.
    pub searched_since: Option<u64>,
}
