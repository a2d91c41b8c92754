//! The leader's side of read leases: active leases, the writes that they delay, and session liveness.

use std::{collections::BTreeMap, time::Duration};

use protocol::{
    NodeId, SessionId,
    peer::lease::{Leader, ReadLease, Renew, Renewed},
};

use super::{Lengths, Quorum, YOUNG};

/// The lease state of a process. Most of it exists only while the node leads `meta`.
#[derive(Debug)]
pub struct Grants {
    lengths: Lengths,
    /// Until this time, untracked leases of the previous process or an earlier term may be active. No vote is given, no
    /// lease granted and no write acknowledged.
    quiet_until: Duration,
    /// The number of pending leadership transfers, during which no lease is granted. The count is kept across terms,
    /// because openraft transfers whichever leadership it holds when it is triggered.
    pending_transfers: u32,
    leading: Option<Leading>,
}

#[derive(Debug)]
struct Leading {
    leader: Leader,
    /// The highest index that a node has applied or has been told to apply.
    highest_index: u64,
    /// When [`Grants::silent`] was last called.
    last_silence_check: Duration,
    sessions: BTreeMap<SessionId, Session>,
}

#[derive(Debug)]
struct Session {
    /// Whether the session is open in `meta`. A closed session is tracked until its lease has ended, because its
    /// process may still be running.
    open: bool,
    last_heard: Duration,
    /// Whether `last_heard` is only the start of this leadership, so that [`Grants::heard_before`] may correct it.
    is_heard_assumed: bool,
    applied: u64,
    /// When the node last applied or received something, or had nothing left to apply.
    last_progress: Duration,
    /// The index that the node must apply to get its next lease, and when that goal was set.
    apply_goal: (u64, Duration),
    /// Local time by which the last recorded lease has expired, allowing for clock drift.
    lease_expiry: Duration,
    /// Number of leases recorded.
    leases_recorded: u64,
    /// When the last granted lease was recorded.
    last_granted: Duration,
}

/// A lease that already delays writes but is not granted yet. If it is dropped, writes wait for it to expire.
#[derive(Debug)]
#[must_use = "writes wait for it until it is answered"]
pub struct Recorded {
    session: SessionId,
    leader: Leader,
    length: Duration,
    recorded_at: Duration,
    /// The lease's sequence number within the session.
    sequence: u64,
    /// The expiry to restore if the lease is not granted.
    previous_expiry: Duration,
}

impl Grants {
    /// Creates the state of a process that does not lead yet. `silence` is how long the leases that rely on an earlier
    /// process of this node may still be active.
    pub fn new(lengths: Lengths, silence: Duration, now: Duration) -> Self {
        let quiet_until = if silence.is_zero() { Duration::ZERO } else { now + silence };
        Self { lengths, quiet_until, pending_transfers: 0, leading: None }
    }

    /// Starts granting once this node has applied an entry of its own term. `open` lists the sessions that are open
    /// at index `applied`. Their liveness timers restart.
    pub fn lead(&mut self, leader: Leader, applied: u64, open: impl IntoIterator<Item = SessionId>, now: Duration) {
        self.step_down();
        let sessions = open
            .into_iter()
            .map(|session| (session, Session { is_heard_assumed: true, ..Session::new(applied, now) }))
            .collect();
        self.leading = Some(Leading { leader, highest_index: applied, last_silence_check: now, sessions });
    }

    /// Backdates the liveness timer of `node` to `last`, unless it has sent a heartbeat to this leader.
    pub fn heard_before(&mut self, node: NodeId, last: Duration) {
        let sessions = self.leading.iter_mut().flat_map(|leading| &mut leading.sessions);
        sessions
            .filter(|(id, session)| id.node == node && session.is_heard_assumed)
            .for_each(|(_, session)| session.last_heard = session.last_heard.min(last));
    }

    /// Stops granting, because this node no longer leads.
    ///
    /// The leases that it granted stay active. No other node is elected before they end, but this node may be, so it
    /// remembers when the last one expires.
    pub fn step_down(&mut self) {
        self.quiet_until = self.all_ended();
        self.leading = None;
    }

    /// The leadership set by [`Grants::lead`], if any.
    pub fn leads(&self) -> Option<Leader> {
        self.leading.as_ref().map(|leading| leading.leader)
    }

    /// Starts tracking a session that was opened in `meta`.
    pub fn opened(&mut self, session: SessionId, now: Duration) {
        if let Some(leading) = &mut self.leading {
            let highest_index = leading.highest_index;
            leading.sessions.entry(session).or_insert_with(|| Session::new(highest_index, now));
        }
    }

    /// Records that `session` was closed or has expired in `meta`. Its lease stays active until it expires.
    pub fn closed(&mut self, session: SessionId) {
        if let Some(session) = self.leading.as_mut().and_then(|leading| leading.sessions.get_mut(&session)) {
            session.open = false;
        }
    }

    /// Whether the lease of `session` is too recent to need renewal. Its request then only reports its applied index.
    pub fn is_young(&self, session: SessionId, now: Duration) -> bool {
        let session = self.leading.as_ref().and_then(|leading| leading.sessions.get(&session));
        session.is_some_and(|session| now < session.last_granted + YOUNG)
    }

    /// Handles a renewal request. If the node is eligible, records the lease; call [`Grants::answer`] next.
    ///
    /// # Errors
    /// Returns the answer for the node if there is nothing to grant.
    pub fn record(&mut self, renew: &Renew, quorum: Option<Quorum>, now: Duration) -> Result<Recorded, Renewed> {
        let quiet = now < self.quiet_until;
        let Some(leading) = &mut self.leading else { return Err(Renewed::NotLeading) };
        let Some(session) = leading.sessions.get_mut(&renew.session) else { return Err(Renewed::Ended) };
        if renew.applied > session.applied || renew.applied >= leading.highest_index {
            session.last_progress = now;
        }
        // The applied index of a closed session also unblocks writes.
        session.applied = session.applied.max(renew.applied);
        leading.highest_index = leading.highest_index.max(renew.applied);
        if !session.open {
            return Err(Renewed::Ended);
        }
        session.restart_timer(now);

        let keeps_up = session.keeps_up(leading.highest_index, self.lengths.apply_timeout(), now);
        let length = quorum.map_or(Duration::ZERO, |Quorum { sent_at, refusal }| {
            let lengths = Lengths { refusal: refusal.min(self.lengths.refusal) };
            lengths.lease().saturating_sub(now.saturating_sub(sent_at))
        });
        if quiet || self.pending_transfers > 0 || !keeps_up || length.is_zero() {
            return Err(Renewed::Heard);
        }
        // The node counts the lease from when it sent the request, which was before `now`, but its clock may be slower.
        let previous_expiry = session.lease_expiry;
        session.lease_expiry = previous_expiry.max(now + Lengths::on_any_clock(length));
        session.leases_recorded += 1;
        let sequence = session.leases_recorded;
        Ok(Recorded {
            session: renew.session,
            leader: leading.leader,
            length,
            recorded_at: now,
            sequence,
            previous_expiry,
        })
    }

    /// Grants or withdraws a recorded lease, and returns the answer for the node.
    ///
    /// `must_apply` is Raft's read index, which the caller must request after the lease was recorded. If it is `None`,
    /// nothing is granted, and writes stop waiting for this lease.
    pub fn answer(&mut self, recorded: Recorded, must_apply: Option<u64>) -> Renewed {
        let leading = self.leading.as_mut().filter(|leading| leading.leader == recorded.leader);
        let Some(leading) = leading else { return Renewed::NotLeading };
        // A closed session is forgotten once all its leases have ended, including the one that is being answered.
        let Some(session) = leading.sessions.get_mut(&recorded.session) else { return Renewed::Ended };
        let Some(must_apply) = must_apply else {
            // The previous expiry is restored only if no lease was recorded since. A later lease may still be granted,
            // so writes must keep waiting for it.
            if session.leases_recorded == recorded.sequence {
                session.lease_expiry = recorded.previous_expiry;
            }
            return Renewed::Heard;
        };
        session.apply_goal = (must_apply, recorded.recorded_at);
        session.last_granted = recorded.recorded_at;
        leading.highest_index = leading.highest_index.max(must_apply);
        Renewed::Granted(ReadLease {
            leader: recorded.leader,
            length_us: u64::try_from(recorded.length.as_micros()).unwrap_or(u64::MAX),
            must_apply,
        })
    }

    /// Checks whether a write that this node has applied at `index` may be acknowledged.
    ///
    /// # Errors
    /// Fails while a node that has not applied the write may hold a lease. The error is the time at which the last
    /// such lease expires, and the caller should check again by then.
    pub fn settled(&self, index: u64, now: Duration) -> Result<(), Duration> {
        let behind = self.sessions().filter(|session| session.applied < index);
        let until = behind.map(|session| session.lease_expiry).fold(self.quiet_until, Duration::max);
        if until <= now { Ok(()) } else { Err(until) }
    }

    /// The highest index for which [`Grants::settled`] succeeds.
    pub fn settled_index(&self, now: Duration) -> u64 {
        if now < self.quiet_until {
            return 0;
        }
        let leased = self.sessions().filter(|session| session.lease_expiry > now);
        leased.map(|session| session.applied).min().unwrap_or(u64::MAX)
    }

    /// Whether this node may vote for another. It may not while a lease that it granted, or may have forgotten, is
    /// active.
    pub fn may_vote(&self, now: Duration) -> bool {
        self.all_ended() <= now
    }

    /// Suspends grants and returns the expiry time of the last lease. Session heartbeats are still recorded.
    pub fn stop_granting(&mut self) -> Duration {
        self.pending_transfers += 1;
        self.all_ended()
    }

    /// Undoes one call of [`Grants::stop_granting`].
    ///
    /// Call it once openraft has begun the leadership transfer, or if the transfer will not be triggered. Resuming is
    /// safe after a transfer has begun, because openraft gives no read index for the rest of that leadership, and no
    /// lease is granted without one.
    pub fn resume(&mut self) {
        self.pending_transfers = self.pending_transfers.saturating_sub(1);
    }

    /// Open sessions without a heartbeat for `limit`, reported until they are closed. Call at least three times per
    /// `limit`: a long gap is treated as a stall of this process, which may have missed heartbeats.
    pub fn silent(&mut self, limit: Duration, now: Duration) -> Vec<SessionId> {
        let Some(leading) = &mut self.leading else { return Vec::new() };
        leading.sessions.retain(|_, session| session.open || session.lease_expiry > now);
        let stood_still = now.saturating_sub(leading.last_silence_check) > limit / 2;
        leading.last_silence_check = now;
        if stood_still {
            for session in leading.sessions.values_mut() {
                session.restart_timer(now);
                session.last_progress = now;
            }
        }
        let silent = |session: &Session| session.open && now.saturating_sub(session.last_heard) >= limit;
        leading.sessions.iter().filter(|(_, session)| silent(session)).map(|(id, _)| *id).collect()
    }

    /// Open sessions whose heartbeats have shown no progress for `limit`. Call after [`Grants::silent`].
    pub fn stalled(&self, limit: Duration) -> Vec<SessionId> {
        let sessions = self.leading.iter().flat_map(|leading| &leading.sessions);
        let stalled =
            sessions.filter(|(_, session)| session.open && session.last_heard >= session.last_progress + limit);
        stalled.map(|(id, _)| *id).collect()
    }

    /// Records that `node` is receiving entries or a snapshot. That counts as progress, because the node can apply them
    /// only when they are complete.
    pub fn catches_up(&mut self, node: NodeId, now: Duration) {
        let sessions = self.leading.iter_mut().flat_map(|leading| &mut leading.sessions);
        sessions.filter(|(id, _)| id.node == node).for_each(|(_, session)| session.last_progress = now);
    }

    /// The open sessions that this leader knows.
    pub fn open_sessions(&self) -> impl Iterator<Item = SessionId> {
        let sessions = self.leading.iter().flat_map(|leading| &leading.sessions);
        sessions.filter(|(_, session)| session.open).map(|(id, _)| *id)
    }

    /// The time by which every lease that this process granted, or may have forgotten, has ended.
    fn all_ended(&self) -> Duration {
        self.sessions().map(|session| session.lease_expiry).fold(self.quiet_until, Duration::max)
    }

    fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.leading.iter().flat_map(|leading| leading.sessions.values())
    }
}

impl Session {
    fn new(highest_index: u64, now: Duration) -> Self {
        Self {
            open: true,
            last_heard: now,
            is_heard_assumed: false,
            applied: 0,
            last_progress: now,
            apply_goal: (highest_index, now),
            lease_expiry: Duration::ZERO,
            leases_recorded: 0,
            last_granted: Duration::ZERO,
        }
    }

    fn restart_timer(&mut self, now: Duration) {
        (self.last_heard, self.is_heard_assumed) = (now, false);
    }

    /// Whether the node applies entries fast enough for writes to wait for it: it must reach the index of its last
    /// lease in time. A node without a lease gets a new goal each time it reaches the old one.
    fn keeps_up(&mut self, highest_index: u64, apply_timeout: Duration, now: Duration) -> bool {
        let (index, since) = self.apply_goal;
        if self.applied < index {
            return false;
        }
        self.apply_goal = (highest_index, now);
        self.applied >= highest_index || now.saturating_sub(since) <= apply_timeout
    }
}

/// Injected faults that the simulation must detect.
#[cfg(test)]
impl Grants {
    fn session_mut(&mut self, session: SessionId) -> Option<&mut Session> {
        self.leading.as_mut()?.sessions.get_mut(&session)
    }

    pub(super) fn forget_all(&mut self) {
        (self.quiet_until, self.leading) = (Duration::ZERO, None);
    }

    pub(super) fn forget_lease(&mut self, session: SessionId) {
        self.session_mut(session).into_iter().for_each(|session| session.lease_expiry = Duration::ZERO);
    }

    pub(super) fn think_it_keeps_up(&mut self, session: SessionId, now: Duration) {
        self.session_mut(session).into_iter().for_each(|session| session.apply_goal = (0, now));
    }

    pub(super) fn trust_its_clock(&mut self, session: SessionId, now: Duration) {
        let left = |session: &Session| session.lease_expiry.saturating_sub(now) * 10 / 11;
        self.session_mut(session).into_iter().for_each(|session| session.lease_expiry = now + left(session));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LENGTHS: Lengths = Lengths { refusal: ms(200) };
    const LEADER: Leader = Leader { term: 1, node: NodeId(1) };

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn session(node: u64) -> SessionId {
        SessionId { node: NodeId(node), incarnation: 1 }
    }

    fn quorum(sent_at: u64, refusal: u64) -> Option<Quorum> {
        Some(Quorum { sent_at: ms(sent_at), refusal: ms(refusal) })
    }

    /// Leads since 1,000 ms with two sessions and 10 applied.
    fn leader() -> Grants {
        let mut grants = Grants::new(LENGTHS, ms(0), ms(0));
        grants.lead(LEADER, 10, [session(1), session(2)], ms(1000));
        grants
    }

    fn record(grants: &mut Grants, node: u64, applied: u64, now: u64) -> Result<Recorded, Renewed> {
        grants.record(&Renew { session: session(node), applied }, quorum(now, 200), ms(now))
    }

    fn grant(grants: &mut Grants, node: u64, applied: u64, must_apply: u64, now: u64) -> Renewed {
        match record(grants, node, applied, now) {
            Ok(recorded) => grants.answer(recorded, Some(must_apply)),
            Err(answer) => answer,
        }
    }

    #[test]
    fn who_led_before_has_been_silent_since_it_last_spoke() {
        let mut grants = leader();
        grants.heard_before(NodeId(2), ms(0));
        assert_eq!(grants.silent(ms(3000), ms(2000)), []);
        assert_eq!(grants.silent(ms(3000), ms(3000)), [session(2)]);
        assert_eq!(grants.silent(ms(3000), ms(4000)), [session(1), session(2)]);
    }

    #[test]
    fn a_session_that_this_leader_has_heard_or_opened_is_not_backdated() {
        let mut grants = leader();
        grant(&mut grants, 2, 10, 10, 1100);
        grants.opened(session(3), ms(1100));
        [2, 3].into_iter().for_each(|node| grants.heard_before(NodeId(node), ms(0)));
        assert_eq!([2000, 3000].map(|now| grants.silent(ms(3000), ms(now))), [[], []]);
    }

    #[test]
    fn a_session_stalls_unless_its_node_applies_receives_or_has_nothing_to_apply() {
        let mut grants = leader();
        [3, 4].into_iter().for_each(|node| grants.opened(session(node), ms(1000)));
        for second in 1..=6 {
            assert_eq!(grants.stalled(ms(5000)), []);
            grants.catches_up(NodeId(4), ms(1000 * second));
            for (node, applied) in [(1, 10), (2, 9), (3, second), (4, 0)] {
                grant(&mut grants, node, applied, 10, 1000 * second);
            }
        }
        assert_eq!(grants.stalled(ms(5000)), [session(2)]);
    }

    #[test]
    fn a_lease_is_as_long_as_the_quorum_is_young() {
        let mut grants = leader();
        let renew = Renew { session: session(1), applied: 10 };
        let mut length = |quorum| {
            let recorded = grants.record(&renew, quorum, ms(2000)).ok()?;
            match grants.answer(recorded, Some(10)) {
                Renewed::Granted(lease) => Some(lease.length_us),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(length(quorum(2000, 200)), Some(180_000));
        assert_eq!(length(quorum(1960, 200)), Some(140_000));
        assert_eq!(length(quorum(1820, 200)), None);
        assert_eq!(length(quorum(100, 200)), None);
        assert_eq!(length(quorum(1960, 100)), Some(50_000), "a follower has shorter timers");
        assert_eq!(length(quorum(1960, 900)), Some(140_000));
        assert_eq!(length(None), None);
    }

    #[test]
    fn writes_wait_for_a_lease_from_when_it_is_recorded_until_it_has_ended_on_a_slow_clock() {
        let mut grants = leader();
        assert_eq!(grants.settled(11, ms(1000)), Ok(()));
        let recorded = record(&mut grants, 1, 10, 1000).unwrap();
        assert_eq!(grants.settled(10, ms(1000)), Ok(()));
        assert_eq!(grants.settled(11, ms(1000)), Err(ms(1198)));
        assert_eq!(grants.settled_index(ms(1000)), 10);
        assert!(matches!(grants.answer(recorded, Some(10)), Renewed::Granted(_)));
        assert_eq!(grants.settled(11, ms(1197)), Err(ms(1198)));
        assert_eq!(grants.settled(11, ms(1198)), Ok(()));
        assert_eq!(grants.settled_index(ms(1198)), u64::MAX);
        // Or until the node says that it has applied it.
        assert!(matches!(grant(&mut grants, 1, 10, 11, 1300), Renewed::Granted(_)));
        assert!(grants.settled(11, ms(1310)).is_err());
        assert!(record(&mut grants, 1, 11, 1320).is_ok());
        assert_eq!(grants.settled(11, ms(1320)), Ok(()));
    }

    #[test]
    fn a_lease_that_is_not_renewed_runs_to_its_end() {
        let mut grants = leader();
        grant(&mut grants, 1, 10, 10, 1000);
        let recorded = record(&mut grants, 1, 10, 1100).unwrap();
        assert_eq!(grants.settled(11, ms(1100)), Err(ms(1298)));
        assert_eq!(grants.answer(recorded, None), Renewed::Heard);
        assert_eq!(grants.settled(11, ms(1100)), Err(ms(1198)));

        // The older of two requests fails late: what was granted to the newer one stays.
        let old = record(&mut grants, 1, 10, 1110).unwrap();
        let new = record(&mut grants, 1, 10, 1120).unwrap();
        assert!(matches!(grants.answer(new, Some(10)), Renewed::Granted(_)));
        grants.answer(old, None);
        assert_eq!(grants.settled(11, ms(1130)), Err(ms(1318)));
    }

    #[test]
    fn a_slow_node_loses_its_lease_until_it_keeps_up_again() {
        let mut grants = leader();
        // Another node applies five entries every 10 ms; this one gets 12 applied after its first lease, and stays there.
        assert!(matches!(grant(&mut grants, 1, 10, 12, 1000), Renewed::Granted(_)));
        assert_eq!(grant(&mut grants, 1, 11, 15, 1010), Renewed::Heard);
        grant(&mut grants, 2, 20, 20, 1020);
        assert!(matches!(grant(&mut grants, 1, 12, 20, 1030), Renewed::Granted(_)));
        // It takes 200 ms for what it was told to: it would hold writes back for as long.
        grant(&mut grants, 2, 100, 100, 1220);
        assert_eq!(grant(&mut grants, 1, 20, 100, 1230), Renewed::Heard);
        assert_eq!(grant(&mut grants, 1, 99, 100, 1240), Renewed::Heard);
        grant(&mut grants, 2, 105, 105, 1250);
        assert!(matches!(grant(&mut grants, 1, 100, 105, 1260), Renewed::Granted(_)));
        // Who has applied everything is not slow, however long it took.
        assert!(matches!(grant(&mut grants, 1, 105, 105, 5000), Renewed::Granted(_)));
    }

    #[test]
    fn a_restarted_process_is_quiet_unless_it_is_alone() {
        let mut grants = Grants::new(LENGTHS, ms(200), ms(1000));
        grants.lead(LEADER, 10, [session(1)], ms(1050));
        assert!(!grants.may_vote(ms(1199)));
        assert_eq!(grant(&mut grants, 1, 10, 10, 1199), Renewed::Heard);
        assert_eq!(grants.settled(10, ms(1199)), Err(ms(1200)));
        assert!(grants.may_vote(ms(1200)));
        assert_eq!(grants.settled(10, ms(1200)), Ok(()));
        assert!(matches!(grant(&mut grants, 1, 10, 10, 1200), Renewed::Granted(_)));

        let mut alone = Grants::new(LENGTHS, ms(0), ms(1000));
        alone.lead(LEADER, 10, [session(1)], ms(1000));
        assert_eq!(alone.settled(10, ms(1000)), Ok(()));
    }

    #[test]
    fn a_lease_is_young_after_it_was_granted() {
        let mut grants = leader();
        assert!(!grants.is_young(session(1), ms(1000)));
        let recorded = record(&mut grants, 1, 10, 1000).unwrap();
        assert_eq!(grants.answer(recorded, None), Renewed::Heard);
        assert!(!grants.is_young(session(1), ms(1000)));
        assert!(matches!(grant(&mut grants, 1, 10, 10, 1000), Renewed::Granted(_)));
        assert!(grants.is_young(session(1), ms(1024)) && !grants.is_young(session(2), ms(1024)));
        assert!(!grants.is_young(session(1), ms(1025)));
    }

    #[test]
    fn leases_outlive_the_leadership_that_granted_them() {
        let mut grants = leader();
        grant(&mut grants, 1, 10, 10, 1000);
        let unanswered = record(&mut grants, 2, 10, 1010).unwrap();
        grants.step_down();
        assert_eq!(grants.answer(unanswered, Some(10)), Renewed::NotLeading);
        assert_eq!(grant(&mut grants, 1, 10, 10, 1020), Renewed::NotLeading);
        assert!(!grants.may_vote(ms(1207)));
        // Elected again.
        grants.lead(Leader { term: 3, ..LEADER }, 11, [session(1)], ms(1150));
        assert_eq!(grants.settled(11, ms(1150)), Err(ms(1208)));
        assert!(grants.may_vote(ms(1208)));
    }

    #[test]
    fn leases_end_before_leadership_is_handed_over() {
        let mut grants = leader();
        grant(&mut grants, 1, 10, 10, 1000);
        assert_eq!(grants.stop_granting(), ms(1198));
        assert_eq!(grant(&mut grants, 1, 10, 10, 1100), Renewed::Heard);
        // Also if it is elected once more meanwhile, and while anybody else still waits for it.
        grants.step_down();
        grants.lead(Leader { term: 3, ..LEADER }, 11, [session(1)], ms(1150));
        grants.stop_granting();
        grants.resume();
        assert_eq!(grant(&mut grants, 1, 11, 11, 1300), Renewed::Heard);
        grants.resume();
        assert!(matches!(grant(&mut grants, 1, 11, 11, 1310), Renewed::Granted(_)));
    }

    #[test]
    fn sessions_that_are_silent_are_named_until_they_are_closed() {
        let mut grants = leader();
        let limit = ms(3000);
        for now in (1500..4000).step_by(500) {
            grant(&mut grants, 1, 10, 10, now);
            assert_eq!(grants.silent(limit, ms(now)), []);
        }
        assert_eq!(grants.silent(limit, ms(4000)), [session(2)]);
        assert_eq!(grants.silent(limit, ms(4100)), [session(2)]);
        grants.closed(session(2));
        assert_eq!(grants.silent(limit, ms(4200)), []);
        assert_eq!(grant(&mut grants, 2, 10, 10, 4200), Renewed::Ended);
        grants.opened(SessionId { incarnation: 2, ..session(2) }, ms(4200));
        assert_eq!(grants.silent(limit, ms(5000)), []);
    }

    #[test]
    fn a_leader_that_stood_still_blames_nobody_for_silence() {
        let mut grants = leader();
        assert_eq!(grants.silent(ms(3000), ms(1500)), []);
        assert_eq!(grants.silent(ms(3000), ms(9000)), []);
        assert_eq!(grants.silent(ms(3000), ms(10_000)), []);
        assert_eq!(grants.silent(ms(3000), ms(11_000)), []);
        assert_eq!(grants.silent(ms(3000), ms(12_000)), [session(1), session(2)]);
    }

    #[test]
    fn the_lease_of_a_closed_session_runs_on() {
        let mut grants = leader();
        grant(&mut grants, 1, 10, 10, 1000);
        grants.closed(session(1));
        assert_eq!(grants.silent(ms(3000), ms(1100)), []);
        assert_eq!(grants.settled(11, ms(1100)), Err(ms(1198)));
        // What its process still applies is believed.
        assert_eq!(grant(&mut grants, 1, 11, 11, 1110), Renewed::Ended);
        assert_eq!(grants.settled(11, ms(1110)), Ok(()));
    }
}
