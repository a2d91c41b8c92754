//! What a shard tracks of a run that began at feature level 6, besides its [`Map`](super::Map).

use serde::{Deserialize, Serialize};

use crate::{ActivationId, NodeId};

/// The bytes of unfinished items at which a map starts no more.
pub const MAX_WINDOW_BYTES: u64 = 32 << 20;
/// What an item counts against that limit and the quota besides its arguments.
pub const ITEM_OVERHEAD_BYTES: u64 = 1 << 10;
/// The wait of an item that a node has not started.
pub const RETURN_DELAY_MS: u64 = 200;
/// A node on which an item has failed to start leaves its map to other nodes for this long.
pub const START_COOLDOWN_MS: u64 = 1000;

/// A map takes no new inputs while this many items, or inputs, are in backoff.
const MAX_BACKOFF_ITEMS: u32 = 1000;
const MAX_BACKOFF_INPUTS: u32 = 50_000;
const MIN_SPLIT_BUDGET: u32 = 32;
const MAX_SPLIT_BUDGET: u32 = 1000;
/// From level 7, the budget lasts while at least one input in ten succeeds.
const UNITS_PER_SUCCESS: u32 = 9;
/// Below level 7 and without a budget, large batches are still halved now and then, in case each has only a few bad
/// inputs. The intervals double up to this.
const PROBE_INTERVAL: u32 = 32;
/// The failed starts on each node that end a map without retries.
const MAX_START_FAILURES: u32 = 3;
/// A node with this many times as many failures needs only one of each other node, which may have left since.
const DECISIVE_FACTOR: u32 = 4;
/// A run makes progress for at least this long after an outcome.
const MIN_STALL_MS: u64 = 5000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunState {
    /// The length of the map's parameters as plain text.
    pub parameter_bytes: u64,
    /// The length and index of the longest input. Zero if the inputs were uploaded at level 5.
    pub longest_input: (u64, u32),
    /// Whether each item stores the parameters again, as the step of a flow does.
    pub copies_parameters: bool,
    /// What the namespace's other maps stored when the run began.
    pub other_bytes: u64,
    /// What the unfinished items count against the quota.
    pub window_bytes: u64,
    /// No unfinished item has a lower ID. Scans begin here, behind the tombstones of ended items.
    pub window_start: Option<ActivationId>,
    /// The halves of batches that wait for a slot.
    pub halves: u32,
    pub backoff_inputs: u32,
    /// When the first backoff ends.
    pub next_due_ms: Option<u64>,
    /// When the shard's timer next fills the window.
    pub wake_ms: Option<u64>,
    pub split_budget: SplitBudget,
    pub start_failures: StartFailures,
    /// The map's own limit that kept the last item from starting, unless that was `parallel`. A report has those of the
    /// namespace too.
    pub wait: Option<MapWait>,
    pub pace: OutcomePace,
    pub has_reducer_failed: bool,
}

/// Why a map with a free slot starts no item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapWait {
    /// The namespace's `invocationsPerMinute`.
    Rate(u32),
    /// The namespace's `concurrentInvocations`.
    Concurrency(u32),
    /// The setting `activations.backlog`.
    Backlog(u32),
    Backoff,
    WindowBytes,
    Quota,
    StartFailures,
}

/// Batches are halved while it lasts. An input that fails alone takes one unit, and a call that succeeds adds some.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitBudget {
    units: u32,
    /// The large batches that have failed without a budget since the last success.
    denied: u32,
}

/// The items that have failed before the action got their input, since the last one that it got.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartFailures {
    nodes: Vec<NodeFailures>,
    /// Whether the latest node to fail knew of another that could run the action.
    has_other_host: bool,
    pub last_cause: String,
    /// The latest of them that has a record.
    pub activation: Option<ActivationId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct NodeFailures {
    node: NodeId,
    count: u32,
    counted_ms: u64,
}

/// How regularly inputs get their outcomes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutcomePace {
    last_ms: u64,
    longest_gap_ms: u64,
}

impl RunState {
    /// The state with which the next run of the same map begins.
    #[must_use]
    pub fn restart(&self, now_ms: u64) -> Self {
        Self {
            parameter_bytes: self.parameter_bytes,
            longest_input: self.longest_input,
            copies_parameters: self.copies_parameters,
            pace: OutcomePace { last_ms: now_ms, longest_gap_ms: 0 },
            ..Self::default()
        }
    }

    pub fn is_backoff_full(&self, batch: Option<u32>) -> bool {
        self.backoff_inputs >= (MAX_BACKOFF_ITEMS * batch.unwrap_or(1)).min(MAX_BACKOFF_INPUTS)
    }
}

impl SplitBudget {
    /// It outlasts a batch in which every input is bad.
    pub fn new(batch: Option<u32>) -> Self {
        Self { units: batch.unwrap_or(0).max(MIN_SPLIT_BUDGET), denied: 0 }
    }

    /// Whether a batch that has failed is halved. It `is_large` if it has at least half of the map's batch size.
    pub fn request(&mut self, is_large: bool) -> bool {
        if self.units == 0 && is_large {
            self.denied += 1;
            self.units = u32::from(self.denied.is_power_of_two() || self.denied.is_multiple_of(PROBE_INTERVAL));
        }
        self.units > 0
    }

    pub const fn spend(&mut self) {
        self.units = self.units.saturating_sub(1);
    }

    pub fn earn(&mut self) {
        *self = Self { units: (self.units + 1).min(MAX_SPLIT_BUDGET), denied: 0 };
    }

    /// Replaces [`Self::earn`] from level 7, for a call that has succeeded with `count` inputs.
    pub fn earn_for_inputs(&mut self, count: u32) {
        *self = Self { units: (self.units + count * UNITS_PER_SUCCESS).min(MAX_SPLIT_BUDGET), denied: 0 };
    }

    pub const fn is_spent(&self) -> bool {
        self.units == 0
    }
}

impl StartFailures {
    /// Failures within one [cooldown](START_COOLDOWN_MS) count as one, so other nodes have time to try.
    /// `hosts` is the number of nodes that could run the action.
    pub fn count(&mut self, node: NodeId, hosts: u32, now_ms: u64) {
        self.has_other_host = hosts > 1;
        match self.nodes.iter_mut().find(|known| known.node == node) {
            Some(known) if now_ms.abs_diff(known.counted_ms) < START_COOLDOWN_MS => {}
            Some(known) => *known = NodeFailures { node, count: known.count + 1, counted_ms: now_ms },
            None => self.nodes.push(NodeFailures { node, count: 1, counted_ms: now_ms }),
        }
    }

    pub fn exist(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// Whether further items are not worth starting, in a map with so many `retries`. One node never decides for
    /// another, which may be too busy to try.
    pub fn are_conclusive(&self, retries: u32) -> bool {
        let needed = MAX_START_FAILURES + retries;
        let counts = || self.nodes.iter().map(|node| node.count);
        let are_enough = counts().min() >= Some(needed) || counts().max() >= Some(DECISIVE_FACTOR * needed);
        are_enough && (self.nodes.len() > 1 || !self.has_other_host)
    }
}

impl OutcomePace {
    pub fn record(&mut self, now_ms: u64) {
        self.longest_gap_ms = self.longest_gap_ms.max(now_ms.saturating_sub(self.last_ms));
        self.last_ms = now_ms;
    }

    /// Items that run in waves leave long gaps, so a gap is a stall only if it is far longer than the earlier ones.
    pub fn is_stalled(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.last_ms) > self.longest_gap_ms.saturating_mul(2).max(MIN_STALL_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each pair is a node and the second in which a start fails on it.
    fn are_conclusive(failures: impl IntoIterator<Item = (u64, u64)>, retries: u32) -> bool {
        let mut counted = StartFailures::default();
        failures.into_iter().for_each(|(node, second)| counted.count(NodeId(node), 1, second * 1000));
        counted.are_conclusive(retries)
    }

    #[test]
    fn every_node_must_fail_repeatedly_unless_one_has_stopped_trying() {
        let repeated = |node, seconds| (0..seconds).map(move |second| (node, second));
        assert!(!are_conclusive([], 0));
        assert!(!are_conclusive([(1, 0); 50], 0), "simultaneous failures are one");
        assert!(are_conclusive(repeated(1, 3), 0));
        assert!(!are_conclusive(repeated(1, 3), 1));
        assert!(!are_conclusive(repeated(1, 11).chain(repeated(2, 2)), 0));
        assert!(are_conclusive(repeated(1, 12).chain(repeated(2, 1)), 0));
    }

    #[test]
    fn one_node_does_not_decide_while_another_could_run_the_action() {
        let mut failures = StartFailures::default();
        (0..99).for_each(|second| failures.count(NodeId(1), 2, second * 1000));
        assert!(!failures.are_conclusive(0));
        failures.count(NodeId(2), 2, 0);
        assert!(failures.are_conclusive(0));
    }

    #[test]
    fn a_gap_is_a_stall_only_if_it_is_unusual() {
        let mut pace = OutcomePace::default();
        pace.record(100);
        assert!(!pace.is_stalled(5100) && pace.is_stalled(5101));
        pace.record(60_100);
        assert!(!pace.is_stalled(180_100) && pace.is_stalled(180_101));
    }
}
