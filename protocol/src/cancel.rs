//! Active (queued or running) activations, and their cancellation.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{Activation, ActivationId, ActivationStatus, EntityName, NodeId, activation::Response, entity::Parameter};

/// The error in the record of a cancelled activation. `apply` stores it, so it must not be reworded.
const CANCELLED: &str = "The activation was cancelled.";

/// The annotation that marks the record of a cancelled activation.
pub const ANNOTATION: &str = "cancelled";

impl Response {
    /// The response of a cancelled activation. Like a timeout, it is a developer error.
    pub fn cancelled() -> Self {
        Self::failure(ActivationStatus::DeveloperError, CANCELLED)
    }

    /// Whether this is [`Self::cancelled`]. An action cannot return that, because its own responses have a size.
    pub fn is_cancelled(&self) -> bool {
        self.status == ActivationStatus::DeveloperError && self.size.is_none() && *self == Self::cancelled()
    }
}

/// The [`ANNOTATION`] for a record with `response`, if that is a cancellation. Lists show annotations but no results.
pub fn annotation(response: &Response) -> Option<Parameter> {
    response.is_cancelled().then(|| Parameter::new(ANNOTATION, true))
}

/// Ends the unfinished activation `id`, and the flows that enclose it, as cancelled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cancel {
    pub namespace: EntityName,
    pub id: ActivationId,
    /// False if the namespace stores no records.
    pub store: bool,
}

/// An activation and the name that the `name` filter of lists matches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    pub id: ActivationId,
    pub name: Arc<str>,
}

impl From<&Activation> for Named {
    fn from(record: &Activation) -> Self {
        Self { id: record.activation_id, name: Arc::clone(&record.filter_name) }
    }
}

/// An invocation that has not ended. A sequence or composition is one entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Active {
    /// The activation that the caller knows: the outermost flow's, or the action's first attempt.
    pub root: Named,
    /// The primitive activation that is queued or running. It is `root` unless it is a step or a later attempt.
    pub current: Named,
    pub state: ActiveState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ActiveState {
    Queued,
    /// The attempt is not due before this time, in milliseconds since the epoch.
    Backoff {
        due_ms: u64,
    },
    /// Only the node knows the start time; the shard does not.
    Running {
        node: NodeId,
        start_ms: Option<u64>,
    },
    /// It is the next work of its ordering keys, and waits for their rate. From feature level 8.
    ///
    /// It sorts after `Running`, which does no harm, because no node knows of such work.
    RateLimited,
}

/// Selects active activations of one namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveQuery {
    pub namespace: EntityName,
    /// Matches [`Active::root`] or [`Active::current`].
    pub id: Option<ActivationId>,
    /// Matches [`Active::root`].
    pub name: Option<String>,
    pub limit: u32,
}

impl ActiveQuery {
    /// The oldest `limit` matches among `found`, which belong to the namespace. Of several reports about one
    /// invocation, the most advanced is kept.
    pub fn select(&self, found: impl IntoIterator<Item = Active>) -> Vec<Active> {
        // Only the shard knows the root of a later attempt, and only the node knows when it started.
        let mut merged = BTreeMap::<ActivationId, Active>::new();
        for active in found.into_iter().filter(|active| self.matches(active)) {
            let known = merged.entry(active.current.id).or_insert_with(|| active.clone());
            known.state = known.state.max(active.state);
            if active.root != active.current {
                known.root = active.root;
            }
        }
        // A flow may be reported with successive steps, of which the last wins, and also without a step.
        let mut oldest = BTreeMap::new();
        for active in merged.into_values() {
            if active.root != active.current || !oldest.contains_key(&active.root.id) {
                oldest.insert(active.root.id, active);
            }
        }
        oldest.into_values().take(self.limit as usize).collect()
    }

    fn matches(&self, active: &Active) -> bool {
        self.id.is_none_or(|id| id == active.root.id || id == active.current.id)
            && self.name.as_deref().is_none_or(|name| name == &*active.root.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn active(root: u8, current: u8, state: ActiveState) -> Active {
        let named = |n: u8| Named { id: ActivationId::from_bytes([n; 16]), name: format!("a{n}").into() };
        Active { root: named(root), current: named(current), state }
    }

    #[test]
    fn an_action_cannot_imitate_a_cancellation() {
        assert_eq!(annotation(&Response::cancelled()), Some(Parameter::new("cancelled", true)));
        assert_eq!(annotation(&Response { size: Some(41), ..Response::cancelled() }), None);
        assert_eq!(annotation(&Response::failure(ActivationStatus::DeveloperError, "timeout")), None);
    }

    #[test]
    fn reports_are_merged_filtered_and_ordered_by_age() {
        let running = |start_ms| ActiveState::Running { node: NodeId(1), start_ms };
        let reports = [
            active(5, 5, ActiveState::Queued),
            active(2, 2, running(None)),
            active(2, 2, running(Some(7))),
            active(2, 2, ActiveState::Queued),
            // A step that is created in the same millisecond as its flow may have the lower id.
            active(4, 3, ActiveState::Queued),
            active(4, 4, ActiveState::Queued),
        ];
        let all = ActiveQuery { namespace: EntityName::new("n").unwrap(), id: None, name: None, limit: 9 };
        let select = |query: ActiveQuery| query.select(reports.clone());
        let [last, _, first, _, flow, _] = reports.clone();
        assert_eq!(select(all.clone()), [first.clone(), flow.clone(), last.clone()]);
        assert_eq!(select(ActiveQuery { limit: 1, ..all.clone() }), [first]);
        assert_eq!(select(ActiveQuery { name: Some("a5".into()), ..all.clone() }), [last]);
        assert_eq!(select(ActiveQuery { id: Some(flow.current.id), ..all.clone() }), [flow]);

        let attempt = [active(9, 9, running(Some(7))), active(1, 9, running(None))];
        assert_eq!(all.select(attempt), [active(1, 9, running(Some(7)))]);
    }
}
