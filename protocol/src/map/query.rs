//! Reads of a namespace's maps.

use serde::{Deserialize, Serialize};

use super::{Map, MapUsage, outcome::InputOutcome};
use crate::ActivationId;

/// Each is answered with the [`MapAnswer`] of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapQuery {
    One(ActivationId),
    /// The newest first.
    List {
        before: Option<ActivationId>,
        limit: u32,
    },
    Results(ResultQuery),
    Usage,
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
