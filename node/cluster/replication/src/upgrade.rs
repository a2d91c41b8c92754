//! Finalizes a rolling upgrade by raising the cluster's feature level (decision 0022).
//!
//! 1. Check that every member supports the level. This changes nothing.
//! 2. Have every member raise its data version, which locks out older binaries.
//! 3. Commit the level to `meta`, provided that the node registry is unchanged since step 1.
//! 4. Raise each shard.
//!
//! Every step is idempotent, so any member can resume an interrupted run from the start.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use protocol::{
    NodeId, ShardId,
    cluster::{NodeEntry, NodeTable},
    command::{Condition, MetaCommand, MetaKey, MetaReply, MetaTxn, ShardOp},
    level::FeatureLevel,
    peer::level::{Capabilities, GetCapabilities, PrepareLevel},
};
use raft_store::{GroupId, StoreError};
use tokio::runtime::Handle;
use whisp_base::task::boxed;
use whisp_transport::peers::PeerError;

use crate::{
    membership::{TableError, shard_placement},
    raft::{Groups, PROPOSE_TIMEOUT, ProposeError, Setting, group::put_setting, level::raise_data_version},
};

/// Timeout of a call to one member. Preparing includes an fsync.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the commit of the level, and of each shard's level, is retried after conflicts and transient errors.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Why the upgrade was not finalized, or not completely.
#[derive(Debug, thiserror::Error)]
pub enum FinalizeError {
    /// One reason per node.
    #[error("cannot finalize: {}", .0.join("; "))]
    NotReady(Vec<String>),
    #[error("finalize is incomplete: failed to prepare node {name}: {cause}; run `whisp cluster finalize` again")]
    Prepare { name: String, cause: String },
    #[error("finalize is incomplete: failed to commit the level: {0}; run `whisp cluster finalize` again")]
    Commit(ProposeError),
    #[error("finalize is incomplete: nodes keep joining or leaving; run `whisp cluster finalize` again")]
    RegistryChanged,
    #[error("finalize is incomplete: failed to raise shard {0}: {1}; run `whisp cluster finalize` again")]
    Shard(ShardId, ProposeError),
    #[error("cannot finalize without a majority of the nodes: {0}")]
    NoLeader(ProposeError),
    #[error(transparent)]
    Table(#[from] TableError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Groups {
    /// Starts serving the calls of a finalizing peer on `runtime`.
    pub fn serve_upgrades(&self, runtime: &Handle) {
        let groups = self.clone();
        self.peers().serve(runtime, move |_, _: GetCapabilities| std::future::ready(groups.own_capabilities()));
        let store = self.store().clone();
        self.peers().serve(runtime, move |_, PrepareLevel { level }| {
            let store = store.clone();
            async move { raise_data_version(&store, level).await.map_err(|error| error.to_string()) }
        });
    }

    /// The formats that `node` supports and uses.
    ///
    /// # Errors
    /// [`PeerError::Unserved`] if it is still starting.
    #[boxed]
    pub async fn capabilities(&self, node: NodeId, timeout: Duration) -> Result<Capabilities, PeerError> {
        if node == self.node() {
            return Ok(self.own_capabilities());
        }
        self.peers().call(node, &GetCapabilities, timeout).await
    }

    fn own_capabilities(&self) -> Capabilities {
        let hosted = self.shards().filter(|shard| self.hosted(GroupId::Shard(*shard)).is_some());
        Capabilities {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            highest: FeatureLevel::NEWEST,
            data_version: self.store().data_version(),
            // Only `whisp status` reads this list, so an unreadable replica is left out.
            shards: hosted.filter_map(|shard| Some((shard, self.store().shard(shard).level().ok()?))).collect(),
        }
    }

    /// Checks that [`Self::finalize`] could run now, and returns the current level. Changes nothing.
    ///
    /// # Errors
    /// [`FinalizeError::NotReady`] names every node that is in the way.
    #[boxed]
    pub async fn check_finalize(&self) -> Result<FeatureLevel, FinalizeError> {
        self.up_to_date(PROPOSE_TIMEOUT).await.map_err(FinalizeError::NoLeader)?;
        let level = self.feature_level();
        if level < FeatureLevel::NEWEST {
            self.check_nodes(&self.node_table()?.value).await?;
        }
        Ok(level)
    }

    /// Raises the cluster and its shards to the newest level of this build. Safe to cancel and to run concurrently.
    ///
    /// # Errors
    /// [`FinalizeError`]. Another call continues where this one stopped.
    #[boxed]
    pub async fn finalize(&self) -> Result<(), FinalizeError> {
        self.up_to_date(PROPOSE_TIMEOUT).await.map_err(FinalizeError::NoLeader)?;
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        loop {
            // Read the registry first: a level committed after this read changes its revision.
            let table = self.node_table()?;
            if self.feature_level() >= FeatureLevel::NEWEST {
                break;
            }
            self.check_nodes(&table.value).await?;
            for prepared in join_all(table.value.members().map(|member| self.prepare(member))).await {
                prepared?;
            }
            let error = match self.commit_level(&table, FeatureLevel::NEWEST).await {
                Ok(true) => break,
                Ok(false) => FinalizeError::RegistryChanged,
                Err(error) if error.may_pass() => FinalizeError::Commit(error),
                Err(error) => return Err(FinalizeError::Commit(error)),
            };
            if Instant::now() >= deadline {
                return Err(error);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        join_all(self.shards().map(|shard| self.raise_shard_level(shard, FeatureLevel::NEWEST)))
            .await
            .into_iter()
            .collect()
    }

    async fn check_nodes(&self, table: &NodeTable) -> Result<(), FinalizeError> {
        let reasons = self.unready_nodes(table, &BTreeSet::new()).await?;
        if reasons.is_empty() { Ok(()) } else { Err(FinalizeError::NotReady(reasons)) }
    }

    /// Describes each member that is silent or older, and each removed node that can still receive log entries.
    pub(crate) async fn unready_nodes(
        &self,
        table: &NodeTable,
        except: &BTreeSet<NodeId>,
    ) -> Result<Vec<String>, StoreError> {
        let answers = table.members().filter(|member| !except.contains(&member.node)).map(|member| async move {
            let name = &member.name;
            match self.capabilities(member.node, MEMBER_TIMEOUT).await {
                Ok(capabilities) if capabilities.highest >= FeatureLevel::NEWEST => None,
                Ok(Capabilities { version, .. }) => Some(format!("node {name} runs whisp {version} (upgrade it)")),
                Err(PeerError::Unserved(_)) => Some(format!("node {name} is still starting")),
                Err(error) => Some(format!("node {name} does not answer (start it or remove it): {error}")),
            }
        });
        let mut reasons: Vec<String> = join_all(answers).await.into_iter().flatten().collect();

        // A removed node stays a learner of `meta` for as long as it has a session.
        let sessions = self.store().meta().sessions()?;
        let has_session = |node| sessions.iter().any(|newest| newest.open && newest.session.node == node);
        let removed = || table.0.iter().filter(|entry| entry.removed);
        let stopped = removed().map(|entry| entry.node).filter(|node| !has_session(*node) && !self.is_member(*node));
        let released = shard_placement::released(self, stopped.collect()).await;
        reasons.extend(removed().filter(|entry| !released.contains(&entry.node)).map(|entry| {
            format!("removed node {} may still hold a replica (wait until its replicas have moved)", entry.name)
        }));
        Ok(reasons)
    }

    async fn prepare(&self, member: &NodeEntry) -> Result<(), FinalizeError> {
        let level = FeatureLevel::NEWEST;
        let prepared = if member.node == self.node() {
            raise_data_version(self.store(), level).await.map_err(|error| error.to_string())
        } else {
            let answer = self.peers().call(member.node, &PrepareLevel { level }, MEMBER_TIMEOUT).await;
            answer.unwrap_or_else(|error| Err(error.to_string()))
        };
        prepared.map_err(|cause| FinalizeError::Prepare { name: member.name.clone(), cause })
    }

    /// Commits `level` unless the registry has changed since `table` was read, and applies the outcome locally.
    pub(crate) async fn commit_level(
        &self,
        table: &Setting<NodeTable>,
        level: FeatureLevel,
    ) -> Result<bool, ProposeError> {
        let txn = MetaTxn {
            conditions: vec![Condition::At(MetaKey::Setting(NodeTable::SETTING.to_owned()), table.revision)],
            // Rewriting the registry makes a concurrent admission conflict and check the level again.
            ops: vec![put_setting(NodeTable::SETTING, &table.value), put_setting(FeatureLevel::SETTING, &level)],
        };
        let committed = matches!(self.propose_meta(MetaCommand::Write(txn)).await?, MetaReply::Written { .. });
        if committed {
            tracing::info!(%level, "raised the cluster's feature level");
        }
        self.up_to_date(PROPOSE_TIMEOUT).await?;
        Ok(committed)
    }

    pub(crate) async fn raise_shard_level(&self, shard: ShardId, level: FeatureLevel) -> Result<(), FinalizeError> {
        let raised = self.insist_shard(shard, ShardOp::RaiseLevel(level));
        let raised = tokio::time::timeout(COMMIT_TIMEOUT, raised).await;
        let raised = raised.unwrap_or_else(|_| Err(ProposeError::NotLeader("the shard has no quorum".to_owned())));
        raised.map(drop).map_err(|error| FinalizeError::Shard(shard, error))
    }
}
