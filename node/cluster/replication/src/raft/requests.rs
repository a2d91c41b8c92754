//! The read and write methods of [`Groups`]. Requests are routed to the group's leader.

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use protocol::{
    ActivationId, Revision, ShardId, codec,
    command::{Condition, MetaCommand, MetaKey, MetaOp, MetaReply, MetaTxn, Origin, ShardOp, ShardReply},
    level::FeatureLevel,
    peer::leader::{Found, ProposeMeta, Query, QueryShard, ReadIndex},
};
use raft_store::{GroupId, StoreError};
use serde::{Serialize, de::DeserializeOwned};
use whisp_base::{
    backoff::Backoff,
    clock,
    task::{self, boxed},
};

use super::{Freshness, Groups, MAX_COMMAND, PROPOSE_TIMEOUT, ProposeError, Setting};
use crate::raft::{
    group,
    leader::{IN_FLIGHT_TIMEOUT, has_applied, is_alone},
    proposer::{LARGE_OP, Outcome, Priority, Proposer},
    query,
};

/// How long an invocation waits for a read index before it uses local state, on fast disks and links.
const READ_INDEX_TIMEOUT: Duration = Duration::from_millis(50);
/// Backoff of [`Groups::insist_shard`].
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

impl Groups {
    /// Writes to `meta`, wherever it is led. Once it is answered, every invocation that begins sees it, on whatever node.
    ///
    /// # Errors
    /// [`ProposeError`]; after [`ProposeError::Timeout`] the outcome is unknown.
    #[boxed]
    pub async fn propose_meta(&self, command: MetaCommand) -> Result<MetaReply, ProposeError> {
        self.check_level(command.required_level())?;
        let mut command = command;
        if let MetaCommand::Write(txn) = &mut command {
            self.auditor().add_entry(self, txn).await?;
        }
        let bytes = codec::encoded_len(&command) as usize;
        if bytes > MAX_COMMAND {
            return Err(ProposeError::TooLarge { bytes });
        }
        // A command that opens a session has no valid session to use as its origin.
        let opens_session = matches!(command, MetaCommand::OpenSession { .. } | MetaCommand::ReopenSession { .. });
        let session = self.session().filter(|_| !opens_session);
        let origin =
            session.map(|session| Origin { session, sequence: self.0.sequence.fetch_add(1, Ordering::Relaxed) });
        match self.ask(&ProposeMeta { origin, command }, PROPOSE_TIMEOUT).await? {
            // The session expired or the sequence left the deduplication window. An earlier attempt may have been
            // committed.
            MetaReply::SessionClosed | MetaReply::SequenceForgotten => Err(ProposeError::Timeout),
            reply => Ok(reply),
        }
    }

    /// The setting `name` of the cluster as applied here, with its revision.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn setting<T: DeserializeOwned>(&self, name: &str) -> Result<Option<Setting<T>>, StoreError> {
        group::setting(&self.0.store, name)
    }

    /// Writes the setting `name` if its revision is still `before`. Returns false on a conflict.
    ///
    /// # Errors
    /// [`ProposeError`].
    pub async fn change_setting<T: Serialize>(
        &self,
        name: &str,
        before: Option<Revision>,
        value: &T,
    ) -> Result<bool, ProposeError> {
        let key = MetaKey::Setting(name.to_owned());
        let condition = match before {
            Some(revision) => Condition::At(key.clone(), revision),
            None => Condition::Absent(key.clone()),
        };
        let ops = vec![MetaOp::Put { key, value: codec::encode(value), list: None }];
        let written = self.propose_meta(MetaCommand::Write(MetaTxn { conditions: vec![condition], ops })).await?;
        Ok(matches!(written, MetaReply::Written { .. }))
    }

    /// Waits until this node has applied every write to `meta` that was answered before this call: what is read then is up
    /// to date. Costs nothing while this node is alone. `within` is extended on slow disks and links.
    ///
    /// # Errors
    /// [`ProposeError`] if this node does not get and apply a read index in time.
    pub async fn up_to_date(&self, within: Duration) -> Result<(), ProposeError> {
        self.catch_up(self.timers().latency.extend(within)).await
    }

    #[boxed]
    async fn catch_up(&self, within: Duration) -> Result<(), ProposeError> {
        let Some(meta) = self.hosted(GroupId::Meta) else { return Err(ProposeError::Stopped) };
        if is_alone(&meta) {
            return Ok(());
        }
        let deadline = Instant::now() + within;
        let asked = self.0.read_index.after(self.0.read_index.begun(), || self.ask(&ReadIndex, within));
        let index = tokio::time::timeout(within, asked).await;
        let index = index.map_err(|_| ProposeError::NotLeader("read index request timed out".to_owned()))??;
        self.applied(index, deadline.saturating_duration_since(Instant::now())).await
    }

    /// Waits until this node has applied `meta` up to `index`.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`] if that takes longer than `within`.
    #[boxed]
    pub async fn applied(&self, index: u64, within: Duration) -> Result<(), ProposeError> {
        if self.0.store.meta().applied() >= index {
            return Ok(());
        }
        let Some(meta) = self.hosted(GroupId::Meta) else { return Err(ProposeError::Stopped) };
        if has_applied(&meta, index, within).await {
            return Ok(());
        }
        Err(ProposeError::NotLeader("this node lags behind".to_owned()))
    }

    /// Writes to a shard, wherever it is led, and waits until that is committed.
    ///
    /// # Errors
    /// [`ProposeError`]; after [`ProposeError::Timeout`] the outcome is unknown, after [`ProposeError::Busy`] nothing was
    /// proposed. The op may be proposed again.
    #[boxed]
    pub async fn propose_shard(&self, shard: ShardId, op: ShardOp) -> Result<ShardReply, ProposeError> {
        // A single node has no link that a large op could fill.
        let is_large = codec::encoded_len(&op) as usize >= LARGE_OP && !self.are_alone();
        let priority = if is_large { Priority::Large } else { Priority::Awaited };
        self.propose_shard_within(shard, op, priority, PROPOSE_TIMEOUT).await
    }

    /// Like [`Self::propose_shard`], but waits for a slow leader. For a caller that would otherwise send `op` again.
    #[boxed]
    pub async fn deliver_shard(&self, shard: ShardId, op: ShardOp) -> Result<ShardReply, ProposeError> {
        self.deliver_shard_as(shard, op, Priority::Awaited).await
    }

    /// Like [`Self::deliver_shard`], in the queue of `priority`.
    #[boxed]
    pub async fn deliver_shard_as(
        &self,
        shard: ShardId,
        op: ShardOp,
        priority: Priority,
    ) -> Result<ShardReply, ProposeError> {
        self.propose_shard_within(shard, op, priority, IN_FLIGHT_TIMEOUT).await
    }

    async fn propose_shard_within(
        &self,
        shard: ShardId,
        op: ShardOp,
        priority: Priority,
        within: Duration,
    ) -> Result<ShardReply, ProposeError> {
        let (proposer, required) = (self.proposer(shard)?, op.required_level());
        if required == FeatureLevel::FIRST {
            return proposer.propose_within(op, priority, within).await;
        }
        self.check_level(required)?;
        match proposer.propose_within(op.clone(), priority, within).await? {
            // The shard is new, was left out of a backup, or finalization was interrupted before it.
            ShardReply::LevelTooLow => {
                proposer.propose_within(ShardOp::RaiseLevel(required), priority, within).await?;
                proposer.propose_within(op, priority, within).await
            }
            reply => Ok(reply),
        }
    }

    /// Like [`Self::propose_shard`], but retries until the outcome is known. This is safe because ops are idempotent.
    ///
    /// # Errors
    /// [`ProposeError`] for permanent failures only.
    #[boxed]
    pub async fn insist_shard(&self, shard: ShardId, op: ShardOp) -> Result<ShardReply, ProposeError> {
        let mut backoff = BACKOFF;
        loop {
            match self.deliver_shard(shard, op.clone()).await {
                Err(error) if error.may_pass() => {
                    tracing::debug!(%shard, %error, "shard op not committed; retrying");
                    backoff.sleep().await;
                }
                outcome => return outcome,
            }
        }
    }

    /// Writes to a shard without waiting, in the queue of `priority`. `tell` is called with the outcome on the Raft runtime, or
    /// inline if the op is rejected immediately.
    pub fn submit_shard(
        &self,
        shard: ShardId,
        op: ShardOp,
        priority: Priority,
        tell: impl FnOnce(Outcome) + Send + 'static,
    ) {
        match self.check_level(op.required_level()).and_then(|()| self.proposer(shard)) {
            Ok(proposer) => proposer.submit_as(op, priority, tell),
            Err(error) => tell(Err(error)),
        }
    }

    /// Proposes the records that were submitted to `shard` without waiting for more.
    pub fn flush_shard(&self, shard: ShardId) {
        // Without a proposer, the submitters have got an error.
        if let Ok(proposer) = self.proposer(shard) {
            proposer.flush();
        }
    }

    /// Reads a shard at its leader: everything that was answered before is seen.
    ///
    /// # Errors
    /// [`ProposeError`] if no leader answers in time, or it cannot read its disk.
    #[boxed]
    pub async fn query(&self, shard: ShardId, query: Query) -> Result<Found, ProposeError> {
        self.ask(&QueryShard { shard, query }, PROPOSE_TIMEOUT).await
    }

    /// What the accepted activation `id` runs: the bytes of its payload. `None`: it has ended.
    ///
    /// # Errors
    /// [`ProposeError`] if neither this node nor the leader can say so in time.
    #[boxed]
    pub async fn accepted_work(&self, shard: ShardId, id: ActivationId) -> Result<Option<Vec<u8>>, ProposeError> {
        // Recent work is still in a memtable, and reading it costs less than a handoff to the blocking pool.
        if self.hosted(GroupId::Shard(shard)).is_some()
            && let Some(work) = self.0.store.shard(shard).cached_work(&id)
        {
            return Ok(Some(work));
        }
        self.payload(shard, Query::Work { id }).await
    }

    /// The id and attempt of ordered work that the end of `id` unblocks, if a local replica knows it without blocking.
    pub fn ordered_successor(&self, shard: ShardId, id: ActivationId) -> Option<(ActivationId, u32)> {
        self.hosted(GroupId::Shard(shard))?;
        self.0.store.shard(shard).cached_successor(id)
    }

    /// The encoded input of the fire `id`. `None`: all its activations have ended.
    ///
    /// # Errors
    /// As [`Self::accepted_work`].
    #[boxed]
    pub async fn fire_input(&self, shard: ShardId, id: ActivationId) -> Result<Option<Vec<u8>>, ProposeError> {
        self.payload(shard, Query::FireInput { id }).await
    }

    /// Reads an immutable payload, from the local replica if it is there.
    async fn payload(&self, shard: ShardId, query: Query) -> Result<Option<Vec<u8>>, ProposeError> {
        let bytes = |found| match found {
            Found::Work(bytes) => Ok(bytes),
            other => Err(ProposeError::Fatal(format!("unexpected reply to a work query: {other:?}"))),
        };
        if let Some(raft) = self.hosted(GroupId::Shard(shard)) {
            let (reader, query) = (self.0.store.shard(shard), query.clone());
            let read = task::blocking(move || query::read(&reader, query)).await;
            let found = read.map_err(|_| ProposeError::Stopped)?;
            let here = bytes(found.map_err(|error| ProposeError::Fatal(error.to_string()))?)?;
            // A miss is not conclusive, as the local replica may lag.
            if here.is_some() || is_alone(&raft) {
                return Ok(here);
            }
        }
        bytes(self.query(shard, query).await?)
    }

    /// Ensures that an invocation starting now sees every acknowledged write. Without a leader, falls back to local
    /// state and returns [`Freshness::Stale`].
    ///
    /// # Errors
    /// [`ProposeError`] if this node has been cut off for longer than `isolated`.
    pub async fn fresh(&self, isolated: Duration) -> Result<Freshness, ProposeError> {
        if self.has_lease() || self.catch_up(self.read_index_timeout()).await.is_ok() {
            self.not_cut_off();
            return Ok(Freshness::UpToDate);
        }
        if self.cut_off_for() < isolated {
            self.0.counts.stale_request();
            return Ok(Freshness::Stale);
        }
        Err(ProposeError::NotLeader("this node is cut off from its cluster".to_owned()))
    }

    /// How long an invocation without a lease waits: two round trips, as it may queue behind another request, and the
    /// appends that bring the entries. Once the leader seems gone for good, invocations no longer wait for those.
    fn read_index_timeout(&self) -> Duration {
        let latency = &self.timers().latency;
        let appends = if self.cut_off_for() < latency.extend(PROPOSE_TIMEOUT) { 2 } else { 0 };
        READ_INDEX_TIMEOUT + 2 * latency.round_trip() + latency.appends(appends)
    }

    /// Whether this node holds a read lease, so that local reads of `meta` include every acknowledged write. Other
    /// nodes may already have seen unacknowledged ones.
    pub fn has_lease(&self) -> bool {
        self.0.reads.use_lease()
    }

    /// Whether the local `meta` is confirmed, `within` that time, to include every write acknowledged before this call.
    pub async fn knows_all(&self, within: Duration) -> bool {
        self.has_lease() || self.up_to_date(within).await.is_ok()
    }

    /// Catches up with the purges that this node may have missed, before it commits what it has buffered. It gives up after a
    /// short time, because a shard must not depend on a leader of `meta`.
    pub async fn learn_of_purges(&self) {
        const TIMEOUT: Duration = Duration::from_secs(2);
        self.knows_all(TIMEOUT).await;
    }

    /// For how long this node has had no read lease. Unlike [`Self::fresh`], it causes no traffic.
    pub fn isolated_for(&self) -> Duration {
        if self.reads().valid() { Duration::ZERO } else { self.cut_off_for() }
    }

    /// For how long this node has been without a leader: it counts from the first time that this is called.
    pub(crate) fn cut_off_for(&self) -> Duration {
        let now = clock::boot_now().as_millis() as u64;
        let since = match self.0.cut_off.compare_exchange(0, now, Ordering::Relaxed, Ordering::Relaxed) {
            Ok(_) => now,
            Err(since) => since,
        };
        Duration::from_millis(now.saturating_sub(since))
    }

    /// Resets [`Self::cut_off_for`].
    pub(crate) fn not_cut_off(&self) {
        // Load first to avoid a contended store on every invocation.
        if self.0.cut_off.load(Ordering::Relaxed) != 0 {
            self.0.cut_off.store(0, Ordering::Relaxed);
        }
    }

    pub(super) fn proposer(&self, shard: ShardId) -> Result<&Proposer, ProposeError> {
        let proposers = self.0.proposers.get().ok_or(ProposeError::Stopped)?;
        proposers.get(usize::from(shard.0)).ok_or_else(|| ProposeError::Fatal(format!("there is no shard {shard}")))
    }
}
