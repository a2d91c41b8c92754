//! Reads of a namespace's maps.

use std::{ops::Range, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{Map, MapUsage, SharedParameters, outcome::InputOutcome, run::RunState};
use crate::{ActivationId, RawJson, call::Principal};

/// Each is answered with the [`MapAnswer`] of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapQuery {
    One(ActivationId),
    /// The newest first.
    List {
        before: Option<ActivationId>,
        limit: u32,
    },
    Results(ResultQuery),
    Usage,
    Report(ActivationId),
    /// Like [`Self::List`].
    Reports {
        before: Option<ActivationId>,
        limit: u32,
    },
    Page(PageQuery),
    /// Those of one run.
    Parameters {
        id: ActivationId,
        run: u32,
    },
    Running,
    /// The uuid of the key that the current run belongs to.
    Caller(ActivationId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultQuery {
    pub id: ActivationId,
    pub from: u32,
    pub limit: u32,
    pub omits_successes: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapAnswer {
    One(Option<Box<Map>>),
    List(Vec<Map>),
    Results(Option<Box<ResultPage>>),
    Usage(MapUsage),
    /// With the items that have the lowest unfinished inputs.
    Report(Option<Box<(MapReport, Vec<UnfinishedItem>)>>),
    Reports(Vec<MapReport>),
    Page(Option<Box<OutcomePage>>),
    Parameters(Option<SharedParameters>),
    Running(Vec<ActivationId>),
    Caller(Option<Principal>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapReport {
    pub map: Map,
    /// `None` if the run began at level 5.
    pub run: Option<RunState>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedItem {
    /// The index of its first input.
    pub index: u32,
    pub inputs: u32,
    pub retries: u32,
    pub place: ItemPlace,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemPlace {
    /// It runs or is ready. `action` is that of the item or of its current step, as lists filter by it.
    Accepted { id: ActivationId, action: Arc<str> },
    /// It has no activation before this time, and then waits for a slot.
    Deferred { due_ms: u64 },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageQuery {
    pub results: ResultQuery,
    /// Ascending ranges to which the page is limited. It then passes unfinished inputs instead of ending at the first.
    pub indexes: Option<Vec<Range<u32>>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutcomePage {
    pub report: MapReport,
    pub entries: Vec<PageEntry>,
    /// For a query with `indexes`, the unfinished inputs that the page has passed.
    pub unfinished: Option<Vec<Range<u32>>>,
    /// Where the next page begins. `None` after the last of `indexes`, or at the end of a run that has ended.
    pub next: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageEntry {
    pub index: u32,
    /// `None` if the run ended early.
    pub outcome: Option<InputOutcome>,
    /// Only for an input that has not succeeded.
    pub input: Option<RawJson>,
}

/// Outcomes in the order of their inputs, up to the first input that is unfinished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultPage {
    pub map: Map,
    /// By index. An input has no outcome if the run ended early.
    pub outcomes: Vec<(u32, Option<InputOutcome>)>,
    /// Where the next page begins. `None` if the run has ended and nothing follows.
    pub next: Option<u32>,
}

impl From<ResultPage> for OutcomePage {
    fn from(ResultPage { map, outcomes, next }: ResultPage) -> Self {
        let entries = outcomes.into_iter().map(|(index, outcome)| PageEntry { index, outcome, input: None });
        Self { report: MapReport { map, run: None }, entries: entries.collect(), unfinished: None, next }
    }
}

impl From<OutcomePage> for ResultPage {
    fn from(OutcomePage { report, entries, next, .. }: OutcomePage) -> Self {
        let outcomes = entries.into_iter().map(|entry| (entry.index, entry.outcome));
        Self { map: report.map, outcomes: outcomes.collect(), next }
    }
}
