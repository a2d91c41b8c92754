//! Where a finished activation goes: into its namespace's shard, whatever it takes. While the shard has no leader, records wait on the
//! disk, so that one shard holds up no other. Before they fill their room there, calls of its namespaces are refused
//! ([`Records::are_full`]).
//!
//! While the disk is almost full only promised records are written, those of what was accepted: they are few and were
//! counted with. A record of a call whose caller has the answer is held in memory until there is room again, and dropped
//! and counted if too many are: the call is worth more than its record.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use protocol::{
    Activation, ActivationId, EntityName, SessionId, ShardId,
    command::{Finish, INLINE_LOGS, ShardOp, ShardReply},
};
use raft_store::{Space, StoreError};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use whisp_cluster::raft::{Groups, ProposeError};

/// Bytes of records that may wait to be committed. Beyond it containers are kept from new work, so that a slow disk
/// bounds the work and not the memory.
const WAITING_BYTES: usize = 64 << 20;
/// Bytes of records that may be held while the disk is almost full; less if the room is small that has to be there before
/// they are written, as each is written about three times.
const HELD_BYTES: u64 = 64 << 20;
/// No record counts for less, so that small ones are bounded too: 4,096.
const LEAST_BYTES: usize = 16 << 10;
/// Kept records that are sent together, and the pause before what no leader took is sent again.
const SENT_AT_ONCE: usize = 256;
const SEND_AGAIN: Duration = Duration::from_millis(200);
/// Between two looks whether all kept ones are sent.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// A node that stops waits so long for a leader: longer than an election takes.
pub const LAST_PATIENCE: Duration = Duration::from_secs(5);

/// Writes records.
#[derive(Clone)]
pub struct Records {
    groups: Groups,
    waiting: Arc<Semaphore>,
    /// Room for records that are not written until the disk has room again.
    held: Arc<Semaphore>,
    /// Cancelled when nothing is held any more.
    stopping: CancellationToken,
    /// What is kept on the disk, by shard.
    kept: Arc<[Kept]>,
    /// What is dropped once those are sent.
    until: Arc<Mutex<HashMap<ActivationId, Box<dyn Send>>>>,
    dropped: Counter,
}

/// Records of one shard that wait on the disk.
#[derive(Default)]
struct Kept {
    /// Told of each.
    more: Notify,
    /// None could be sent since the last came: those that come now go behind them, as the shard may have no leader for long.
    some: AtomicBool,
}

/// Why kept records stay where they are.
#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The right to have a record waiting. Taken before the container is given back.
pub enum RecordPlace {
    /// Its shard knows of the activation and waits for it.
    Promised(OwnedSemaphorePermit),
    Waiting(OwnedSemaphorePermit),
    /// For room on the disk.
    Held(OwnedSemaphorePermit),
}

impl Records {
    pub fn new(groups: Groups) -> Self {
        let held = HELD_BYTES.min(groups.store().space().min_free_bytes() / 4) as usize;
        let kept = groups.shards().map(|_| Kept::default()).collect();
        Self {
            groups,
            waiting: Arc::new(Semaphore::new(WAITING_BYTES)),
            held: Arc::new(Semaphore::new(held)),
            stopping: CancellationToken::new(),
            kept,
            until: Arc::default(),
            dropped: Counter::default(),
        }
    }

    /// Records that were not written for want of room on the disk.
    pub fn dropped(&self) -> &Counter {
        &self.dropped
    }

    /// Has the shard of `namespace` no leader, and what waits on the disk, for it or others, left room only for the records of what
    /// runs already? Asked before each call.
    pub fn are_full(&self, namespace: &EntityName) -> bool {
        // In this order: to know the shard takes a hash.
        self.groups.store().outbox_is_full()
            && self.kept[usize::from(self.groups.shard_of(namespace).0)].some.load(Ordering::Relaxed)
    }

    /// Waits until `record` may be on its way. `accepted`: its shard waits for it. `None`: it is dropped, which happens only
    /// to others, and only while the disk is almost full.
    pub async fn place(&self, record: &Activation, accepted: bool) -> Option<RecordPlace> {
        if accepted {
            return Some(RecordPlace::Promised(self.wait(permits(record)).await));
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

    /// What is held is written from now on, as far as the disk takes it.
    pub fn stop_holding(&self) {
        self.stopping.cancel();
    }

    fn space(&self) -> &Space {
        self.groups.store().space()
    }

    /// Hands `record` over to be committed; with `store` false only what was accepted under its id is ended. Proposed
    /// again until answered: the first record of an activation wins, so that is safe. Given up only when the node stops.
    ///
    /// Waits for room on the disk if `place` is for that, for a long log, and for none of what follows: nobody is woken for
    /// each record. `until` is dropped once the outcome is known.
    pub async fn finish(
        &self,
        mut record: Arc<Activation>,
        store: bool,
        place: RecordPlace,
        until: impl Send + 'static,
    ) {
        if !store && !record.logs.is_empty() {
            // Only its end counts, and a long log would not fit into the entry.
            Arc::make_mut(&mut record).logs = Vec::new();
        }
        let promised = matches!(place, RecordPlace::Promised(_));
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
        let place = (place, Box::new(until) as Box<dyn Send>);
        let Some(session) = self.groups.session() else { return };
        let shard = self.groups.shard_of(&record.namespace);
        let finish = Arc::new(Finish { session, record, log_parts: 0, store });
        let this = self.clone();
        if self.kept[usize::from(shard.0)].some.load(Ordering::Relaxed) && !self.stopping.is_cancelled() {
            return this.ended(shard, finish, promised, place, Err(ProposeError::Busy));
        }
        if has_long_logs(&finish) {
            let outcome = Box::pin(self.write(shard, &finish)).await;
            this.ended(shard, finish, promised, place, outcome);
        } else {
            let op = ShardOp::Finish(Arc::clone(&finish));
            self.groups.submit_shard(shard, op, move |outcome| this.ended(shard, finish, promised, place, outcome));
        }
    }

    /// What becomes of `finish` after its first try.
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
            // The node was given up for lost and is back. The activation is no less real: its next session says so, unless the fence
            // has recorded it.
            Ok(ShardReply::SessionFenced) if finish.store => {}
            Err(error) => return lost(&id, &error),
            Ok(reply) => return note(&id, &reply),
        }
        tokio::spawn(async move {
            // Containers need not wait until there is a leader.
            let (place, until) = match self.keep(shard, &finish, promised, until).await {
                Ok(()) => return,
                // No room, perhaps because of another shard. In its place it would keep containers from the work of all.
                Err(until) if !promised => {
                    drop(place);
                    let Ok(held) = Arc::clone(&self.held).try_acquire_many_owned(permits(&finish.record)) else {
                        if self.dropped.inc() == 0 {
                            tracing::warn!(
                                %shard,
                                "record buffer is full while waiting for a leader; dropping records"
                            );
                        }
                        return;
                    };
                    (held, until)
                }
                Err(until) => (place, until),
            };
            let since = Instant::now();
            loop {
                match self.write(shard, &finish).await {
                    Err(error) if error.may_pass() => {
                        if self.stopping.is_cancelled() && since.elapsed() >= LAST_PATIENCE {
                            if self.keep(shard, &finish, promised, until).await.is_err() {
                                lost(&id, &error);
                            }
                            return;
                        }
                        tokio::time::sleep(SEND_AGAIN).await;
                    }
                    // The next session sends it.
                    Ok(ShardReply::SessionFenced) if finish.store && !self.stopping.is_cancelled() => {
                        tokio::time::sleep(SEND_AGAIN).await;
                    }
                    Err(error) => break lost(&id, &error),
                    Ok(reply) => break note(&id, &reply),
                }
            }
            drop((place, until));
        });
    }

    /// Sends the records of accepted work that the process before could not, as there was no leader when it stopped. In the name
    /// of its session, so before that is fenced: by then they would count as lost. Waits as long as there is no leader.
    ///
    /// # Errors
    /// [`StoreError`] if the disk cannot be read.
    pub async fn send_accepted(&self) -> Result<(), StoreError> {
        join_all(self.groups.shards().map(|shard| self.send_accepted_of(shard))).await.into_iter().collect()
    }

    async fn send_accepted_of(&self, shard: ShardId) -> Result<(), StoreError> {
        loop {
            let kept = self.groups.store().kept_for_later(shard, true, SENT_AT_ONCE)?;
            if kept.is_empty() {
                return Ok(());
            }
            tracing::info!(%shard, count = kept.len(), "sending records left in the outbox by the previous process");
            for finish in kept {
                let id = finish.record.activation_id;
                loop {
                    match self.write_in(finish.session, shard, &finish).await {
                        Err(error) if error.may_pass() => tokio::time::sleep(SEND_AGAIN).await,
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

    /// Writes `finish`, which is whole, in the name of this node's newest session: if the record is there already, by an earlier
    /// one or because that was fenced, this changes nothing. A long log goes ahead of it, in parts. What only ends an activation does
    /// so in its own session: after that the work may be another node's.
    async fn write(&self, shard: ShardId, finish: &Finish) -> Result<ShardReply, ProposeError> {
        let session = if finish.store { self.groups.session().ok_or(ProposeError::Stopped)? } else { finish.session };
        self.write_in(session, shard, finish).await
    }

    async fn write_in(&self, session: SessionId, shard: ShardId, finish: &Finish) -> Result<ShardReply, ProposeError> {
        let mut finish = Finish { session, ..finish.clone() };
        if has_long_logs(&finish) {
            let (namespace, id) = (finish.record.namespace.clone(), finish.record.activation_id);
            for lines in long_logs(&mut Arc::make_mut(&mut finish.record).logs) {
                let (namespace, part) = (namespace.clone(), finish.log_parts);
                let op = ShardOp::LogPart { session, namespace, id, part, lines };
                match self.groups.propose_shard(shard, op).await? {
                    ShardReply::LogPartStored => finish.log_parts += 1,
                    refused => return Ok(refused),
                }
            }
        }
        self.groups.propose_shard(shard, ShardOp::Finish(Arc::new(finish))).await
    }

    /// Keeps a record on the disk until its shard has a leader; `until` is dropped once it is sent. `Err`: there is no room, or the disk
    /// refuses.
    async fn keep(
        &self,
        shard: ShardId,
        finish: &Arc<Finish>,
        accepted: bool,
        until: Box<dyn Send>,
    ) -> Result<(), Box<dyn Send>> {
        let id = finish.record.activation_id;
        // First: it may be sent at once.
        self.until.lock().insert(id, until);
        let (store, finish) = (self.groups.store().clone(), Arc::clone(finish));
        let kept = tokio::task::spawn_blocking(move || store.keep_for_later(shard, &finish, accepted)).await;
        if matches!(kept, Ok(Ok(true))) {
            let kept = &self.kept[usize::from(shard.0)];
            kept.some.store(true, Ordering::Relaxed);
            kept.more.notify_one();
            return Ok(());
        }
        Err(self.until.lock().remove(&id).unwrap_or_else(|| Box::new(())))
    }

    /// Sends what was kept, this process's and what an earlier one left, whenever there are leaders. For ever.
    pub async fn send_kept(self) {
        join_all(self.groups.shards().map(|shard| self.send_kept_of(shard))).await;
    }

    async fn send_kept_of(&self, shard: ShardId) {
        let kept = &self.kept[usize::from(shard.0)];
        loop {
            match self.send_some(shard).await {
                Ok(count) => {
                    // There is a leader: who comes now need not go that way.
                    kept.some.store(false, Ordering::Relaxed);
                    if count == 0 {
                        kept.more.notified().await;
                    }
                }
                Err(error) => {
                    tracing::debug!(%shard, %error, "failed to send outbox records to the shard leader; retrying");
                    // An earlier process may have left them.
                    kept.some.store(true, Ordering::Relaxed);
                    tokio::time::sleep(SEND_AGAIN).await;
                }
            }
        }
    }

    /// Sends the oldest records that are kept for `shard`, and returns how many there were.
    async fn send_some(&self, shard: ShardId) -> Result<usize, SendError> {
        let store = self.groups.store().clone();
        let kept = tokio::task::spawn_blocking(move || {
            // Those that the shard waits for first.
            let mut kept = store.kept_for_later(shard, true, SENT_AT_ONCE)?;
            kept.extend(store.kept_for_later(shard, false, SENT_AT_ONCE)?);
            Ok::<_, StoreError>(kept)
        });
        let kept = kept.await.map_err(|_| ProposeError::Stopped)??;
        let count = kept.len();
        let sent = kept.into_iter().map(|finish| async move {
            let id = finish.record.activation_id;
            match self.write(shard, &finish).await? {
                // The next session sends it.
                ShardReply::SessionFenced if finish.store => return Err(ProposeError::Stopped.into()),
                reply => note(&id, &reply),
            }
            self.groups.store().sent(shard, &id)?;
            self.until.lock().remove(&id);
            Ok::<_, SendError>(())
        });
        try_join_all(sent).await?;
        Ok(count)
    }

    /// Waits until every record that was handed over is committed or given up. New ones must have stopped coming.
    pub async fn settled(&self) {
        let all = self.waiting.acquire_many(WAITING_BYTES as u32).await;
        drop(all.expect("the semaphore lives as long as self and is never closed"));
        // Those on the disk are on their way, if there are leaders. Else they wait for the next process.
        let since = Instant::now();
        while !self.until.lock().is_empty() && since.elapsed() < LAST_PATIENCE {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
}

fn note(id: &ActivationId, reply: &ShardReply) {
    match reply {
        ShardReply::Finished => {}
        ShardReply::Dropped => tracing::info!(activation_id = %id, "ignoring duplicate activation record"),
        reply => tracing::warn!(activation_id = %id, ?reply, "shard rejected the activation record"),
    }
}

fn lost(id: &ActivationId, error: &ProposeError) {
    tracing::error!(activation_id = %id, %error, "failed to write activation record; this process will not retry");
}

fn permits(record: &Activation) -> u32 {
    let bytes = result_len(record) + lines_len(&record.logs);
    bytes.clamp(LEAST_BYTES, WAITING_BYTES) as u32
}

fn has_long_logs(finish: &Finish) -> bool {
    finish.store && lines_len(&finish.record.logs) > INLINE_LOGS
}

fn result_len(record: &Activation) -> usize {
    record.response.result.as_ref().map_or(0, |result| result.as_str().len())
}

/// Every line costs its length prefix too.
fn line_len(line: &str) -> usize {
    line.len() + 8
}

fn lines_len(lines: &[String]) -> usize {
    lines.iter().map(|line| line_len(line)).sum()
}

/// Takes out of `logs`, in order, what does not fit into the record's own entry, in parts that each fit into one.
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
