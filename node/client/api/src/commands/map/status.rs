//! A map's status, and how the commands show it.

use std::ops::Deref;

use serde::{Deserialize, Serialize};
use whisp_public_api::bodies::{
    Received,
    maps::{MapDocument, UnfinishedMapItem},
};

use crate::commands::table::cell;
use crate::{
    Name,
    commands::{activation::time, table},
    output::clean,
};

/// A map with its texts. It serializes to the document that the host sent.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Status(Received<MapDocument>);

const ITEM_COLUMNS: [&str; 5] = ["INDEX", "INPUTS", "STATE", "RETRIES", "ACTIVATION"];

fn item_row(item: &UnfinishedMapItem) -> Vec<String> {
    let since = item.start.map(|start| format!(" since {}", time::local(start)));
    let until = item.due.map(|due| format!(" until {}", time::local(due)));
    let state = format!("{}{}", clean(&item.state), since.or(until).unwrap_or_default());
    let activation = clean(item.activation_id.as_deref().unwrap_or("-")).into_owned();
    vec![item.index.to_string(), item.inputs.to_string(), state, item.retries.to_string(), activation]
}

impl Deref for Status {
    type Target = MapDocument;

    fn deref(&self) -> &MapDocument {
        &self.0
    }
}

impl Status {
    pub const COLUMNS: [&str; 7] = ["ID", "CREATED", "ACTION", "STATE", "INPUTS", "SUCCEEDED", "FAILED"];

    pub fn row(&self) -> Vec<String> {
        vec![
            clean(&self.id).into_owned(),
            time::local(self.created),
            self.action(),
            self.outcome(),
            self.total.to_string(),
            self.succeeded.to_string(),
            self.failed.to_string(),
        ]
    }

    /// One labelled line for each fact that applies.
    pub fn details(&self, reducer_outcome: Option<String>) -> String {
        let count = |count: Option<u32>| count.map(|count| count.to_string());
        let facts = [
            ("Action", Some(self.action())),
            ("Version", Some(cell(&self.version))),
            ("State", Some(self.outcome())),
            ("Waiting", self.wait_reason()),
            ("Error", self.error()),
            ("Inputs", Some(self.counts())),
            ("Deferred", count(self.deferred.filter(|count| *count > 0))),
            ("Run", (self.run > 1).then(|| self.run.to_string())),
            ("Started", self.start.map(time::local)),
            ("Duration", self.duration()),
            ("Time left", self.time_left()),
            ("Parallel", count(Some(self.parallel))),
            ("Batch", count(self.batch)),
            ("Retries", count(Some(self.retries))),
            ("Max failures", count(self.max_failures)),
            ("Then", self.reducer()),
            ("Activation", self.reducer_activation()),
            ("Outcome", reducer_outcome),
            ("Size", Some(indicatif::HumanBytes(self.bytes).to_string())),
            ("Expires", self.expires.map(time::local)),
        ];
        let lines = facts.into_iter().filter_map(|(label, value)| Some(format!("{label:<14}{}", value?)));
        lines.chain(self.oldest_inputs()).collect::<Vec<_>>().join("\n")
    }

    fn oldest_inputs(&self) -> Option<String> {
        let items = Some(&self.oldest).filter(|items| !items.is_empty())?;
        let rows = table::render(&ITEM_COLUMNS, items.iter().map(item_row));
        Some(format!("\nOldest unfinished inputs:\n{rows}"))
    }

    /// The state, which does not depend on the reducer, and a failure of that.
    fn outcome(&self) -> String {
        format!("{}{}", cell(&self.state), if self.has_reducer_failed() { ", reducer failed" } else { "" })
    }

    pub fn has_reducer_failed(&self) -> bool {
        self.then_failed
    }

    pub fn wait_reason(&self) -> Option<String> {
        cleaned(self.wait_reason.as_ref())
    }

    /// Whether the map's items have the name of `action`, as lists of activations filter by it.
    pub fn runs(&self, action: &Name) -> bool {
        self.action.split_once('/').is_some_and(|(_, name)| name == action.relative())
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
        parts.extend(self.time_left().map(|left| format!("{left} left")));
        parts.join(", ")
    }

    /// How many inputs have an outcome.
    pub fn finished(&self) -> u64 {
        self.total.saturating_sub(self.pending).into()
    }

    /// Why the map ended early.
    pub fn error(&self) -> Option<String> {
        cleaned(self.error.as_ref())
    }

    /// The action of `--then`.
    pub fn reducer(&self) -> Option<String> {
        cleaned(self.then.as_ref()).map(|name| format!("/{name}"))
    }

    pub fn reducer_activation(&self) -> Option<String> {
        cleaned(self.then_activation_id.as_ref())
    }

    /// How long the run took, once it has ended.
    pub fn duration(&self) -> Option<String> {
        self.end?.checked_sub(self.start?).map(time::duration)
    }

    /// The host estimates it only while the map makes progress.
    fn time_left(&self) -> Option<String> {
        self.time_left?.checked_next_multiple_of(1000).map(time::duration)
    }

    fn action(&self) -> String {
        format!("/{}", clean(&self.action))
    }
}

fn cleaned(text: Option<&String>) -> Option<String> {
    text.map(|text| clean(text).into_owned())
}
