//! Which process of an app wrote a line.
//!
//! Segments and peer messages have one word for it, the *label*: `VERSION[+PROCESS[+TASK]]`. A server's label is its
//! version alone, which is all that release 0.3.0 reads and writes.

use std::fmt;

use protocol::{ActivationId, app::processes::WEB};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessLabel<'a> {
    pub version: &'a str,
    /// Such as `web`, `release` or `worker.1`. It has no spaces or plus signs.
    pub process: &'a str,
    pub task: Option<ActivationId>,
}

impl<'a> ProcessLabel<'a> {
    pub fn parse(label: &'a str) -> Self {
        let mut parts = label.split('+');
        let version = parts.next().unwrap_or_default();
        let process = parts.next().unwrap_or(WEB);
        let task = parts.next().and_then(|id| id.parse().ok());
        Self { version, process, task }
    }
}

impl fmt::Display for ProcessLabel<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { version, process, task } = *self;
        match task {
            Some(task) => write!(f, "{version}+{process}+{task}"),
            None if process == WEB => f.write_str(version),
            None => write!(f, "{version}+{process}"),
        }
    }
}

/// The processes whose lines to read. The default selects all.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ProcessFilter {
    /// A whole name such as `worker.1`, or its part before the dot.
    pub process: Option<String>,
    pub task: Option<ActivationId>,
}

impl ProcessFilter {
    pub fn selects_all(&self) -> bool {
        self.process.is_none() && self.task.is_none()
    }

    pub(super) fn selects(&self, label: &str) -> bool {
        let ProcessLabel { process, task, .. } = ProcessLabel::parse(label);
        let process_type = process.split_once('.').map_or(process, |(process_type, _)| process_type);
        let has_name = self.process.as_ref().is_none_or(|wanted| wanted == process || wanted == process_type);
        has_name && self.task.is_none_or(|wanted| task == Some(wanted))
    }
}
