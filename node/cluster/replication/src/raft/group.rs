//! Opening one Raft group on this node: alone, as its founder, or as one of several members.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::{
    BasicNode, ServerState,
    errors::{InitializeError, RaftError},
};
use protocol::{
    NodeId, ShardId,
    cluster::{ClusterSettings, NodeEntry, NodeTable, ShardMap},
    codec,
    command::{CommandBody, Condition, MetaCommand, MetaKey, MetaOp, MetaTxn, ShardOp},
    level::FeatureLevel,
    peer::timers::ClusterTimers,
};
use raft_store::{GroupId, Observer, Raft, Store, StoreError, keep_log_short};
use serde::{Serialize, de::DeserializeOwned};
use whisp_base::background::loops;
use whisp_transport::peers::Peers;

use super::{
    Setting, StartError, acknowledgements::Acknowledgements, elections, leader, level::raise_data_version,
    network::Network, notifications::Notifications, quiescence::Quiescence, server::Hosted, timers::NodeTimers,
};
use crate::roster::{LARGEST_MEMORY_SETTING, Roster};

/// Timeout for a group to recover its state at startup.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The resources needed to open a group.
pub(crate) struct Host {
    pub node: NodeId,
    pub store: Store,
    pub peers: Peers,
    /// Advertised address; empty if this node does not listen for peers.
    pub address: Arc<str>,
    pub timers: Arc<NodeTimers>,
    pub hosted: Hosted,
    pub quiescence: Arc<Quiescence>,
    pub acknowledgements: Acknowledgements,
    pub notifications: Arc<Notifications>,
    /// Groups that are not there yet are created, with this node as their only member.
    pub founding: bool,
}

impl Host {
    pub fn runtime(&self) -> tokio::runtime::Handle {
        tokio::runtime::Handle::current()
    }

    /// Runs `group` on this node. If it is alone in it, and has been since it began, it leads when this returns.
    pub async fn open(&self, group: GroupId) -> Result<Raft, StartError> {
        let failed = |reason: String| StartError::Group { group, reason };
        // Ticks are off at first: the only member needs none, as nothing ever times out.
        let timers = self.timers.groups().of(group);
        let config = raft_store::config(group, timers, true).map_err(|error| failed(error.to_string()))?;
        let has_followed = self.store.holds(group)?;
        let observer: Arc<dyn Observer> = Arc::clone(&self.notifications) as _;
        let state_machine = self.store.state_machine(group, observer);
        let quiescence = Arc::clone(&self.quiescence);
        let network = Network {
            peers: self.peers.clone(),
            group,
            timers: Arc::clone(&self.timers),
            quiescence,
            acknowledgements: self.acknowledgements.clone(),
            hosted: Arc::downgrade(&self.hosted),
            overdue: self.store.overdue_entries(group),
        };
        let raft = Raft::new(self.node.0, Arc::new(config), network, self.store.log(group), state_machine)
            .await
            .map_err(|error| failed(error.to_string()))?;
        let mut is_new = false;
        if self.founding {
            match raft.initialize(BTreeMap::from([(self.node.0, BasicNode::new(&*self.address))])).await {
                // It elects its first leader at once.
                Ok(()) => is_new = true,
                // An earlier process initialized the group.
                Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(error) => return Err(failed(error.to_string())),
            }
        }
        self.hosted.write().insert(group, raft.clone());
        self.notifications.replicas.send_replace(());
        let (runtime, store) = (&self.runtime(), self.store.clone());
        loops::LOG_COMPACTION.spawn(runtime, raft.clone(), move |raft| keep_log_short(store.clone(), group, raft));
        // Query the Raft state directly: metrics may lag behind it.
        let (node, left) = (self.node.0, self.store.left(group)?);
        let alone = raft.with_raft_state(move |state| {
            let members = state.membership_state.effective().membership().nodes();
            // A rejoining replica must catch up before it trusts its membership.
            left.is_none() && members.map(|(member, _)| *member).eq([node])
        });
        if alone.await.map_err(|error| failed(error.to_string()))? {
            if !is_new {
                // With ticks disabled, the election must be triggered explicitly.
                raft.trigger().elect(false).await.map_err(|error| failed(error.to_string()))?;
            }
            let wait = raft.wait(Some(START_TIMEOUT)).state(ServerState::Leader, "single-member election").await;
            wait.map_err(|error| failed(error.to_string()))?;
            // Its first entry commits everything before it, so state is what it was when the earlier process ended.
            raft.wait_for_recovery(Some(START_TIMEOUT)).await.map_err(|error| failed(error.to_string()))?;
            if let (true, GroupId::Shard(shard)) = (self.founding, group) {
                self.raise_founded_shard(shard, &raft).await?;
            }
            loops::ELECTIONS.spawn(runtime, raft.clone(), move |raft| elections::campaign_promptly(raft, timers));
        } else {
            // An earlier replica of this group may have promised a leader not to campaign.
            let silence = match has_followed || left.is_some() {
                true => self.timers.silence().max(timers.election_max),
                false => Duration::ZERO,
            };
            loops::ELECTIONS.spawn(runtime, raft.clone(), move |raft| elections::enable(raft, timers, silence, left));
        }
        let shared = Arc::clone(&self.quiescence);
        loops::QUIESCENCE.spawn(runtime, raft.clone(), move |raft| Arc::clone(&shared).run(group, raft, timers));
        Ok(raft)
    }

    /// Raises a shard of a new or restored cluster to the cluster's level.
    async fn raise_founded_shard(&self, shard: ShardId, raft: &Raft) -> Result<(), StartError> {
        let Some(Setting { value: level, .. }) = setting(&self.store, FeatureLevel::SETTING)? else { return Ok(()) };
        if self.store.shard(shard).level()? < level {
            let written = leader::write(raft, CommandBody::Shard(vec![ShardOp::RaiseLevel(level)])).await;
            written
                .map_err(|error| StartError::Group { group: GroupId::Shard(shard), reason: format!("{error:?}") })?;
        }
        Ok(())
    }
}

/// The setting `name` as applied on this node.
pub(crate) fn setting<T: DeserializeOwned>(store: &Store, name: &str) -> Result<Option<Setting<T>>, StoreError> {
    let Some(stored) = store.meta().get(&MetaKey::Setting(name.to_owned()))? else { return Ok(None) };
    let value = codec::decode(&stored.value)
        .map_err(|error| StoreError::Unreadable { what: format!("the setting {name}"), cause: error.to_string() })?;
    Ok(Some(Setting { revision: stored.revision, value }))
}

/// Is `node` to hold `shard`?
pub(crate) fn is_held_by(store: &Store, shard: ShardId, node: NodeId) -> Result<bool, StoreError> {
    let map = setting::<ShardMap>(store, ShardMap::SETTING)?;
    Ok(map.is_some_and(|map| map.value.replicas(shard).contains(&node)))
}

/// Writes the initial settings of a new cluster unless they exist, and returns the stored settings.
pub(crate) async fn found(meta: &Raft, host: &Host, wanted: &ClusterSettings) -> Result<ClusterSettings, StartError> {
    let me = NodeEntry {
        node: host.node,
        name: String::new(),
        address: host.address.to_string(),
        ticket: String::new(),
        removed: false,
    };
    // Only a new cluster lacks the settings. A restored one, or one founded by an older binary, keeps what it has.
    if setting::<ClusterSettings>(&host.store, ClusterSettings::SETTING)?.is_none() {
        raise_data_version(&host.store, FeatureLevel::NEWEST).await?;
        let level = put_setting(FeatureLevel::SETTING, &FeatureLevel::NEWEST);
        let timers = put_setting(ClusterTimers::SETTING, &ClusterTimers::from(host.timers.groups()));
        let largest_memory = put_setting(LARGEST_MEMORY_SETTING, &0_u64);
        write_once(meta, ClusterSettings::SETTING, wanted, vec![level, timers, largest_memory]).await?;
    }
    let settings: ClusterSettings = written(&host.store, ClusterSettings::SETTING)?;
    // A backup has the roster of the old cluster's nodes.
    let forget_roster = MetaOp::Delete(MetaKey::Setting(Roster::SETTING.to_owned()));
    write_once(meta, NodeTable::SETTING, &NodeTable(vec![me]), vec![forget_roster]).await?;
    let map = ShardMap(vec![vec![host.node]; settings.shards.into()]);
    write_once(meta, ShardMap::SETTING, &map, vec![]).await?;
    Ok(settings)
}

/// The op that writes the setting `name`.
pub(crate) fn put_setting(name: &str, value: &impl Serialize) -> MetaOp {
    MetaOp::Put { key: MetaKey::Setting(name.to_owned()), value: codec::encode(value), list: None }
}

/// Writes a setting only if it is absent, in one transaction with `also`.
async fn write_once(meta: &Raft, name: &str, value: &impl Serialize, also: Vec<MetaOp>) -> Result<(), StartError> {
    let txn = MetaTxn {
        conditions: vec![Condition::Absent(MetaKey::Setting(name.to_owned()))],
        ops: std::iter::once(put_setting(name, value)).chain(also).collect(),
    };
    let written = leader::write(meta, CommandBody::Meta { origin: None, command: MetaCommand::Write(txn) }).await;
    written.map(drop).map_err(|error| StartError::Settings(format!("{error:?}")))
}

fn written<T: DeserializeOwned>(store: &Store, name: &str) -> Result<T, StartError> {
    let stored = setting(store, name)?;
    stored
        .map(|stored| stored.value)
        .ok_or_else(|| StartError::Settings(format!("setting {name} is missing after it was written")))
}
