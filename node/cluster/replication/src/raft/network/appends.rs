//! Sends entries and heartbeats to one follower.

use std::{
    future::pending,
    time::{Duration, Instant},
};

use futures_util::{FutureExt, future::BoxFuture};
use openraft::{
    async_runtime::WatchReceiver,
    raft::{AppendEntriesRequest, AppendEntriesResponse},
};
use protocol::peer::raft::{RaftCall, RaftRpc};
use raft_store::{GroupId, LogId, TypeConfig};
use whisp_base::task;
use whisp_transport::peers::Stage;

use super::{Delivery, Link, Refused, pipeline::Follower, unreachable};

/// An append fails after this long without progress, however short the heartbeats are. That includes the follower's fsync.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A larger append is sent only once the follower is known to need it.
const MAX_SPECULATIVE_BYTES: usize = 32 << 10;
/// Appends overlap from this round trip on. Below it, larger batches save more time.
const PIPELINED_ROUND_TRIP: Duration = Duration::from_millis(5);

pub(super) type Request = AppendEntriesRequest<TypeConfig>;
pub(super) type Answer = Result<AppendEntriesResponse<TypeConfig>, Refused>;

/// What earlier appends have shown about a follower.
#[derive(Default)]
pub(super) struct Appends {
    /// The last entry of the previous append, unless that has failed.
    last_sent: Option<LogId>,
    control_limit: ControlLimit,
}

impl Follower for Link {
    fn send(&self, request: Request) -> (usize, BoxFuture<'_, Answer>) {
        let call = self.encode(RaftRpc::Append, &request);
        (call.body.len(), async move { self.send_request(&request, call, self.stall_timeout()).await }.boxed())
    }

    async fn wants_more(&self, last: Option<LogId>) {
        // `meta` keeps to one append at a time, as the simulation of its leases assumes.
        let is_pipelined =
            self.group != GroupId::Meta && self.timers.latency.shortest_round_trip(self.to) >= PIPELINED_ROUND_TRIP;
        let metrics = || Some(self.hosted.upgrade()?.read().get(&self.group)?.metrics());
        let Some(mut metrics) = is_pipelined.then(metrics).flatten() else { return pending().await };
        while metrics.borrow_watched().last_log_index <= last.map(|id| id.index) {
            if metrics.changed().await.is_err() {
                return pending().await;
            }
        }
    }
}

impl Link {
    fn stall_timeout(&self) -> Duration {
        self.timers.groups().of(self.group).heartbeat.max(STALL_TIMEOUT) + self.timers.latency.appends(1)
    }

    /// Sends `call`, which is `request` encoded.
    pub(super) async fn send_request(&self, request: &Request, call: RaftCall, timeout: Duration) -> Answer {
        if request.entries.is_empty() {
            self.send_heartbeat(request, call, timeout).await
        } else {
            self.send_entries(request, call, timeout).await
        }
    }

    async fn send_heartbeat(&self, request: &Request, call: RaftCall, within: Duration) -> Answer {
        let is_batched = self.quiescence.is_quiescent(self.group);
        let acknowledged = self.acknowledgements.get(self.to, self.group);
        let answer = match is_batched {
            true => self.call_in_batch(call, within).await,
            false => self.call_follower(call, Delivery::Call(within)).await,
        };
        self.check(request, acknowledged, self.decode(answer)?)
    }

    async fn send_entries(&self, request: &Request, call: RaftCall, timeout: Duration) -> Answer {
        self.quiescence.wake(self.group);
        if request.entries.first().is_some_and(|first| self.overdue.contains(first.log_id.index)) {
            // The error makes openraft purge the log, and send a snapshot.
            return Err(unreachable("follower is further behind than the log is retained"));
        }
        let size = call.body.len();
        let continues = self.appends.lock().last_sent.take().is_some_and(|last| Some(last) == request.prev_log_id);
        if !continues && size > MAX_SPECULATIVE_BYTES {
            // openraft searches for the end of a follower's log with full appends. Empty ones get the same answers.
            let at_end = self.probe(request, last_of(request), timeout).await?;
            if !at_end.is_conflict() {
                return Ok(at_end);
            }
            let at_start = self.probe(request, request.prev_log_id, timeout).await?;
            if !at_start.is_success() {
                return Ok(at_start);
            }
        }

        self.appends.lock().last_sent = last_of(request);

        let attempt = self.acknowledgements.transfers.begin(self.to);
        let observer = |stage| {
            if stage == Stage::Moving {
                attempt.moved(Instant::now());
            }
        };
        let delivery = match self.appends.lock().control_limit.allows(size) {
            true => Delivery::Call(timeout),
            false => self.transfer(timeout, &observer),
        };
        let began = Instant::now();
        let answer = self.append(request, call, delivery).await;
        if answer.as_ref().is_ok_and(AppendEntriesResponse::is_success) {
            let now = Instant::now();
            attempt.accepted(now);
            self.appends.lock().control_limit.record(size, now - began);
        } else {
            attempt.failed();
            *self.appends.lock() = Appends::default();
        }
        answer
    }

    /// Asks whether the follower has `entry` on disk.
    async fn probe(&self, like: &Request, entry: Option<LogId>, within: Duration) -> Answer {
        let request =
            Request { vote: like.vote, prev_log_id: entry, leader_commit: like.leader_commit, entries: Vec::new() };
        let call = self.encode(RaftRpc::Append, &request);
        self.append(&request, call, Delivery::Call(within)).await
    }

    async fn append(&self, request: &Request, call: RaftCall, delivery: Delivery<'_>) -> Answer {
        let acknowledged = self.acknowledgements.get(self.to, self.group);
        let answer = self.call_follower(call, delivery).await;
        self.check(request, acknowledged, self.decode(answer)?)
    }

    /// Records what `answer` acknowledges, and rejects it if it denies an entry that was `acknowledged` before the call.
    fn check(&self, request: &Request, acknowledged: Option<u64>, answer: AppendEntriesResponse<TypeConfig>) -> Answer {
        let index = |id: Option<LogId>| id.map(|id| id.index);
        let last_committed = index(last_of(request)).min(index(request.leader_commit));
        if let Some(index) = last_committed.filter(|_| answer.is_success()) {
            self.acknowledgements.record(self.to, self.group, index);
        }
        if let Some(index) = acknowledged.filter(|_| answer.is_conflict() && index(request.prev_log_id) <= acknowledged)
        {
            // A task of its own, because openraft cancels a heartbeat that takes a second round trip.
            task::spawn(self.acknowledgements.clone().challenge(self.peers.clone(), self.to, self.group, index));
            return Err(unreachable("follower lacks an entry that it has acknowledged"));
        }
        Ok(answer)
    }
}

/// The last entry that a follower has after it accepts `request`.
pub(super) fn last_of(request: &Request) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

/// The size of the largest append that shares the control lane with heartbeats.
///
/// That lane saves two switches between runtimes. They matter only to quick appends, and those delay no heartbeat.
struct ControlLimit(usize);

impl Default for ControlLimit {
    fn default() -> Self {
        Self(Self::MIN)
    }
}

impl ControlLimit {
    const MIN: usize = 8 << 10;
    const MAX: usize = 120 << 10;
    const QUICK: Duration = Duration::from_millis(25);

    fn allows(&self, size: usize) -> bool {
        size <= self.0
    }

    fn record(&mut self, size: usize, took: Duration) {
        let limit = if took <= Self::QUICK { self.0.max(2 * size) } else { self.0 / 2 };
        self.0 = limit.clamp(Self::MIN, Self::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_share_the_control_lane_only_while_they_are_quick() {
        let (mut limit, size) = (ControlLimit::default(), 100_000);
        limit.record(500, Duration::from_millis(1));
        assert!(!limit.allows(size), "small appends say nothing about the bandwidth");
        limit.record(size, Duration::from_millis(2));
        assert!(limit.allows(size) && !limit.allows(2 * size));
        for _ in 0..20 {
            limit.record(size, Duration::from_millis(80));
            assert!(limit.allows(500) && !limit.allows(size));
        }
    }
}
