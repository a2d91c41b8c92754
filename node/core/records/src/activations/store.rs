//! Writes activation records to their namespace's shard. While a shard has no leader, its records wait in an on-disk
//! outbox, so that it does not block other shards. Calls in its namespaces are rejected before the outbox overflows
//! ([`Records::are_full`]).
//!
//! While the disk is almost full, only records of accepted activations are written: they are few and were budgeted for.
//! Records of blocking calls are buffered in memory until space is freed. If that buffer fills, they are dropped and
//! counted, because serving the call matters more than its record.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use protocol::{
    Activation, ActivationId, EntityName, SessionId, ShardId,
    command::{Finish, INLINE_LOGS, LONGEST_RESULT, ShardOp, ShardReply},
    dropped_output::{self, result_len},
};
use raft_store::{Space, StoreError};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use whisp_base::{background::loops, task};
use whisp_cluster::raft::{Groups, ProposeError, proposer::Priority};
use whisp_entities::auth::Generations;

use super::disk_shares::DiskShares;

/// Maximum bytes of uncommitted records. Beyond it containers get no new work, so a slow disk causes backpressure
/// instead of memory growth.
const WAITING_BYTES: usize = 64 << 20;
/// Maximum bytes of records buffered while the disk is almost full. A small free-space threshold lowers it, because
/// each record is written about three times.
const HELD_BYTES: u64 = 64 << 20;
/// Minimum charge per record, which limits the number of small records to 4,096.
const LEAST_BYTES: usize = 16 << 10;
/// Longest log that stays in the entry of a step, which also holds its result and the next step's input.
const INLINE_STEP_LOGS: usize = 16 << 10;
/// Batch size for sending outbox records.
const SEND_BATCH: usize = 256;
/// A record with long logs moves to the outbox if it is not committed within this time.
const LONG_LOGS_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Poll interval while waiting for the outbox to empty.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a stopping node waits for a leader; longer than an election.
pub const LAST_PATIENCE: Duration = Duration::from_secs(5);

/// Writes records.
#[derive(Clone)]
pub struct Records {
    groups: Groups,
    waiting: Arc<Semaphore>,
    /// Memory budget for records that cannot be written to disk yet.
    held: Arc<Semaphore>,
    held_capacity: usize,
    /// Cancelled at shutdown, which ends buffering.
    stopping: CancellationToken,
    /// Outbox state by shard.
    kept: Arc<[Outbox]>,
    /// Guards to drop once their outbox record is sent.
    until: Arc<Mutex<HashMap<ActivationId, Box<dyn Send>>>>,
    dropped: Counter,
    generations: Option<Generations>,
    disk_shares: DiskShares,
}

/// The state of one shard's on-disk outbox.
#[derive(Default)]
struct Outbox {
    /// Notified when a record is added.
    more: Notify,
    /// No send has succeeded since the last record was added. New records go straight to the outbox, because the shard
    /// may stay leaderless for long.
    some: AtomicBool,
}

/// Why outbox records could not be sent.
#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A permit for one uncommitted record, acquired before the container is released.
pub enum RecordPlace {
    /// The activation was accepted, so its shard expects the record.
    Promised(OwnedSemaphorePermit),
    Waiting(OwnedSemaphorePermit),
    /// The record is buffered until disk space is freed.
    Held(OwnedSemaphorePermit),
}

impl Records {
    pub fn new(groups: Groups) -> Self {
        let held = HELD_BYTES.min(groups.store().space().min_free_bytes() / 4) as usize;
        let kept = groups.shards().map(|_| Outbox::default()).collect();
        Self {
            disk_shares: DiskShares::new(groups.node()),
            groups,
            waiting: Arc::new(Semaphore::new(WAITING_BYTES)),
            held: Arc::new(Semaphore::new(held)),
            held_capacity: held,
            stopping: CancellationToken::new(),
            kept,
            until: Arc::default(),
            dropped: Counter::default(),
            generations: None,
        }
    }

    /// Discards the records of blocking calls whose namespace has been purged since they started.
    #[must_use]
    pub fn with_generations(self, generations: Generations) -> Self {
        Self { generations: Some(generations), ..self }
    }

    /// The shard itself rejects the late record of accepted work, which the purge has ended there.
    fn is_purged(&self, record: &Activation, accepted: bool) -> bool {
        let is_older = |generations: &Generations| record.start_ms < generations.oldest(&record.namespace).since_ms;
        let is_purged = !accepted && self.generations.as_ref().is_some_and(is_older);
        if is_purged {
            tracing::info!(activation_id = %record.activation_id, "discarding the record of a purged namespace");
        }
        is_purged
    }

    pub fn disk_shares(&self) -> &DiskShares {
        &self.disk_shares
    }

    /// Counts records dropped for lack of space.
    pub fn dropped(&self) -> &Counter {
        &self.dropped
    }

    /// Whether the shard of `namespace` has no leader and the outbox, which all shards share, has space left only for
    /// activations that are already running. Checked before each call.
    pub fn are_full(&self, namespace: &EntityName) -> bool {
        // Check the outbox first: finding the shard costs a hash.
        self.groups.store().outbox_is_full()
            && self.kept[usize::from(self.groups.shard_of(namespace).0)].some.load(Ordering::Relaxed)
    }

    /// Acquires a permit to write `record`. `accepted` means that its shard expects it. Returns `None` if the record is
    /// dropped, which happens only without `accepted` and while the disk is almost full.
    pub async fn place(&self, record: &Activation, accepted: bool) -> Option<RecordPlace> {
        if accepted {
            return Some(RecordPlace::Promised(self.wait(permits(record)).await));
        }
        if self.disk_shares.drops_records(&record.namespace) {
            self.dropped.inc();
            return None;
        }
        if !self.space().was_short() {
            return Some(RecordPlace::Waiting(self.wait(permits(record)).await));
        }
        let held = Arc::clone(&self.held).try_acquire_many_owned(permits(record)).ok();
        if held.is_none() && self.dropped.inc() == 0 {
            // Only once: logs fill disks, too.
            tracing::warn!("disk is almost full and record buffer is full; dropping records until disk space is freed");
        }
        held.map(RecordPlace::Held)
    }

    async fn wait(&self, permits: u32) -> OwnedSemaphorePermit {
        let permit = Arc::clone(&self.waiting).acquire_many_owned(permits).await;
        permit.expect("the semaphore lives as long as self and is never closed")
    }

    /// Stops buffering: records are written from now on even if the disk is almost full.
    pub fn stop_holding(&self) {
        self.stopping.cancel();
    }

    fn space(&self) -> &Space {
        self.groups.store().space()
    }

    /// Submits `record` for commit. If `store` is false, only marks the accepted activation as finished. Retries until
    /// the node stops, which is safe because an activation's first record wins.
    ///
    /// Waits only if `place` needs disk space or the logs are long. Otherwise returns before the commit, to avoid a
    /// task wakeup per record. `until` is dropped once the outcome is known.
    pub async fn finish(
        &self,
        mut record: Arc<Activation>,
        store: bool,
        place: RecordPlace,
        until: impl Send + 'static,
    ) {
        super::large_result::truncate(&mut record);
        if !store && !record.logs.is_empty() {
            // The logs will not be stored, and long ones would not fit into the Raft entry.
            Arc::make_mut(&mut record).logs = Vec::new();
        }
        let promised = matches!(place, RecordPlace::Promised(_));
        self.disk_shares.restrict(&mut record);
        if !promised && dropped_output::has_excess_result(&record) {
            // The shard would drop it too, but only after it has passed through the log.
            dropped_output::drop_result(Arc::make_mut(&mut record));
        }
        let place = match place {
            RecordPlace::Promised(permit) | RecordPlace::Waiting(permit) => permit,
            RecordPlace::Held(_held) => {
                tokio::select! {
                    () = self.space().room() => {}
                    () = self.stopping.cancelled() => {}
                }
                self.wait(permits(&record)).await
            }
        };
        if self.is_purged(&record, promised) {
            return;
        }
        let place = (place, Box::new(until) as Box<dyn Send>);
        let Some(session) = self.groups.session() else { return };
        let shard = self.groups.shard_of(&record.namespace);
        let finish = Arc::new(Finish { session, record, log_parts: 0, store });
        let this = self.clone();
        if self.kept[usize::from(shard.0)].some.load(Ordering::Relaxed) && !self.stopping.is_cancelled() {
            return this.ended(shard, finish, promised, place, Err(ProposeError::Busy));
        }
        if has_long_logs(&finish) {
            // The container waits for this attempt.
            let outcome = Box::pin(timeout(LONG_LOGS_TIMEOUT, self.write(shard, &finish, promised))).await;
            let outcome = outcome.unwrap_or(Err(ProposeError::Timeout));
            this.ended(shard, finish, promised, place, outcome);
        } else {
            let op = ShardOp::Finish(Arc::clone(&finish));
            let tell = move |outcome| this.ended(shard, finish, promised, place, outcome);
            self.groups.submit_shard(shard, op, priority(promised), tell);
        }
    }

    /// Handles the outcome of the first attempt to write `finish`.
    fn ended(
        self,
        shard: ShardId,
        finish: Arc<Finish>,
        promised: bool,
        (place, until): (OwnedSemaphorePermit, Box<dyn Send>),
        outcome: Result<ShardReply, ProposeError>,
    ) {
        let id = finish.record.activation_id;
        match outcome {
            Err(error) if error.may_pass() => {}
            // This node's session expired, but the activation did run. The next session writes the record, unless
            // fencing has already written one.
            Ok(ShardReply::SessionFenced) if finish.store => {}
            Err(error) => return lost(&id, &error),
            Ok(reply) => return note(&id, &reply),
        }
        task::spawn(async move {
            // Move the record to the outbox, so that containers need not wait for a leader.
            let (place, until) = match self.keep(shard, &finish, promised, until).await {
                Ok(()) => return,
                // The outbox is full, perhaps because of another shard. Keeping the permit would apply backpressure to
                // all shards.
                Err(until) if !promised => {
                    drop(place);
                    let Ok(held) = Arc::clone(&self.held).try_acquire_many_owned(permits(&finish.record)) else {
                        if self.dropped.inc() == 0 {
                            tracing::warn!(%shard,
                                "record buffer is full while waiting for a leader; dropping records"
                            );
                        }
                        return;
                    };
                    (held, until)
                }
                Err(until) => (place, until),
            };
            let gives_up = async {
                self.stopping.cancelled().await;
                tokio::time::sleep(LAST_PATIENCE).await;
            };
            tokio::select! {
                () = self.write_until_answered(shard, &finish, promised) => {}
                () = gives_up => {
                    if self.keep(shard, &finish, promised, until).await.is_err() {
                        lost(&id, &ProposeError::Timeout);
                    }
                    return;
                }
            }
            drop((place, until));
        });
    }

    /// Writes a record that does not fit into the outbox.
    async fn write_until_answered(&self, shard: ShardId, finish: &Finish, accepted: bool) {
        let id = &finish.record.activation_id;
        while !self.is_purged(&finish.record, accepted) {
            match self.write(shard, finish, accepted).await {
                Err(error) if error.may_pass() => {}
                // The next session sends it.
                Ok(ShardReply::SessionFenced) if finish.store && !self.stopping.is_cancelled() => {}
                Err(error) => return lost(id, &error),
                Ok(reply) => return note(id, &reply),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Sends the records of accepted activations that the previous process left in the outbox. Uses that process's
    /// session, so it must run before the session is fenced, which would record them as lost. Waits until there is a
    /// leader.
    ///
    /// # Errors
    /// [`StoreError`] if the disk cannot be read.
    pub async fn send_accepted(&self) -> Result<(), StoreError> {
        join_all(self.groups.shards().map(|shard| self.send_accepted_of(shard))).await.into_iter().collect()
    }

    async fn send_accepted_of(&self, shard: ShardId) -> Result<(), StoreError> {
        loop {
            let kept = self.groups.store().kept_for_later(shard, true, SEND_BATCH)?;
            if kept.is_empty() {
                return Ok(());
            }
            tracing::info!(
                %shard,
                count = kept.len(),
                "sending records left in the outbox by the previous process"
            );
            for finish in kept {
                let id = finish.record.activation_id;
                loop {
                    match self.write_in(finish.session, shard, &finish, Priority::Awaited).await {
                        Err(error) if error.may_pass() => tokio::time::sleep(RETRY_DELAY).await,
                        // It stays on the disk.
                        Err(error) => {
                            lost(&id, &error);
                            return Ok(());
                        }
                        Ok(reply) => break note(&id, &reply),
                    }
                }
                self.groups.store().sent(shard, &id)?;
            }
        }
    }

    /// Writes `finish`, sending long logs ahead in parts. A stored record uses the newest session and has no effect if
    /// an earlier session or fencing already wrote one. An unstored one uses its original session, because another node
    /// may own the work after that session ends.
    async fn write(&self, shard: ShardId, finish: &Finish, accepted: bool) -> Result<ShardReply, ProposeError> {
        let session = if finish.store { self.groups.session().ok_or(ProposeError::Stopped)? } else { finish.session };
        self.write_in(session, shard, finish, priority(accepted)).await
    }

    async fn write_in(
        &self,
        session: SessionId,
        shard: ShardId,
        finish: &Finish,
        priority: Priority,
    ) -> Result<ShardReply, ProposeError> {
        let mut finish = Finish { session, ..finish.clone() };
        if has_long_logs(&finish) {
            let (namespace, id) = (finish.record.namespace.clone(), finish.record.activation_id);
            for lines in long_logs(&mut Arc::make_mut(&mut finish.record).logs) {
                let (namespace, part) = (namespace.clone(), finish.log_parts);
                let op = ShardOp::LogPart { session, namespace, id, part, lines };
                match self.groups.deliver_shard_as(shard, op, priority).await? {
                    ShardReply::LogPartStored => finish.log_parts += 1,
                    refused => return Ok(refused),
                }
            }
        }
        self.groups.deliver_shard_as(shard, ShardOp::Finish(Arc::new(finish)), priority).await
    }

    /// Prepares `finish` to be part of an `Advance`, by committing long logs as parts. Waits while there is no leader.
    ///
    /// # Errors
    /// [`ProposeError`] for permanent failures, including the end of the session.
    pub async fn send_logs_ahead(&self, mut finish: Finish) -> Result<Finish, ProposeError> {
        self.disk_shares.restrict(&mut finish.record);
        if lines_len(&finish.record.logs) <= INLINE_STEP_LOGS {
            return Ok(finish);
        }
        let (session, record) = (finish.session, Arc::make_mut(&mut finish.record));
        let (shard, id) = (self.groups.shard_of(&record.namespace), record.activation_id);
        for lines in long_logs(&mut record.logs).into_iter().filter(|_| finish.store) {
            let op =
                ShardOp::LogPart { session, namespace: record.namespace.clone(), id, part: finish.log_parts, lines };
            match self.groups.insist_shard(shard, op).await? {
                ShardReply::LogPartStored => finish.log_parts += 1,
                refused => return Err(ProposeError::Fatal(format!("shard rejected a log part: {refused:?}"))),
            }
        }
        Ok(finish)
    }

    /// Adds a record to the outbox; `until` is dropped once it is sent. Returns `until` if the outbox is full or the
    /// write fails.
    async fn keep(
        &self,
        shard: ShardId,
        finish: &Arc<Finish>,
        accepted: bool,
        until: Box<dyn Send>,
    ) -> Result<(), Box<dyn Send>> {
        let id = finish.record.activation_id;
        // Register the guard first: the record may be sent immediately.
        self.until.lock().insert(id, until);
        let (store, finish) = (self.groups.store().clone(), Arc::clone(finish));
        let kept = task::blocking(move || store.keep_for_later(shard, &finish, accepted)).await;
        if matches!(kept, Ok(Ok(true))) {
            let kept = &self.kept[usize::from(shard.0)];
            kept.some.store(true, Ordering::Relaxed);
            kept.more.notify_one();
            return Ok(());
        }
        Err(self.until.lock().remove(&id).unwrap_or_else(|| Box::new(())))
    }

    /// Sends outbox records, including an earlier process's, whenever their shard has a leader. Never returns.
    pub async fn send_kept(self) {
        let records = &self;
        let send = |shard| loops::RECORD_OUTBOX.supervise(move || records.send_kept_of(shard));
        join_all(self.groups.shards().map(send)).await;
    }

    async fn send_kept_of(&self, shard: ShardId) {
        let kept = &self.kept[usize::from(shard.0)];
        loop {
            match self.send_some(shard).await {
                Ok(count) => {
                    // The shard has a leader, so new records can bypass the outbox.
                    kept.some.store(false, Ordering::Relaxed);
                    if count == 0 {
                        kept.more.notified().await;
                    }
                }
                Err(error) => {
                    tracing::debug!(
                        %shard,
                        %error,
                        "failed to send outbox records to the shard leader; retrying"
                    );
                    // An earlier process may have left them.
                    kept.some.store(true, Ordering::Relaxed);
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Sends the oldest outbox records of `shard` and returns their count.
    async fn send_some(&self, shard: ShardId) -> Result<usize, SendError> {
        let store = self.groups.store().clone();
        let kept = task::blocking(move || {
            // Records of accepted activations go first.
            let mut kept = Vec::new();
            for accepted in [true, false] {
                kept.extend(store.kept_for_later(shard, accepted, SEND_BATCH)?.into_iter().map(|it| (it, accepted)));
            }
            Ok::<_, StoreError>(kept)
        });
        let kept = kept.await.map_err(|_| ProposeError::Stopped)??;
        let count = kept.len();
        if kept.iter().any(|(_, accepted)| !accepted) {
            self.groups.learn_of_purges().await;
        }
        let sent = kept.into_iter().map(|(finish, accepted)| async move {
            let id = finish.record.activation_id;
            if !self.is_purged(&finish.record, accepted) {
                match self.write(shard, &finish, accepted).await? {
                    // The next session sends it.
                    ShardReply::SessionFenced if finish.store => return Err(ProposeError::Stopped.into()),
                    reply => note(&id, &reply),
                }
            }
            self.groups.store().sent(shard, &id)?;
            self.until.lock().remove(&id);
            Ok::<_, SendError>(())
        });
        try_join_all(sent).await?;
        Ok(count)
    }

    /// Waits until no record is buffered in memory for lack of space, and the outbox of `shard` is empty.
    pub async fn buffers_sent(&self, shard: ShardId) -> Result<(), ProposeError> {
        loop {
            let (store, holds_none) =
                (self.groups.store().clone(), self.held.available_permits() == self.held_capacity);
            let is_empty = task::blocking(move || {
                let lacks = |accepted| store.kept_for_later(shard, accepted, 1).map(|kept| kept.is_empty());
                Ok::<_, StoreError>(lacks(true)? && lacks(false)?)
            });
            let is_empty = is_empty.await.map_err(|_| ProposeError::Stopped)?;
            if is_empty.map_err(|error| ProposeError::Fatal(error.to_string()))? && holds_none {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until every submitted record is committed or abandoned. Submissions must have stopped.
    pub async fn settled(&self) {
        let all = self.waiting.acquire_many(WAITING_BYTES as u32).await;
        drop(all.expect("the semaphore lives as long as self and is never closed"));
        // Wait while the outbox shrinks. Without a leader, its records remain for the next process.
        let (mut least, mut shrunk_at) = (self.until.lock().len(), Instant::now());
        while least > 0 && shrunk_at.elapsed() < LAST_PATIENCE {
            tokio::time::sleep(POLL_INTERVAL).await;
            let left = self.until.lock().len();
            if left < least {
                (least, shrunk_at) = (left, Instant::now());
            }
        }
    }
}

fn note(id: &ActivationId, reply: &ShardReply) {
    match reply {
        ShardReply::Finished => {}
        ShardReply::Dropped => {
            tracing::info!(activation_id = %id, "ignoring duplicate activation record")
        }
        reply => {
            tracing::warn!(activation_id = %id, ?reply, "shard rejected the activation record")
        }
    }
}

fn lost(id: &ActivationId, error: &ProposeError) {
    tracing::error!(
        activation_id = %id,
        %error,
        "failed to write activation record; this process will not retry"
    );
}

/// The record of accepted work ends that work, which callers and ordered successors await.
fn priority(is_accepted: bool) -> Priority {
    if is_accepted { Priority::Awaited } else { Priority::Record }
}

fn permits(record: &Activation) -> u32 {
    let bytes = result_len(record).min(LONGEST_RESULT) + lines_len(&record.logs);
    bytes.clamp(LEAST_BYTES, WAITING_BYTES) as u32
}

fn has_long_logs(finish: &Finish) -> bool {
    finish.store && lines_len(&finish.record.logs) > INLINE_LOGS
}

/// Every line costs its length prefix too.
pub(super) fn line_len(line: &str) -> usize {
    line.len() + 8
}

fn lines_len(lines: &[String]) -> usize {
    lines.iter().map(|line| line_len(line)).sum()
}

/// Drains `logs`, in order, into parts that each fit into one Raft entry.
fn long_logs(logs: &mut Vec<String>) -> Vec<Vec<String>> {
    let mut parts = vec![Vec::new()];
    let mut bytes = 0;
    for line in logs.drain(..) {
        bytes += line_len(&line);
        if bytes > 2 * INLINE_LOGS && !parts[parts.len() - 1].is_empty() {
            parts.push(Vec::new());
            bytes = line_len(&line);
        }
        let last = parts.len() - 1;
        parts[last].push(line);
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_logs_leave_in_parts_that_fit_and_keep_their_order() {
        let lines: Vec<String> = (0..20_000).map(|n| format!("{n:0>100}")).collect();
        let mut logs = lines.clone();
        let parts = long_logs(&mut logs);
        assert!(logs.is_empty());
        assert!(parts.len() > 1);
        assert!(parts.iter().all(|part| part.iter().map(String::len).sum::<usize>() <= 2 * INLINE_LOGS));
        assert_eq!(parts.concat(), lines);
    }
}
