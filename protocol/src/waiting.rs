//! Counts of a namespace's work that has not started, by what the work depends on.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{ActivationId, EntityName, call::Principal, level::FeatureLevel};

pub const LEVEL: FeatureLevel = FeatureLevel::V8;

/// Asks for one page, whose cost is bounded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingQuery {
    pub namespace: EntityName,
    pub selection: WaitingSelection,
    /// The `next` of the previous page.
    pub after: Option<ActivationId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitingSelection {
    /// Delayed calls, by [`WorkGroup::Named`]. It reads no payloads.
    DelayedNames,
    /// Delayed calls, by [`WorkGroup::Accepted`].
    Delayed,
    /// Accepted work that has not started, and started work that more follows: steps, and the items of maps. By
    /// [`WorkGroup::Accepted`].
    Unfinished,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingPage {
    pub counts: Vec<(WorkGroup, u64)>,
    /// Set if more may follow.
    pub next: Option<ActivationId>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WorkGroup {
    /// As in the `name` filter of activation lists.
    Named(Arc<str>),
    Accepted {
        subject: String,
        principal: Principal,
        /// The full name of the action and the revision that the caller chose, if the work needs it from the history.
        pinned: Option<(String, u64)>,
    },
}
