//! Counts the calls that end on this node, and commits the [counts](protocol::call_stats) in batches.

use std::{collections::HashMap, ops::Range, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::{
    Activation, EntityName, ShardId,
    call_stats::{AddCalls, CallCounts, CallKey, CallType, Callee, Refusals, Resolution},
    command::ShardOp,
};
use tokio::{runtime::Handle, sync::Notify};
use whisp_base::{background::loops, clock, task};
use whisp_cluster::raft::Groups;
use whisp_entities::{
    Entities,
    auth::Generations,
    resolved::{ActionType, ResolvedAction},
};

use super::deleted_callees::is_deleted;
use super::{
    batches::BatchSender,
    count_start::{CountDecision, CountStart, HeldCall},
    direct_calls::{CalledAction, PendingDirectCalls},
    failed_call::FailedCall,
    node_series::NodeSeries,
    pending::{PendingSum, was_ended_by_purge},
};
use crate::web::{Rules, TOO_LATE};

/// How long calls are summed before they are committed, and so how many a crash can lose. Readers need not wait for it.
const FLUSH_DELAY: Duration = Duration::from_secs(5);
/// A row is at most 5 KiB, and one of direct calls 2 KiB, so a batch fits into a log entry.
const BATCH_ROWS: usize = 256;
/// Beyond this many uncommitted rows in a shard, further calls lose their name and their minute.
const MAX_PENDING_ROWS: usize = 20_000;

#[derive(Clone)]
pub struct CallMeter {
    groups: Groups,
    generations: Generations,
    runtime: Handle,
    shards: Arc<[Arc<PendingCalls>]>,
    pub series: NodeSeries,
}

/// The uncommitted counts of one shard.
struct PendingCalls {
    groups: Groups,
    generations: Generations,
    start: CountStart,
    rows: Mutex<HashMap<CallKey, PendingSum<CallCounts>>>,
    direct: Mutex<PendingDirectCalls>,
    entities: Entities,
    added: Notify,
    sender: Arc<tokio::sync::Mutex<BatchSender>>,
    series: NodeSeries,
}

impl CallMeter {
    /// `senders` has one for each shard.
    pub(super) fn start(
        groups: &Groups,
        entities: &Entities,
        generations: &Generations,
        senders: &[Arc<tokio::sync::Mutex<BatchSender>>],
        runtime: &Handle,
    ) -> Self {
        let series = NodeSeries::default();
        let start = |(shard, sender)| {
            let pending = Arc::new(PendingCalls {
                groups: groups.clone(),
                generations: generations.clone(),
                start: CountStart::new(groups, shard),
                rows: Mutex::default(),
                direct: Mutex::default(),
                entities: entities.clone(),
                added: Notify::new(),
                sender: Arc::clone(sender),
                series: series.clone(),
            });
            loops::CALL_COUNTS.spawn(runtime, Arc::clone(&pending), |pending| async move {
                pending.groups.stopped().run_until_cancelled(pending.run()).await;
            });
            pending
        };
        let shards = groups.shards().zip(senders).map(start).collect();
        Self { groups: groups.clone(), generations: generations.clone(), runtime: runtime.clone(), shards, series }
    }

    /// Call it once for each activation that ends, whether or not its record is stored.
    pub fn count(&self, record: &Activation) {
        if let Some(key) = self.key_of_record(record) {
            self.update(key, end_ms(record), |counts| counts.add_record(record));
        }
    }

    /// The CPU time is measured after the response, and so after the call was counted.
    pub fn add_cpu_time(&self, record: &Activation, lap: whisp_containers::cpu_meter::CpuLap) {
        if let Some(key) = self.key_of_record(record) {
            self.update(key, end_ms(record), |counts| {
                counts.cpu_samples += u64::from(lap.calls);
                counts.cpu_us += lap.used.as_micros() as u64;
            });
        }
    }

    fn key_of_record(&self, record: &Activation) -> Option<CallKey> {
        CallKey::of(record).filter(|_| !was_ended_by_purge(&self.generations, record))
    }

    /// Changes the counts of the requests to `app` that ran during `period_ms`.
    pub fn update_app(
        &self,
        namespace: &EntityName,
        app: &ResolvedAction,
        period_ms: Range<u64>,
        change: impl FnOnce(&mut CallCounts),
    ) {
        self.update(key_of(namespace, app, CallType::App, period_ms.start), period_ms.end, change);
    }

    /// Counts a direct call that got 503 for a lack of capacity, and so has no record.
    pub fn count_refusal(&self, caller: &EntityName, action: &ResolvedAction, http_status: Option<u16>, cause: &str) {
        let call_type = match action.action_type {
            ActionType::Primitive => CallType::Function,
            ActionType::Sequence => CallType::Sequence,
            ActionType::Conductor => CallType::Composition,
        };
        let now_ms: u64 = clock::unix_ms();
        self.update(key_of(caller, action, call_type, now_ms), now_ms, |counts| counts.add_refusal(http_status));
        let failure = FailedCall::new(&format!("HTTP 503, {cause}"), None);
        self.count_direct(CalledAction::new(caller, action), Some(failure));
    }

    /// Counts a request for the web action `action` that got `status` before it became a call, if that is a refusal.
    pub fn count_refused_request(&self, owner: &EntityName, action: &ResolvedAction, status: u16) {
        if Refusals::STATUSES.contains(&status) {
            let now_ms: u64 = clock::unix_ms();
            self.update(key_of(owner, action, CallType::Refusal, now_ms), now_ms, |row| Refusals::add(row, status));
        }
    }

    /// Counts the failure of a web call that has outlasted its visitor's wait. The statistics get the call once it has ended.
    pub fn count_late_response(&self, caller: &EntityName, action: &ResolvedAction) {
        let status = Rules::of(&action.action).late_status();
        let failure = FailedCall::new(&format!("HTTP {status}, {TOO_LATE}"), None);
        self.count_direct(CalledAction::new(caller, action), Some(failure));
    }

    /// Counts a direct call towards the failure rate of its action.
    pub fn count_direct(&self, action: CalledAction, failure: Option<FailedCall>) {
        let pending = &self.shards[usize::from(self.groups.shard_of(&action.namespace).0)];
        let mut direct = pending.direct.lock();
        if direct.is_empty() {
            pending.added.notify_one();
        }
        direct.add(&self.generations, action, failure);
    }

    fn update(&self, key: CallKey, end_ms: u64, change: impl FnOnce(&mut CallCounts)) {
        let pending = &self.shards[usize::from(self.groups.shard_of(&key.namespace).0)];
        match pending.start.decide(end_ms) {
            CountDecision::Count => pending.update(key, change),
            CountDecision::Skip => {}
            CountDecision::Hold => {
                let mut counts: PendingSum<CallCounts> = PendingSum::begin(&self.generations, &key.namespace);
                change(&mut counts.value);
                pending.start.hold(HeldCall { end_ms, key, counts });
                pending.added.notify_one();
            }
        }
    }

    /// Waits until `shard` has all calls that were counted before. Cancel safe.
    pub async fn flush(&self, shard: ShardId) {
        let Some(pending) = self.shards.get(usize::from(shard.0)).cloned() else { return };
        // The task starts only with the sender, so that callers who give up leave no queue of tasks behind.
        let mut sender = Arc::clone(&pending.sender).lock_owned().await;
        let flush = self.groups.stopped().run_until_cancelled_owned(async move { pending.flush(&mut sender).await });
        // The task fails only if the node stops.
        let _ = task::spawn_on(&self.runtime, async move { _ = flush.await }).await;
    }
}

fn key_of(caller: &EntityName, action: &ResolvedAction, call_type: CallType, start_ms: u64) -> CallKey {
    CallKey {
        period: Resolution::MINUTE.period_at(start_ms),
        namespace: caller.clone(),
        callee: Callee { name: Arc::clone(&action.recorded.filter_name), call_type },
        version: action.action.version,
    }
}

fn end_ms(record: &Activation) -> u64 {
    record.end_ms.unwrap_or(record.start_ms)
}

impl PendingCalls {
    fn update(&self, mut key: CallKey, change: impl FnOnce(&mut CallCounts)) {
        let mut rows = self.rows.lock();
        if rows.is_empty() {
            self.added.notify_one();
        } else if rows.len() >= MAX_PENDING_ROWS && !rows.contains_key(&key) {
            let start_ms = Resolution::COARSEST.period_at(key.period.start_ms()).start_ms();
            key = CallKey { period: Resolution::MINUTE.period_at(start_ms), ..key.other() };
        }
        let sum = rows.entry(key).or_insert_with_key(|key| PendingSum::begin(&self.generations, &key.namespace));
        change(&mut sum.value);
    }

    async fn count_held_calls(&self) {
        for HeldCall { key, counts, .. } in self.start.release(&self.groups).await {
            if let Some(counts) = counts.unless_purged(&self.generations, &key.namespace) {
                self.update(key, |sum| sum.add(counts));
            }
        }
    }

    async fn run(&self) {
        loop {
            // Flush first, because a restarted loop may have consumed the notification.
            self.flush(&mut *self.sender.lock().await).await;
            self.added.notified().await;
            tokio::time::sleep(FLUSH_DELAY).await;
        }
    }

    fn unpurged(&self, rows: &[(CallKey, PendingSum<CallCounts>)]) -> Vec<(CallKey, CallCounts)> {
        let kept = |(key, sum): &(CallKey, PendingSum<CallCounts>)| {
            Some((key.clone(), sum.unless_purged(&self.generations, &key.namespace)?.clone()))
        };
        rows.iter().filter_map(kept).collect()
    }

    async fn add_to_series(&self, rows: Vec<(CallKey, CallCounts)>) {
        if !self.series.lacks_room(&rows) {
            return self.series.add(&rows);
        }
        let (series, meta) = (self.series.clone(), self.groups.store().meta());
        whisp_base::background::blocking(move || {
            series.make_room(&rows, |namespace, callee| is_deleted(&meta, namespace, callee));
            series.add(&rows);
        })
        .await;
    }

    async fn flush(&self, sender: &mut BatchSender) {
        self.count_held_calls().await;
        let taken = std::mem::take(&mut *self.rows.lock());
        let mut rows = Vec::from_iter(taken);
        rows.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        self.add_to_series(self.unpurged(&rows)).await;
        let direct = std::mem::take(&mut *self.direct.lock());
        let direct = direct.into_rows(&self.entities).await;
        let (mut rows, mut direct) = (rows.chunks(BATCH_ROWS), direct.chunks(BATCH_ROWS));
        for _ in 0..rows.len().max(direct.len()) {
            let (rows, direct) = (rows.next().unwrap_or_default(), direct.next().unwrap_or_default());
            let op = |session, batch| {
                let direct =
                    direct.iter().filter_map(|sum| sum.unless_purged(&self.generations, &sum.value.key.namespace));
                let (rows, direct) = (self.unpurged(rows), direct.cloned().collect());
                ShardOp::AddCalls(Arc::new(AddCalls { session, batch, rows, direct }))
            };
            sender.commit(op).await;
        }
    }
}
