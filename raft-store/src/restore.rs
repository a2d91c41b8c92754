//! Restores the groups of a backup into the store of a new cluster's first node. The old cluster's nodes and sessions
//! are omitted, and their unfinished work is fenced like that of any lost node.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
};

use protocol::{
    NodeId, Revision, SessionId,
    cluster::{ClusterSettings, NodeTable, ShardMap},
    codec,
    command::{MetaKey, ShardOp},
    document::Table,
    peer::token::Rotation,
};

use crate::{
    apply::{self, State, activations, overlay::Overlay, scan_prefix},
    error::StoreError,
    identity::Member,
    key_spaces::{
        DepartedBatches, FeedRemovals, Fences, Forgotten, HighestSequence, Holders, KeySpace, KvOutcomes, Replies,
        Sessions, StoredValue, UsageBatches, Values, generation_prefix,
    },
    snapshot::{self, SnapshotData, SnapshotReceiver},
    state_machine::StateMachine,
    store::Store,
    types::{GroupId, LeaderId, LogId, Membership, SnapshotMeta, StoredMembership},
    view::{Live, View},
};

/// A restore in progress. It receives the chunks of one group at a time, `meta` first.
pub struct Restoring {
    store: Store,
    /// The member that the node of `store` becomes.
    founder: Member,
    /// When the backup was taken. What ran after that is unknown.
    taken_ms: u64,
    receiving: Option<SnapshotReceiver>,
    /// The names of the old cluster's nodes, once `meta` is restored.
    lost: BTreeMap<NodeId, String>,
    /// The index of `meta`, once it is restored.
    meta_index: Revision,
}

impl Restoring {
    /// Begins a restore into `store`, which must be empty.
    pub fn new(store: Store, founder: Member, taken_ms: u64) -> Self {
        Self { store, founder, taken_ms, receiving: None, lost: BTreeMap::new(), meta_index: Revision(0) }
    }

    /// Writes the next chunk of the group with the number `group`. `index` is the last entry applied to its state. The
    /// last chunk installs the group durably. Blocks.
    ///
    /// # Errors
    /// [`StoreError`], after which the store is unusable.
    pub fn write(&mut self, group: u32, index: u64, chunk: &[u8]) -> Result<(), StoreError> {
        let group =
            GroupId::of_number(group).ok_or_else(|| StoreError::Snapshot(format!("unknown group number {group}")))?;
        let mut receiver = self.receiving.take().unwrap_or_else(|| self.store.receive_snapshot(group));
        receiver.write(chunk)?;
        if receiver.is_complete() {
            return self.adopt(group, index, receiver.finish()?);
        }
        self.receiving = Some(receiver);
        Ok(())
    }

    fn adopt(&mut self, group: GroupId, index: u64, state: SnapshotData) -> Result<(), StoreError> {
        let node = self.founder.node.0;
        // Term 0 precedes the first election. The index is preserved, because revisions are log indexes.
        let last = Some(LogId::new(LeaderId { term: 0, node_id: node }, index));
        let members = Membership::new_with_defaults(vec![BTreeSet::from([node])], []);
        let meta = SnapshotMeta { last_log_id: last, last_membership: StoredMembership::new(last, members) };
        let machine = self.store.state_machine(group, Arc::new(()));
        snapshot::install(&machine, &meta, state)?;
        machine.rewrite(|state| match group {
            GroupId::Meta => {
                self.meta_index = Revision(index);
                forget_uploads(state)?;
                self.begin_anew(state)
            }
            GroupId::Shard(_) => {
                let mut batch = activations::Batch::default();
                activations::maps::end_held_after(state, self.taken_ms, self.meta_index, &mut batch)?;
                self.take_back(state)
            }
        })
    }

    /// Removes the old cluster's nodes and sessions from `meta`, and sets the new cluster id.
    fn begin_anew(&mut self, state: &mut impl State) -> Result<(), StoreError> {
        scan_prefix(state, &[Sessions::NUMBER], &mut |key, value| {
            self.lost.insert(apply::key::<Sessions>(key)?, apply::value::<Sessions>(value)?.node_name);
            Ok(ControlFlow::Continue(()))
        })?;
        for space in [Sessions::NUMBER, Replies::NUMBER, HighestSequence::NUMBER, Forgotten::NUMBER] {
            state.delete_range(vec![space], vec![space + 1]);
        }
        let setting = |name: &str| MetaKey::Setting(name.to_owned());
        // The founder of a cluster writes these settings if they are absent.
        for name in [NodeTable::SETTING, ShardMap::SETTING] {
            apply::delete::<Values>(state, &setting(name));
        }
        // The new cluster has a token of its own.
        apply::delete::<Values>(state, &setting(Rotation::SETTING));
        // The cluster settings are kept, because the number of shards does not change.
        let key = setting(ClusterSettings::SETTING);
        let missing = || StoreError::Snapshot("cluster settings are missing".to_owned());
        let stored = apply::get::<Values>(state, &key)?.ok_or_else(missing)?;
        let ClusterSettings { shards, .. } = codec::decode(&stored.value)
            .map_err(|error| StoreError::unreadable("the settings of the cluster", &error))?;
        let settings = ClusterSettings { cluster_id: self.founder.cluster_id.clone(), shards };
        apply::put::<Values>(state, &key, &StoredValue { value: codec::encode(&settings), ..stored });
        Ok(())
    }

    /// Fences every node that holds accepted work. Started work is recorded as lost, and the rest loses its owner.
    fn take_back(&self, state: &mut impl State) -> Result<(), StoreError> {
        let mut holders = BTreeSet::new();
        scan_prefix(state, &[Holders::NUMBER], &mut |key, _| {
            holders.insert(apply::key::<Holders>(key)?.0.node);
            Ok(ControlFlow::Continue(()))
        })?;
        let mut batch = activations::Batch::default();
        for node in holders {
            // A node that joined after the backup began has no known name.
            let node_name = self.lost.get(&node).cloned().unwrap_or_else(|| node.to_string());
            let session = SessionId { node, incarnation: u64::MAX };
            activations::apply(state, self.taken_ms, &ShardOp::Fence { session, node_name }, &mut batch)?;
        }
        // The new cluster reuses the node ids, so their fences and the outcomes of their proposals must not remain.
        for space in
            [Fences::NUMBER, Forgotten::NUMBER, KvOutcomes::NUMBER, UsageBatches::NUMBER, DepartedBatches::NUMBER]
        {
            state.delete_range(vec![space], vec![space + 1]);
        }
        activations::feeds::remove_watches_after(state, self.meta_index)?;
        // The shard's snapshot is newer than that of `meta`, so it may name indexes that the new cluster has not
        // reached.
        state.delete_range(vec![FeedRemovals::NUMBER], vec![FeedRemovals::NUMBER + 1]);
        Ok(())
    }
}

/// A backup lacks the chunks of unused uploads.
fn forget_uploads(state: &mut impl State) -> Result<(), StoreError> {
    let mut keys = Vec::new();
    scan_prefix(state, &Values::key(&MetaKey::Document(Table::UPLOADS, String::new())), &mut |key, _| {
        keys.push(apply::key::<Values>(key)?);
        Ok(ControlFlow::Continue(()))
    })?;
    for key in &keys {
        apply::delete::<Values>(state, key);
    }
    Ok(())
}

impl StateMachine {
    /// Changes the state directly, which is valid only outside a running group. The change is durable on return.
    pub(crate) fn rewrite(
        &self,
        change: impl FnOnce(&mut Overlay<View<Live<'_>>>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let prefix = generation_prefix(self.id, *self.group.generation.read());
        let mut state = Overlay::new(View { reads: self.inner.live(), prefix });
        change(&mut state)?;
        self.write(prefix, state.into_writes())?;
        self.inner.flusher.sync_blocking()
    }
}
