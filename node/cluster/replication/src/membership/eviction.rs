//! Decides which members are gone, and records that once no group depends on them: a compute node departs, and any other
//! is evicted until it returns.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use protocol::{NodeId, SessionId};
use whisp_base::live::LiveSetting;

use super::{TableError, progress::Progress, shard_placement};
use crate::{
    raft::{Groups, node_table::unreadable},
    roster::{NodeRegistry, Roster},
};

/// How long a silent compute node stays a member at most. Short, because it loses nothing and rejoins by itself.
const COMPUTE_TIMEOUT: Duration = Duration::from_secs(30);

/// Tracked on followers too, so that a leader change does not restart `evict_after`.
pub(super) struct Absences {
    groups: Groups,
    evict_after: LiveSetting<Duration>,
    /// Sessions that ended without a successor, and when this node first saw that.
    ended: BTreeMap<SessionId, Instant>,
    /// When this node first saw each member in the table.
    registered: BTreeMap<NodeId, Instant>,
}

impl Absences {
    pub fn new(groups: Groups, evict_after: LiveSetting<Duration>) -> Self {
        Self { groups, evict_after, ended: BTreeMap::new(), registered: BTreeMap::new() }
    }

    pub fn observe(&mut self) {
        let table = self.groups.node_table().map(|table| table.value).unwrap_or_default();
        self.registered = first_seen(&self.registered, table.members().map(|entry| entry.node));
        let ended = self.groups.ended_sessions().into_iter();
        self.ended = first_seen(&self.ended, ended.filter(|session| self.registered.contains_key(&session.node)));
    }

    /// Whether `node` is evicted, or has been unresponsive or without a session for `evict_after`.
    pub fn is_gone(&self, roster: &Roster, progress: &Progress, node: NodeId) -> bool {
        let ended = self.ended.iter().find(|(session, _)| session.node == node);
        let without_session = ended.map_or(Duration::ZERO, |(_, since)| since.elapsed());
        roster.evicted.contains(&node) || progress.silent_for(node.0).max(without_session) >= *self.evict_after
    }

    /// Runs on the leader of `meta`, which has these `voters`. Returns whether the registry was due for a change.
    pub async fn record(
        &self,
        registry: &NodeRegistry,
        progress: &Progress,
        voters: &BTreeSet<u64>,
    ) -> Result<bool, TableError> {
        let sessions = self.groups.store().meta().sessions().map_err(unreadable)?;
        let has_session = |node: NodeId| sessions.iter().any(|newest| newest.open && newest.session.node == node);
        let mut overdue: Vec<NodeId> = registry.active_members().map(|entry| entry.node).collect();
        overdue.retain(|node| {
            self.is_overdue(&registry.roster, progress, *node) && !has_session(*node) && !voters.contains(&node.0)
        });
        let gone = shard_placement::released(&self.groups, overdue).await;
        let mut next = registry.clone();
        // A node that returns during a rotation is about to be locked out, so it must get no replica.
        if self.groups.token_rotation().map_err(unreadable)?.is_none() {
            next.roster.evicted.retain(|node| !(has_session(*node) && progress.answers(node.0)));
        }
        for node in gone {
            if next.roster.role(node).stores_data() {
                tracing::warn!(%node, "evicting a node that stays down");
                next.roster.evicted.insert(node);
            } else if next.roster.needed_settings(node).is_empty() {
                tracing::info!(%node, "dropping a silent compute node");
                next.depart(node);
            }
        }
        if next == *registry {
            return Ok(false);
        }
        next.normalize();
        // After a conflict, the next round decides again.
        self.groups.write_registry(&next).await?;
        Ok(true)
    }

    /// A leader counts a new member as silent since its election, so the time since the join bounds the absence.
    fn is_overdue(&self, roster: &Roster, progress: &Progress, node: NodeId) -> bool {
        let registered_for = self.registered.get(&node).map_or(Duration::ZERO, Instant::elapsed);
        if roster.role(node).stores_data() {
            return registered_for >= *self.evict_after && self.is_gone(roster, progress, node);
        }
        // One that still runs stays listed, so that status keeps naming its fault.
        let runs = self.groups.gossip().is_some_and(|members| members.is_gossiping(node));
        !runs && progress.silent_for(node.0).min(registered_for) >= COMPUTE_TIMEOUT.min(*self.evict_after)
    }
}

fn first_seen<K: Ord + Copy>(known: &BTreeMap<K, Instant>, keys: impl Iterator<Item = K>) -> BTreeMap<K, Instant> {
    keys.map(|key| (key, known.get(&key).copied().unwrap_or_else(Instant::now))).collect()
}
