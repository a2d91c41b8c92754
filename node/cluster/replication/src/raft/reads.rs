//! Applies the rules of [`crate::leases`] to this node's replica of `meta`. Reads, writes and votes all consult them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use openraft::{Instant as _, async_runtime::WatchReceiver};
use parking_lot::Mutex;
use protocol::{
    NodeId, SessionId,
    peer::lease::{Leader, Renew, Renewed},
};
use raft_store::{GroupId, LogId, MetaReader, Raft};
use whisp_base::clock::boot_now;

use super::{leader::read_index, timers::NodeTimers};
use crate::leases::{Ended, Holder, Leases, Lengths, Quorum, RENEW_EVERY, RENEW_UNUSED_EVERY, RaftClock};

/// A session expires after this long without a heartbeat.
pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum time that a node gets to send a heartbeat after an election, however long it has been silent.
const ELECTION_GRACE: Duration = Duration::from_secs(1);
/// A leader without a quorum acknowledgement for this long may itself be partitioned.
pub(crate) const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

/// The leases that this node has and grants.
pub(crate) struct Reads {
    node: NodeId,
    pub meta: MetaReader,
    timers: Arc<NodeTimers>,
    pub leases: Leases,
    pub holder: Holder,
    raft_clock: Mutex<RaftClock>,
    /// The leader that last answered this node.
    former: Mutex<Option<Former>>,
    /// The limit for backdating liveness timers in this leadership, which leaves them [`ELECTION_GRACE`].
    earliest_heard: Mutex<Duration>,
    /// What instants are counted from.
    began: Instant,
    /// Set while a task is expiring sessions.
    pub expiring: AtomicBool,
    /// A request has asked for the lease since the last renewal.
    is_used: AtomicBool,
}

/// The last contact with a leader. Times are on the boot clock.
#[derive(Debug, Clone, Copy)]
struct Former {
    node: NodeId,
    answered: Duration,
    /// The last renewal attempt, to any leader.
    asked: Duration,
}

impl Reads {
    /// `alone`: no other node was ever a member.
    pub fn new(node: NodeId, meta: MetaReader, timers: Arc<NodeTimers>, alone: bool) -> Self {
        let silence = if alone { Duration::ZERO } else { timers.silence() };
        let (boot, began) = (boot_now(), Instant::now());
        Self {
            node,
            meta,
            leases: Leases::new(Lengths { refusal: timers.groups().meta.election_max }, silence),
            timers,
            holder: Holder::new(),
            raft_clock: Mutex::new(RaftClock::new(boot, Duration::ZERO)),
            former: Mutex::default(),
            earliest_heard: Mutex::default(),
            began,
            expiring: AtomicBool::new(false),
            is_used: AtomicBool::new(false),
        }
    }

    pub fn timers(&self) -> &NodeTimers {
        &self.timers
    }

    /// May a request that has arrived read `meta` here?
    pub fn valid(&self) -> bool {
        self.holder.valid(boot_now(), self.meta.applied())
    }

    /// Like [`Self::valid`], and keeps the renewals frequent.
    pub fn use_lease(&self) -> bool {
        // Most requests only read the flag, so that cores can share its cache line.
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
        }
        self.valid()
    }

    /// The time until the next renewal. A lease in use is kept as long as possible, so that it outlasts a stall.
    pub fn renewal_interval(&self) -> Duration {
        if self.is_used.swap(false, Ordering::Relaxed) || !self.valid() {
            return RENEW_EVERY;
        }
        self.timers.groups().meta.heartbeat.clamp(RENEW_EVERY, RENEW_UNUSED_EVERY)
    }

    /// May this node help to elect a leader of `meta`?
    pub fn may_vote(&self) -> bool {
        self.leases.with(|grants| grants.may_vote(boot_now()))
    }

    /// Waits until the write at `index` is applied wherever `meta` is read under a lease.
    pub async fn applied_by_all(&self, index: u64) {
        self.leases.settle(index).await;
    }

    /// To be called before another node is named by the membership.
    pub fn grow(&self) {
        self.holder.expect_peers();
    }

    /// Waits until every lease has expired. None is granted while the returned guard lives.
    pub async fn end_all(&self) -> Ended<'_> {
        self.leases.end_all().await
    }

    /// When the last heartbeat of a group was sent that a quorum has answered. `None`: never, or the machine slept since.
    pub fn quorum(&self, group: &Raft) -> Option<Duration> {
        // Read the clocks first, so that a delay makes the acknowledgement look older, never newer.
        let (boot, instant) = (boot_now(), self.began.elapsed());
        if group.voter_ids().eq([self.node.0]) {
            return Some(boot);
        }
        let acked = group.metrics().borrow_watched().last_quorum_acked?.elapsed();
        self.raft_clock.lock().boot_time(instant.saturating_sub(acked), boot, instant)
    }

    pub async fn grant(&self, meta: &Raft, renew: &Renew) -> Renewed {
        let quorum =
            self.quorum(meta).map(|sent_at| Quorum { sent_at, refusal: self.timers.refusal(GroupId::Meta, sent_at) });
        self.leases.renew(renew, quorum, || async { read_index(self, GroupId::Meta, meta).await.ok() }).await
    }

    /// Updates the grants after leadership and session changes.
    pub fn follow(&self, meta: &Raft, sessions_changed: bool) {
        let led = {
            let metrics = meta.metrics();
            let now = metrics.borrow_watched();
            let term = now.current_term;
            // Its `meta` knows all sessions once it has applied an entry of its own.
            let own = |applied: LogId| applied.leader_id.term == term && applied.leader_id.node_id == self.node.0;
            let in_office = now.last_applied.is_some_and(own);
            (now.current_leader == Some(self.node.0)).then_some((Leader { term, node: self.node }, in_office))
        };
        let leads = self.leases.with(|grants| grants.leads());
        match led {
            None if leads.is_some() => self.leases.with(|grants| grants.step_down()),
            None => {}
            Some((leader, true)) if leads != Some(leader) => {
                let applied = self.meta.applied();
                let open = self.sessions().into_iter().filter(|(_, open)| *open).map(|(session, _)| session);
                let now = boot_now();
                let grace = ELECTION_GRACE + self.timers.latency.appends(1);
                *self.earliest_heard.lock() = (now + grace).saturating_sub(SESSION_TIMEOUT);
                self.leases.with(|grants| grants.lead(leader, applied, open.collect::<Vec<_>>(), now));
                // The failure of the previous leader probably caused the election.
                let former = *self.former.lock();
                former.inspect(|former| self.backdate(former.node, former.answered));
            }
            Some(_) if sessions_changed => {
                for (session, open) in self.sessions() {
                    self.leases.with(
                        |grants| {
                            if open { grants.opened(session, boot_now()) } else { grants.closed(session) }
                        },
                    );
                }
            }
            Some(_) => {}
        }
    }

    /// Counts the silence of `node` from `last`, so that an election does not restart its session timeout.
    pub fn backdate(&self, node: NodeId, last: Duration) {
        let last = last.max(*self.earliest_heard.lock());
        self.leases.with(|grants| grants.heard_before(node, last));
    }

    /// Remembers who leads, and whether it has just answered.
    pub fn note_leader(&self, leader: Option<NodeId>, has_answered: bool) {
        let (now, mut former) = (boot_now(), self.former.lock());
        if let Some(node) = leader.filter(|_| has_answered) {
            *former = Some(Former { node, answered: now, asked: now });
        } else if leader.is_some_and(|leader| former.is_some_and(|former| former.node != leader)) {
            // The leader has changed, so the last contact with the previous one says nothing about its liveness.
            *former = None;
        } else if let Some(former) = &mut *former {
            // This process stalled, so the gap is no evidence against the leader.
            if now.saturating_sub(former.asked) > QUORUM_TIMEOUT {
                former.answered = now;
            }
            former.asked = now;
        }
    }

    /// The newest session of each node, and those before them, which are closed.
    fn sessions(&self) -> Vec<(SessionId, bool)> {
        let newest = self.meta.sessions().unwrap_or_else(|error| {
            tracing::error!(%error, "failed to read sessions");
            Vec::new()
        });
        let with_former = newest.into_iter().flat_map(|newest| {
            let former = SessionId { incarnation: newest.session.incarnation - 1, ..newest.session };
            [(former, false), (newest.session, newest.open)]
        });
        with_former.filter(|(session, _)| session.incarnation > 0).collect()
    }
}
