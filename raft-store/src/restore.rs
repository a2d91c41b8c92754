//! The groups of a backup in the store of a new cluster's first node. What the old cluster knew of its own nodes and processes
//! is left out, and what those had under way is taken back as from any node that is lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
};

use protocol::{
    NodeId, SessionId,
    cluster::{ClusterSettings, NodeTable, ShardMap},
    codec,
    command::{MetaKey, ShardOp},
};

use crate::{
    apply::{self, State, activations, overlay::Overlay, scan_prefix},
    error::StoreError,
    identity::Member,
    key_spaces::{
        FeedRemovals, Fences, HighestSequence, Holders, KeySpace, Replies, Sessions, StoredValue, Values,
        generation_prefix,
    },
    snapshot::{self, SnapshotData, SnapshotReceiver},
    state_machine::StateMachine,
    store::Store,
    types::{GroupId, LeaderId, LogId, Membership, SnapshotMeta, StoredMembership},
    view::{Live, View},
};

/// Takes the chunks of all groups, one group after the other, `meta` first.
pub struct Restoring {
    store: Store,
    /// What the node of `store` will be.
    founder: Member,
    /// When the backup was taken: nothing is known of what ran since.
    taken_ms: u64,
    receiving: Option<SnapshotReceiver>,
    /// Names of the old cluster's nodes, once `meta` is there.
    lost: BTreeMap<NodeId, String>,
}

impl Restoring {
    /// `store`: an empty one.
    pub fn new(store: Store, founder: Member, taken_ms: u64) -> Self {
        Self { store, founder, taken_ms, receiving: None, lost: BTreeMap::new() }
    }

    /// Takes the next chunk of the group with this number. `index`: the last entry that is applied in its state. With the last
    /// chunk the group is the new cluster's, durably. Blocks.
    ///
    /// # Errors
    /// [`StoreError`]; the store is of no use then.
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
        // Term 0 comes before the first election. The index goes on, as revisions are indexes.
        let last = Some(LogId::new(LeaderId { term: 0, node_id: node }, index));
        let members = Membership::new_with_defaults(vec![BTreeSet::from([node])], []);
        let meta = SnapshotMeta { last_log_id: last, last_membership: StoredMembership::new(last, members) };
        let machine = self.store.state_machine(group, Arc::new(()));
        snapshot::install(&machine, &meta, state)?;
        machine.rewrite(|state| match group {
            GroupId::Meta => self.begin_anew(state),
            GroupId::Shard(_) => self.take_back(state),
        })
    }

    /// Another cluster, with other nodes.
    fn begin_anew(&mut self, state: &mut impl State) -> Result<(), StoreError> {
        scan_prefix(state, &[Sessions::NUMBER], &mut |key, value| {
            self.lost.insert(apply::key::<Sessions>(key)?, apply::value::<Sessions>(value)?.node_name);
            Ok(ControlFlow::Continue(()))
        })?;
        for space in [Sessions::NUMBER, Replies::NUMBER, HighestSequence::NUMBER] {
            state.delete_range(vec![space], vec![space + 1]);
        }
        let setting = |name: &str| MetaKey::Setting(name.to_owned());
        // Written by who founds a cluster, unless they are there.
        for name in [NodeTable::SETTING, ShardMap::SETTING] {
            apply::delete::<Values>(state, &setting(name));
        }
        // This one is, since the number of shards stays.
        let key = setting(ClusterSettings::SETTING);
        let missing = || StoreError::Snapshot("cluster settings are missing".to_owned());
        let stored = apply::get::<Values>(state, &key)?.ok_or_else(missing)?;
        let ClusterSettings { shards, .. } = codec::decode(&stored.value)
            .map_err(|error| StoreError::unreadable("the settings of the cluster", &error))?;
        let settings = ClusterSettings { cluster_id: self.founder.cluster_id.clone(), shards };
        apply::put::<Values>(state, &key, &StoredValue { value: codec::encode(&settings), ..stored });
        Ok(())
    }

    /// All who have accepted work are lost: what had started is recorded so, the rest has no owner now.
    fn take_back(&self, state: &mut impl State) -> Result<(), StoreError> {
        let mut holders = BTreeSet::new();
        scan_prefix(state, &[Holders::NUMBER], &mut |key, _| {
            holders.insert(apply::key::<Holders>(key)?.0.node);
            Ok(ControlFlow::Continue(()))
        })?;
        let mut batch = activations::Batch::default();
        for node in holders {
            // One that joined after the backup was begun has no name here.
            let node_name = self.lost.get(&node).cloned().unwrap_or_else(|| node.to_string());
            let session = SessionId { node, incarnation: u64::MAX };
            activations::apply(state, self.taken_ms, &ShardOp::Fence { session, node_name }, &mut batch)?;
        }
        // The nodes of the new cluster have the same numbers.
        state.delete_range(vec![Fences::NUMBER], vec![Fences::NUMBER + 1]);
        // The shard's snapshot is newer than that of `meta`, so it may name indexes that the new cluster has not reached.
        state.delete_range(vec![FeedRemovals::NUMBER], vec![FeedRemovals::NUMBER + 1]);
        Ok(())
    }
}

impl StateMachine {
    /// Changes the state beside the log: while there is none. Durable when this returns.
    fn rewrite(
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
