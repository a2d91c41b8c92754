//! A map's status, and how the commands show it.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{commands::activation::time, output::clean};

/// Serializes to the document that the host sent.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Status {
    pub id: String,
    pub state: State,
    pub run: u32,
    pub total: u64,
    pub succeeded: u64,
    pub failed: u64,
    pub skipped: u64,
    pub pending: u64,
    /// The members that are only shown.
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Uploading,
    Running,
    Succeeded,
    Failed,
    Cancelled,
}

impl State {
    pub fn has_ended(self) -> bool {
        !matches!(self, Self::Uploading | Self::Running)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Uploading => "uploading",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }
}

impl Status {
    pub const COLUMNS: [&str; 7] = ["ID", "CREATED", "ACTION", "STATE", "INPUTS", "SUCCEEDED", "FAILED"];

    pub fn row(&self) -> Vec<String> {
        vec![
            clean(&self.id).into_owned(),
            self.number("created").map(time::local).unwrap_or_default(),
            self.action().unwrap_or_default(),
            self.state.name().to_owned(),
            self.total.to_string(),
            self.succeeded.to_string(),
            self.failed.to_string(),
        ]
    }

    /// One labelled line for each fact that applies.
    pub fn details(&self, reducer_outcome: Option<String>) -> String {
        let count = |name: &str| self.number(name).map(|count| count.to_string());
        let facts = [
            ("Action", self.action()),
            ("Version", self.text("version")),
            ("State", Some(self.state.name().to_owned())),
            ("Error", self.error()),
            ("Inputs", Some(self.counts())),
            ("Run", (self.run > 1).then(|| self.run.to_string())),
            ("Started", self.number("start").map(time::local)),
            ("Duration", self.duration()),
            ("Time left", self.time_left(time::ago(0))),
            ("Parallel", count("parallel")),
            ("Batch", count("batch")),
            ("Retries", count("retries")),
            ("Max failures", count("maxFailures")),
            ("Then", self.reducer()),
            ("Activation", self.reducer_activation()),
            ("Outcome", reducer_outcome),
            ("Size", self.number("bytes").map(|bytes| indicatif::HumanBytes(bytes).to_string())),
            ("Expires", self.number("expires").map(time::local)),
        ];
        let lines = facts.into_iter().filter_map(|(label, value)| Some(format!("{label:<14}{}", value?)));
        lines.collect::<Vec<_>>().join("\n")
    }

    /// `7 of 10 succeeded, 1 failed, 2 pending`.
    pub fn counts(&self) -> String {
        let mut text = format!("{} of {} succeeded", self.succeeded, self.total);
        for (count, outcome) in [(self.failed, "failed"), (self.skipped, "skipped"), (self.pending, "pending")] {
            if count > 0 {
                text += &format!(", {count} {outcome}");
            }
        }
        text
    }

    /// The label of the progress bar: `8/10, 1 failed, 4s left`.
    pub fn progress(&self) -> String {
        let mut parts = vec![format!("{}/{}", self.finished(), self.total)];
        parts.extend((self.failed > 0).then(|| format!("{} failed", self.failed)));
        parts.extend(self.time_left(time::ago(0)).map(|left| format!("{left} left")));
        parts.join(", ")
    }

    /// How many inputs have an outcome.
    pub fn finished(&self) -> u64 {
        self.total.saturating_sub(self.pending)
    }

    /// Why the map ended early.
    pub fn error(&self) -> Option<String> {
        self.text("error")
    }

    /// The action of `--then`.
    pub fn reducer(&self) -> Option<String> {
        self.text("then").map(|name| format!("/{name}"))
    }

    pub fn reducer_activation(&self) -> Option<String> {
        self.text("thenActivationId")
    }

    /// How long the run took, once it has ended.
    pub fn duration(&self) -> Option<String> {
        self.number("end")?.checked_sub(self.number("start")?).map(time::duration)
    }

    /// Assumes that the run keeps its average rate.
    fn time_left(&self, now_ms: u64) -> Option<String> {
        if self.state != State::Running {
            return None;
        }
        let elapsed_ms = now_ms.checked_sub(self.number("start")?)?;
        let finished_in_run = self.finished().checked_sub(self.number("carriedOver")?)?;
        let left_ms = elapsed_ms.checked_mul(self.pending)?.checked_div(finished_in_run)?;
        left_ms.checked_next_multiple_of(1000).map(time::duration)
    }

    fn action(&self) -> Option<String> {
        self.text("action").map(|name| format!("/{name}"))
    }

    fn text(&self, name: &str) -> Option<String> {
        Some(clean(self.other.get(name)?.as_str()?).into_owned())
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.other.get(name)?.as_u64()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_time_left_counts_only_the_inputs_of_this_run() {
        let left = |succeeded: u64, now_ms: u64| {
            let status = json!({
                "id": "", "state": "running", "run": 2, "start": 1000, "total": 1000, "carriedOver": 900,
                "succeeded": succeeded, "failed": 0, "skipped": 0, "pending": 1000 - succeeded,
            });
            serde_json::from_value::<Status>(status).unwrap().time_left(now_ms)
        };
        assert_eq!(left(920, 11_000).as_deref(), Some("40s"));
        assert_eq!(left(900, 11_000), None);
        assert_eq!(left(920, 0), None, "the client's clock is behind");
    }
}
