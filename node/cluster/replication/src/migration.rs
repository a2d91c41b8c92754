//! Raises a cluster to the oldest level that is served, before any of its nodes opens a session (decision 0022).
//!
//! The level goes through the log, behind the old entries, so that every replica applies those by the old rules.
//!
//! 1. Each node waits until all members run this release, and removed nodes that are down have left every group.
//! 2. It lets its caller [review](Steps::review) the data.
//! 3. Once all have, it raises its data version, which locks out older binaries.
//! 4. Once all have, the leader of `meta` lets its caller [adapt](Steps::adapt) the data, and commits the level.
//! 5. Each node raises its shards.
//!
//! A node derives its step from the state of the cluster, so it can be killed at any point.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use futures_util::future::join_all;
use openraft::{BasicNode, ChangeMembers, async_runtime::WatchReceiver};
use protocol::{
    NodeId,
    cluster::{NodeEntry, NodeTable},
    command::{Condition, MetaCommand, MetaKey, MetaTxn},
    level::FeatureLevel,
    peer::{Call, PeerCall, leader::MembersOf},
};
use raft_store::{GroupId, Raft, StoreError};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use whisp_base::task::boxed;

use crate::{
    membership::{TableError, shard_placement},
    older_release::{self, GetDataVersion, OlderRelease, Release},
    raft::{Groups, PROPOSE_TIMEOUT, ProposeError, leader::Leader, level::raise_data_version},
};

const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub enum MigrationError {
    #[error(transparent)]
    OlderRelease(#[from] OlderRelease),
    /// The caller's review has refused the data, or the caller cannot read it.
    #[error("cannot migrate the data to feature level {level}: {0}", level = FeatureLevel::OLDEST_SERVED)]
    Refused(String),
    #[error(transparent)]
    Table(#[from] TableError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<ProposeError> for MigrationError {
    fn from(error: ProposeError) -> Self {
        Self::Table(error.into())
    }
}

/// The parts of a migration that know what the data means.
#[async_trait]
pub trait Steps: Sync {
    /// Runs at least once in each process before its node consents. No data has changed before the first run.
    async fn review(&self, level: FeatureLevel) -> Result<(), MigrationError>;

    /// Changes what must not take effect at the new level. Each write must have the condition `unfinished`. Returns false
    /// if it must run again.
    async fn adapt(&self, level: FeatureLevel, unfinished: Condition) -> Result<bool, MigrationError>;

    /// Tells why the migration waits, or nothing if it does not.
    fn waits_for(&self, reasons: Vec<String>);
}

/// Returns once the cluster has the oldest level that is served, however long that takes.
///
/// # Errors
/// [`MigrationError`] for permanent failures only.
#[boxed]
pub async fn run<'a>(groups: &'a Groups, steps: &'a dyn Steps) -> Result<(), MigrationError> {
    let migration = Migration { groups, steps, is_reviewed: Arc::default() };
    let is_reviewed = Arc::clone(&migration.is_reviewed);
    groups
        .peers()
        .serve(&Handle::current(), move |_, _: HasReviewed| std::future::ready(is_reviewed.load(Ordering::SeqCst)));
    groups.answer::<MembersOf>();
    while !groups.has_level(FeatureLevel::OLDEST_SERVED) {
        match migration.round().await {
            Ok(()) => {}
            Err(MigrationError::Table(TableError::Propose(error))) if error.may_pass() => {}
            Err(error) => return Err(error),
        }
        if !groups.has_level(FeatureLevel::OLDEST_SERVED) {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    steps.waits_for(Vec::new());
    raise_own_shards(groups).await;
    Ok(())
}

/// Removes `node`, for which the migration waits. Returns false if it runs.
///
/// # Errors
/// [`TableError`].
#[boxed]
pub async fn remove_silent(groups: &Groups, node: NodeId) -> Result<bool, TableError> {
    let is_silent = matches!(release_of(groups, node).await, Release::Silent);
    if is_silent {
        groups.remove_node(node).await?;
    }
    Ok(is_silent)
}

/// Asks whether a node has reviewed the data since it started.
#[derive(Serialize, Deserialize)]
struct HasReviewed;

impl PeerCall for HasReviewed {
    const CALL: Call = Call::HAS_REVIEWED;
    type Answer = bool;
}

struct Migration<'a> {
    groups: &'a Groups,
    steps: &'a dyn Steps,
    is_reviewed: Arc<AtomicBool>,
}

impl Migration<'_> {
    async fn round(&self) -> Result<(), MigrationError> {
        let (groups, target) = (self.groups, FeatureLevel::OLDEST_SERVED);
        let caught_up = groups.up_to_date(PROPOSE_TIMEOUT).await;
        // A node with this version may only lag behind a cluster that has the level.
        if groups.store().data_version() >= target {
            caught_up.clone()?;
        }
        // The registry first: a level that is committed after this read changes its revision.
        let (table, level) = (groups.node_table()?, groups.feature_level());
        if level >= target {
            return Ok(());
        }
        let releases = join_all(table.value.0.iter().map(|entry| release_of(groups, entry.node))).await;
        let (mut silent, mut unprepared) = (Vec::new(), Vec::new());
        for (entry, release) in table.value.0.iter().zip(releases) {
            match release {
                Release::Older => return Err(OlderRelease(entry.name.clone()).into()),
                Release::This { data_version } => unprepared.extend((data_version < target).then_some(entry.node)),
                Release::Silent => silent.push(entry),
            }
        }
        let reasons = self.obstacles(&silent, caught_up.is_ok()).await?;
        let must_wait = !reasons.is_empty();
        self.steps.waits_for(reasons);
        if must_wait {
            return Ok(());
        }
        caught_up?;
        // Behind this entry, every old one that will ever commit is applied here.
        groups.propose_meta(MetaCommand::Write(MetaTxn { conditions: Vec::new(), ops: Vec::new() })).await?;
        groups.up_to_date(PROPOSE_TIMEOUT).await?;
        if groups.has_level(target) {
            return Ok(());
        }

        if !self.is_reviewed.load(Ordering::SeqCst) {
            self.steps.review(level).await?;
            self.is_reviewed.store(true, Ordering::SeqCst);
        }
        let others = unprepared.iter().filter(|node| **node != groups.node());
        let answers = join_all(others.map(|node| groups.peers().call(*node, &HasReviewed, PROPOSE_TIMEOUT))).await;
        if answers.iter().any(|answer| *answer != Ok(true)) {
            return Ok(());
        }
        raise_data_version(groups.store(), target).await?;
        let unfinished = Condition::At(MetaKey::Setting(NodeTable::SETTING.to_owned()), table.revision);
        if unprepared.is_empty()
            && leads(groups, GroupId::Meta).is_some()
            && self.steps.adapt(level, unfinished).await?
        {
            groups.commit_level(&table, target).await?;
        }
        Ok(())
    }

    /// Describes those of the `silent` nodes that could return with an older binary and receive entries.
    async fn obstacles(&self, silent: &[&NodeEntry], has_quorum: bool) -> Result<Vec<String>, MigrationError> {
        let groups = self.groups;
        let (removed, members): (Vec<&NodeEntry>, Vec<&NodeEntry>) = silent.iter().partition(|entry| entry.removed);
        let mut reasons: Vec<String> = members.iter().map(|it| format!("node {} does not answer", it.name)).collect();
        if removed.is_empty() || !has_quorum {
            return Ok(reasons);
        }
        let nodes: BTreeSet<u64> = removed.iter().map(|entry| entry.node.0).collect();
        if leads(groups, GroupId::Meta).is_some()
            && let Err(error) = shard_placement::place(groups, &groups.registry()?, |_| false).await
        {
            tracing::warn!(error, "failed to place the shards without the removed nodes");
        }
        let led = groups.hosted_groups().into_iter().filter_map(|(group, _)| Some((group, leads(groups, group)?)));
        join_all(led.map(|(group, raft)| eject(group, raft, &nodes))).await;
        let outside_meta = nodes.into_iter().map(NodeId).filter(|node| !groups.is_member(*node)).collect();
        let released = shard_placement::released(groups, outside_meta).await;
        let holders = removed.iter().filter(|entry| !released.contains(&entry.node));
        reasons.extend(holders.map(|entry| format!("the removed node {} still belongs to a group", entry.name)));
        Ok(reasons)
    }
}

async fn release_of(groups: &Groups, node: NodeId) -> Release {
    if node == groups.node() {
        return Release::This { data_version: groups.store().data_version() };
    }
    older_release::ask(|timeout| groups.peers().call(node, &GetDataVersion, timeout)).await
}

fn leads(groups: &Groups, group: GroupId) -> Option<Raft> {
    match groups.leader(group) {
        Leader::Here(raft) => Some(raft),
        Leader::There(_) | Leader::Unknown => None,
    }
}

/// Takes one step to remove `nodes` from the group that `raft` leads. Their replacements follow once the nodes serve.
async fn eject(group: GroupId, raft: Raft, nodes: &BTreeSet<u64>) {
    let config = raft.metrics().borrow_watched().membership_config.clone();
    let membership = config.membership();
    let present = membership.nodes().map(|(node, _)| *node).filter(|node| nodes.contains(node));
    let (voters, learners): (BTreeSet<u64>, BTreeSet<u64>) =
        present.partition(|node| membership.voter_ids().any(|voter| voter == *node));
    let change: ChangeMembers<u64, BasicNode> = match (voters.is_empty(), learners.is_empty()) {
        (false, _) => ChangeMembers::RemoveVoters(voters),
        (true, false) => ChangeMembers::RemoveNodes(learners),
        (true, true) => return,
    };
    if let Ok(Err(error)) = tokio::time::timeout(PROPOSE_TIMEOUT, raft.change_membership(change, false)).await {
        tracing::warn!(%group, %error, "failed to remove nodes from group; retrying");
    }
}

/// A shard without a quorum does not hold up the start. It is raised by the first write that needs the level.
async fn raise_own_shards(groups: &Groups) {
    let target = FeatureLevel::OLDEST_SERVED;
    let is_below = |shard: &_| {
        groups.hosted(GroupId::Shard(*shard)).is_some()
            && groups.store().shard(*shard).level().is_ok_and(|level| level < target)
    };
    let shards = groups.shards().filter(|_| groups.feature_level() == target).filter(is_below);
    for error in
        join_all(shards.map(|shard| groups.raise_shard_level(shard, target))).await.into_iter().filter_map(Result::err)
    {
        tracing::warn!(%error, "failed to raise the feature level of a shard");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_calls_are_frozen() {
        whisp_testkit::frozen::assert_call::<GetDataVersion>();
        whisp_testkit::frozen::assert_call::<HasReviewed>();
    }
}
