//! Read leases of `meta`: why an invocation may trust the copy of entities on its own node.
//!
//! Every node sends the leader [`Renew`](protocol::peer::lease::Renew) after each apply and every [`RENEW_EVERY`], or
//! less often while its lease is unused. It sends one request at a time, and gets a lease to read its local replica for
//! a fraction of a second. A write is acknowledged once every lease holder has applied it or its lease has expired. An
//! invocation that starts afterwards, on any node, therefore never runs an older version.
//!
//! [`Grants`] is the leader's side and [`Holder`] the node's, both without clock or I/O. [`Leases`] adds locking and
//! waiting to `Grants`, and `read_lease` drives both sides. [`RaftClock`] converts Raft's instants to the lease clock.
//! [`Promises`] shortens leases while nodes run different timers, which level 1 does not allow. `simulation` runs
//! thousands of short histories under openraft's election rules, and breaks each rule below to show that it is needed.
//! Decision 0011 has the reasons.
//!
//! All times are durations since the machine was started, as [`clock::boot_now`](whisp_base::clock::boot_now) reads them.
//!
//! # What is called when
//!
//! **Process start.** [`Grants::new`] after the store is open, when the previous process is certainly gone. A restarted
//! process has forgotten its promises, so it does not vote, grant or acknowledge writes for the longest
//! [`Lengths::refusal`] that it or its predecessors ran.
//!
//! **A follower acknowledges** an append or a snapshot: [`Promises::record`] with the timers that it states, *then* Raft
//! gets the answer. A [`Quorum`] is made in the same order: its time from Raft, *then* [`Promises::refusal`].
//!
//! **A node asks**, the leader's own included (a function call):
//! 1. `let sent_at = boot_now()`, *then* read how far it has applied, caches included, *then* send. The time is kept, not sent.
//! 2. [`Holder::renewed`] with that `sent_at` and what was granted.
//! 3. A request reads the local copy only if [`Holder::valid`] says so *after* it has arrived.
//!
//! **The leader answers** ([`Leases::renew`] does it in this order):
//! 1. [`Grants::record`]: from now on writes wait for this node. While its last lease [is young](Grants::is_young) it gets no other,
//!    and that is all: what it has applied is known.
//! 2. Raft's read index: `get_read_linearizer(ReadPolicy::LeaseRead)`, asked after 1. One call serves all that were recorded before it.
//! 3. [`Grants::answer`] with that index, or with `None` if there was no answer, for whatever reason.
//!
//! **A write** is acknowledged when it is applied here and [`Grants::settled`] ([`Leases::settle`] waits for it), even
//! if this node has lost leadership since.
//!
//! **Leadership.** [`Grants::lead`] once the node leads and has applied an entry of its own leadership: only then does its
//! `meta` know all open sessions. [`Grants::step_down`] when it leads no more; that may come late. [`Grants::opened`] and
//! [`Grants::closed`] follow what is applied, [`Grants::silent`] is asked every second at least.
//!
//! **Votes.** Every `Vote` and `PreVote` of another node is dropped, as if lost, while [`Grants::may_vote`] says no. It is asked
//! before the call is given to openraft, and again before a granted vote is sent back: a lease may have been recorded between.
//!
//! **Leadership transfer.** [`Leases::end_all`], and only then `trigger().transfer_leader()`. The guard from `end_all`
//! is held until the transfer succeeds or fails. Once a transfer is triggered, whatever its outcome, voters stop
//! refusing candidates for the rest of the term. openraft also stops giving read indexes, so no lease is granted.
//!
//! # What Raft has to do for this
//!
//! Read in openraft 0.10.0-alpha.37; to be read again with each new version.
//! - A voter that hears a leader refuses votes and pre-votes to others for `election_timeout_max`, from when it *received* the
//!   heartbeat (`engine/engine_config.rs`, `engine_impl.rs`). That is [`Lengths::refusal`].
//! - `last_quorum_acked` is when the heartbeat was *sent* that a quorum has answered (`proposer/leader.rs`). It is right only
//!   while a follower gets one append at a time, as in `meta` (`raft/network/pipeline.rs`): answers are matched by log id, so with
//!   several under way one counts for a later append that the follower has not seen.
//! - `removed_leader_step_down = Never`, as it transfers leadership by itself; `enable_leader_restore = false`;
//!   `trigger().elect(false)` only for a sole voter, because a node that is told to elect itself forgets what it promised.
//!   `trigger().elect(true)` does nothing while a promise is active (`pre_elect`), and a heartbeat cancels the pre-vote.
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
    /// When it was *sent*; now, if this node is the only voter.
    pub sent_at: Duration,
    /// How long, at least, every follower in the quorum rejects candidates: [`Promises::refusal`].
    pub refusal: Duration,
}

/// How long leases are. Clocks may run at different rates, but none more than a tenth faster than another.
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
