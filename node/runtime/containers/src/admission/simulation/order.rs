//! Counts how often each waiting job is overtaken by other jobs of its action.

use std::collections::BTreeMap;

use super::{
    statistics::Fault,
    workload::{Job, JobId, Lane},
};

/// How many jobs may overtake another on its node. Lanes that take turns need far fewer.
const MAX_OVERTAKES: usize = 16;
/// How many windows of later inputs other nodes may start while an item's own node makes no progress with its map. A map's
/// nodes differ in speed, so a limit on the total would only measure that difference.
const MAX_WINDOWS_AHEAD: usize = 2;

struct Waiter {
    /// The arrival time and the id, which order the jobs of a lane.
    position: (u64, JobId),
    lane: Lane,
    /// `None` on its way to a peer.
    node: Option<usize>,
    /// Starts of later jobs of its lane: on its node, or for an item on any node.
    later_starts: usize,
    /// Those of them on its own node.
    local_starts: usize,
    /// Those on other nodes since its own last started an item of its map, or was initializing a container.
    remote_starts: usize,
    /// Starts in other lanes on its node since the last one in its own.
    missed_turns: usize,
}

#[derive(Default)]
pub(super) struct Order {
    /// By pool.
    waiters: BTreeMap<u32, Vec<Waiter>>,
    /// The window of each map.
    pub windows: Vec<usize>,
    /// The highest counts of any job.
    pub most_later_starts: usize,
    pub most_missed_turns: usize,
}

impl Order {
    pub fn arrived(&mut self, node: usize, job: &Job) {
        let position = (job.arrived_ms, job.id);
        let waiter = Waiter {
            position,
            lane: job.lane,
            node: Some(node),
            later_starts: 0,
            local_starts: 0,
            remote_starts: 0,
            missed_turns: 0,
        };
        self.waiters.entry(job.pool).or_default().push(waiter);
    }

    pub fn moved(&mut self, job: &Job, node: Option<usize>) {
        let mut waiters = self.waiters.entry(job.pool).or_default().iter_mut();
        waiters.find(|waiter| waiter.position.1 == job.id).expect("only a waiting job moves").node = node;
    }

    /// Returns the rules that were broken while `job` waited, each with its count. `initializing` says for each node
    /// whether it initializes a container of the job's pool.
    pub fn started(
        &mut self,
        node: usize,
        job: &Job,
        initializing: &[bool],
    ) -> impl Iterator<Item = (Fault, usize)> + use<> {
        let waiters = self.waiters.entry(job.pool).or_default();
        let at = waiters.iter().position(|waiter| waiter.position.1 == job.id).expect("a job starts once");
        let Waiter { position, lane, later_starts, local_starts, remote_starts, missed_turns, .. } = waiters.remove(at);
        let window = if let Lane::Map(map) = lane { self.windows[map] } else { 0 };
        let max_remote_starts = MAX_OVERTAKES + MAX_WINDOWS_AHEAD * window;
        for other in waiters {
            let is_here = other.node == Some(node);
            if other.lane != lane {
                // Recovered work goes first.
                other.missed_turns += usize::from(is_here && lane != Lane::Recovered);
                continue;
            }
            if is_here {
                other.missed_turns = 0;
            }
            // Under overload the newest callers may go first (decision 0009).
            let is_ordered = job.is_item() || is_here && lane != Lane::Caller;
            let overtakes = usize::from(is_ordered && other.position < position);
            other.later_starts += overtakes;
            if is_here {
                other.local_starts += overtakes;
            } else {
                other.remote_starts += overtakes;
            }
            // A count beyond the limit is kept for the report of the fault.
            let has_progress = is_here || other.node.is_some_and(|node| initializing[node]);
            if has_progress && other.remote_starts <= max_remote_starts {
                other.remote_starts = 0;
            }
        }
        self.most_later_starts = self.most_later_starts.max(later_starts);
        self.most_missed_turns = self.most_missed_turns.max(missed_turns);

        let passed_over = if lane == Lane::Caller { Fault::CallerPassedOver } else { Fault::LanePassedOver };
        let passed_over = (missed_turns > MAX_OVERTAKES).then_some((passed_over, missed_turns));
        let is_left_behind = local_starts > MAX_OVERTAKES || remote_starts > max_remote_starts;
        let left_behind = is_left_behind.then_some((Fault::LeftBehind, later_starts));
        passed_over.into_iter().chain(left_behind)
    }
}
