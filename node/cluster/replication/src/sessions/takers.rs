//! Chooses the sessions to which a shard's leader assigns work.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{NodeId, SessionId};
use raft_store::StoreError;

use crate::{health::MemberFault, raft::Groups};

/// A session that has not confirmed an assignment is the last choice for this long.
const HOLD_DOWN: Duration = Duration::from_secs(10);

pub(super) type TakesWork = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

/// How suitable a session is as an owner. The fields are compared in order, so the most important is first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct OwnerRank {
    is_linked: bool,
    takes_work: bool,
    /// Whether the session confirms its assignments and its node loses no packets.
    is_reliable: bool,
}

const HEALTHY: OwnerRank = OwnerRank { is_linked: true, takes_work: true, is_reliable: true };

pub(super) struct WorkTakers {
    groups: Groups,
    takes_work: TakesWork,
    /// When each session last failed to confirm an assignment.
    unconfirmed: Mutex<BTreeMap<SessionId, Instant>>,
}

impl WorkTakers {
    pub fn new(groups: Groups, takes_work: TakesWork) -> Self {
        Self { groups, takes_work, unconfirmed: Mutex::default() }
    }

    /// Returns the sessions that share the best rank. They need not be healthy, because a busy owner is better
    /// than none.
    pub fn best(&self) -> Result<Vec<SessionId>, StoreError> {
        let ranked = self.ranked()?;
        let best: Option<OwnerRank> = ranked.iter().map(|(rank, _)| *rank).max();
        Ok(ranked.into_iter().filter(|(rank, _)| Some(*rank) == best).map(|(_, session)| session).collect())
    }

    /// Whether work that is taken from an unreliable owner would get a better one.
    pub fn has_healthy(&self) -> Result<bool, StoreError> {
        Ok(self.ranked()?.iter().any(|(rank, _)| *rank == HEALTHY))
    }

    /// Records that `session` has not confirmed an assignment. Returns whether that has happened recently before.
    pub fn record_unconfirmed(&self, session: SessionId) -> bool {
        let mut unconfirmed = self.unconfirmed.lock();
        unconfirmed.retain(|_, failed| failed.elapsed() < HOLD_DOWN);
        unconfirmed.insert(session, Instant::now()).is_some()
    }

    fn ranked(&self) -> Result<Vec<(OwnerRank, SessionId)>, StoreError> {
        let (sessions, health) = (self.groups.store().meta().sessions()?, self.groups.health());
        let confirms = |session| self.unconfirmed.lock().get(&session).is_none_or(|at| at.elapsed() >= HOLD_DOWN);
        let rank = |session: SessionId| OwnerRank {
            is_linked: health.is_linked(session.node),
            takes_work: (self.takes_work)(session.node),
            is_reliable: confirms(session) && !health.faults.contains(&(session.node, MemberFault::LosesPackets)),
        };
        let open = sessions.iter().filter(|newest| newest.open).map(|newest| newest.session);
        Ok(open.filter(|session| !health.is_cut_off(session.node)).map(|session| (rank(session), session)).collect())
    }
}
