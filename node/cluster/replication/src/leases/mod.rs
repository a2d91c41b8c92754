//! Read leases of `meta`: why an invocation may trust the copy of entities on its own node.
//!
//! An invocation must see every acknowledged write, but asking the leader on each call would be too slow. The cost is
//! therefore moved to the writes. The leader gives each node a lease to read its local replica for a fraction of a
//! second, and acknowledges a write only once every holder has applied it or has lost its lease. An invocation that
//! starts afterwards, on any node, therefore never runs an older version.
//!
//! Every node sends the leader [`Renew`](protocol::peer::lease::Renew) after each apply and every [`RENEW_EVERY`], or
//! less often while its lease is unused. It sends one request at a time. The request asks for a lease, reports how far
//! the node has applied, and serves as the heartbeat of its session. A node without peers needs none of this, and holds
//! a permanent lease.
//!
//! # Invariants
//!
//! - A lease accounts for every write. The leader records the lease before it takes Raft's read index, and the holder
//!   may read only once it has applied that index. A write that was acknowledged before the lease was recorded is
//!   within the index, and any later write waits for the holder.
//! - A lease ends for its holder before it ends for the leader. The holder counts from when it sent its request. The
//!   leader counts from when it handled the request, and adds a tenth because clocks run at different rates.
//! - A lease ends before another node can become leader, because that leader would not know of it. The lease lasts at
//!   most nine tenths of the time for which voters refuse candidates, counted from the sending of a heartbeat that a
//!   quorum acknowledged. A leadership transfer bypasses the refusal, so it first waits for all leases to end.
//! - A process that no longer tracks some leases, after a restart or a loss of leadership, waits until they must have
//!   ended. Until then it does not vote in `meta`, grant leases or acknowledge writes.
//!
//! # Example
//!
//! By default, voters refuse candidates for 900 ms, so a lease lasts at most 810 ms. Suppose that a quorum acknowledges
//! a heartbeat that was sent at 0 ms. A node sends `Renew` at 100 ms, and the leader handles it at 110 ms and grants
//! the remaining 700 ms. The node may read until 100 + 700 = 800 ms. The leader adds a tenth and tracks the lease until
//! 110 + 770 = 880 ms. No other leader can be elected before 900 ms.
//!
//! A write now commits at 200 ms. Normally the node applies it and says so in its next `Renew`, and the write is
//! acknowledged one round trip after the commit. If the node has been cut off, the write waits until 880 ms, by which
//! time the node's lease has expired.
//!
//! # Modules
//!
//! [`Grants`] is the leader's side and [`Holder`] the node's, both without clock or I/O. [`Leases`] adds locking and
//! waiting to `Grants`, and `read_lease` drives both sides. [`RaftClock`] converts Raft's instants to the lease clock.
//! [`Promises`] shortens leases while nodes run different timers. `simulation` runs
//! thousands of short histories under openraft's election rules, and breaks each rule below to show that it is needed.
//! Decision 0011 has the reasons.
//!
//! All times are durations since the machine booted, as [`clock::boot_now`](whisp_base::clock::boot_now) reads them.
//!
//! # What is called when
//!
//! **Process start.** The process calls [`Grants::new`] after the store is open, when the previous process is certainly
//! gone. A restarted process has forgotten its promises, so it does not vote, grant or acknowledge writes for the
//! longest [`Lengths::refusal`] that it or its predecessors ran.
//!
//! **A follower acknowledges** an append or a snapshot. The leader calls [`Promises::record`] with the timers that the
//! follower states, and *then* passes the answer to Raft. To make a [`Quorum`], the leader reads its time from Raft,
//! and *then* calls [`Promises::refusal`]. The refusal therefore covers every acknowledgement that Raft has counted.
//!
//! **A node asks** for a lease. The leader's own node takes the same steps, with a function call for the request.
//! 1. The node reads `sent_at` from the clock, *then* reads how far it has applied, caches included, and *then* sends
//!    the request. It keeps `sent_at` and does not send it.
//! 2. The node calls [`Holder::renewed`] with that `sent_at` and the lease that was granted.
//! 3. A request reads the local copy only if [`Holder::valid`] says so *after* it has arrived.
//!
//! **The leader answers** ([`Leases::renew`] does it in this order):
//! 1. The leader calls [`Grants::record`], and from then on writes wait for this node. If the node's last lease
//!    [is young](Grants::is_young), the leader only notes how far the node has applied, and skips the other steps.
//! 2. The leader *then* asks Raft for the read index, with `get_read_linearizer(ReadPolicy::LeaseRead)`. One call
//!    serves all the leases that were recorded before it began.
//! 3. The leader calls [`Grants::answer`] with that index, or with `None` if Raft gave none, for whatever reason.
//!
//! **A write** is acknowledged when it is applied here and [`Grants::settled`] succeeds, even if this node has lost
//! leadership since. [`Leases::settle`] waits for that.
//!
//! **Leadership.** The node calls [`Grants::lead`] once it leads and has applied an entry of its own leadership,
//! because only then does its `meta` know all open sessions. It calls [`Grants::step_down`] when it no longer leads,
//! and that call may safely come late. While it leads, it reports the applied changes of sessions with
//! [`Grants::opened`] and [`Grants::closed`], and calls [`Grants::silent`] at least once a second.
//!
//! **Votes.** Every `Vote` and `PreVote` of another node is dropped, as if lost, while [`Grants::may_vote`] is false.
//! The node checks before it passes the call to openraft, and again before it sends a granted vote back, because a
//! lease may have been recorded in between.
//!
//! **Leadership transfer.** The leader awaits [`Leases::end_all`], and only then calls `trigger().transfer_leader()`.
//! It holds the guard from `end_all` until the transfer succeeds or fails. Once a transfer is triggered, whatever its
//! outcome, voters stop refusing candidates for the rest of the term. openraft also stops giving read indexes, so no
//! lease is granted.
//!
//! # What Raft has to do for this
//!
//! These assumptions hold in the source of openraft 0.10.0-alpha.37. Check them again with each new version.
//! - A voter that hears a leader refuses votes and pre-votes to others for `election_timeout_max`, from when it
//!   *received* the heartbeat (`engine/engine_config.rs`, `engine_impl.rs`). That is [`Lengths::refusal`].
//! - `last_quorum_acked` is the time at which the leader *sent* the heartbeat that a quorum has answered
//!   (`proposer/leader.rs`). It is right only while a follower gets one append at a time, as in `meta`
//!   (`raft/network/pipeline.rs`). Answers are matched by log id, so with several appends in flight, an answer could
//!   count for a later append that the follower has not seen.
//! - `removed_leader_step_down` must be `Never`, because openraft would otherwise transfer leadership by itself.
//!   `enable_leader_restore` must be `false`.
//! - Only a sole voter may call `trigger().elect(false)`, because a node that is told to elect itself forgets what it
//!   promised. `trigger().elect(true)` does nothing while a promise is active (`pre_elect`), and a heartbeat cancels
//!   the pre-vote.
//! - A heartbeat may be acknowledged once `vote_last_modified` shows that it renewed the promise (`raft/heartbeats.rs`).
//! - Voters change through joint configurations (`change_membership`), so each new majority has heard this leader lately.
//!
//! By default, heartbeats are sent every 200 ms (240 ms at worst, as ticks are coarse) and voters refuse for 900 ms. Leases
//! last 810 ms less the age of the heartbeat, and are requested every 50 ms, or every 200 ms while no request uses them.

mod grants;
mod holder;
mod promises;
mod raft_clock;
mod shared_grants;
#[cfg(test)]
mod simulation;

use std::time::Duration;

pub(crate) use grants::Grants;
#[cfg(test)]
use grants::Recorded;
pub(crate) use holder::Holder;
pub(crate) use promises::Promises;
pub(crate) use raft_clock::RaftClock;
pub(crate) use shared_grants::{Ended, Leases};

/// Interval between lease renewals. A node also renews after each apply.
pub(crate) const RENEW_EVERY: Duration = Duration::from_millis(50);
/// A node that has a lease but does not use it renews once per heartbeat, and at least this often for its session.
pub(crate) const RENEW_UNUSED_EVERY: Duration = Duration::from_millis(200);

/// A lease younger than this is not renewed, so the requests after each apply in a busy cluster need no read index.
const YOUNG: Duration = Duration::from_millis(25);

/// The last heartbeat or append that a quorum has acknowledged.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Quorum {
    /// When the leader *sent* it, or the current time if this node is the only voter.
    pub sent_at: Duration,
    /// How long, at least, every follower in the quorum rejects candidates: [`Promises::refusal`].
    pub refusal: Duration,
}

/// The durations of leases. They assume that no clock runs more than a tenth faster than another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lengths {
    /// For how long after a heartbeat a voter refuses to elect another leader: `election_timeout_max` of `meta`.
    pub refusal: Duration,
}

impl Lengths {
    /// Lease duration, counted from the sending of a heartbeat that a quorum acknowledged. On any node's clock it ends
    /// before a voter can vote for another leader.
    pub fn lease(self) -> Duration {
        self.refusal * 9 / 10
    }

    /// Upper bound on how long a lease of `length` on a slow clock lasts on any other clock.
    fn on_any_clock(length: Duration) -> Duration {
        length + length / 10
    }

    /// A node that takes longer than this to apply its required index gets no lease.
    fn apply_timeout(self) -> Duration {
        self.lease() / 2
    }
}
