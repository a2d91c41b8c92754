//! Counts the calls that end on this node, and commits the [counts](protocol::call_stats) in batches.

use std::{collections::HashMap, ops::Range, sync::Arc, time::Duration};

use protocol::{
    Activation, EntityName, ShardId,
    call_stats::{AddCalls, CallCounts, CallKey, CallType, Callee, Refusals, Resolution},
    command::ShardOp,
};
use tokio::runtime::Handle;
use whisp_base::{background::loops, clock};
use whisp_cluster::{
    batcher::{Batcher, Committer},
    raft::Groups,
};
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

/// A row is at most 5 KiB, and one of direct calls 2 KiB, so a batch fits into a log entry.
const BATCH_ROWS: usize = 256;
/// Beyond this many uncommitted rows in a shard, further calls lose their name and their minute.
const MAX_PENDING_ROWS: usize = 20_000;

#[derive(Clone)]
pub struct CallMeter {
    generations: Generations,
    pub(super) batcher: Arc<Batcher<ShardCalls>>,
    pub series: NodeSeries,
}

pub(super) struct ShardCalls {
    groups: Groups,
    generations: Generations,
    start: CountStart,
    entities: Entities,
    sender: Arc<BatchSender>,
    series: NodeSeries,
}

/// The uncommitted counts of one shard.
#[derive(Default)]
pub(super) struct PendingCalls {
    rows: HashMap<CallKey, PendingSum<CallCounts>>,
    direct: PendingDirectCalls,
}

impl CallMeter {
    /// `senders` has one for each shard.
    pub(super) fn start(
        groups: &Groups,
        entities: &Entities,
        generations: &Generations,
        senders: &[Arc<BatchSender>],
        runtime: &Handle,
    ) -> Self {
        let series = NodeSeries::default();
        let of_shard = |shard: ShardId| ShardCalls {
            groups: groups.clone(),
            generations: generations.clone(),
            start: CountStart::new(groups, shard),
            entities: entities.clone(),
            sender: Arc::clone(&senders[usize::from(shard.0)]),
            series: series.clone(),
        };
        let batcher = Arc::new(Batcher::start(&loops::CALL_COUNTS, groups, runtime, of_shard));
        Self { generations: generations.clone(), batcher, series }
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
        self.batcher
            .add(&action.namespace.clone(), |_, pending| pending.direct.add(&self.generations, action, failure));
    }

    fn update(&self, key: CallKey, end_ms: u64, change: impl FnOnce(&mut CallCounts)) {
        self.batcher.add(&key.namespace.clone(), |shard, pending| match shard.start.decide(end_ms) {
            CountDecision::Count => pending.update(&self.generations, key, change),
            CountDecision::Skip => {}
            CountDecision::Hold => {
                let mut counts: PendingSum<CallCounts> = PendingSum::begin(&self.generations, &key.namespace);
                change(&mut counts.value);
                shard.start.hold(HeldCall { end_ms, key, counts });
            }
        });
    }

    /// Waits until `shard` has all calls that were counted before. Cancel safe.
    pub async fn flush(&self, shard: ShardId) {
        self.batcher.flush(shard).await;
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
    fn update(&mut self, generations: &Generations, mut key: CallKey, change: impl FnOnce(&mut CallCounts)) {
        let rows = &mut self.rows;
        if rows.len() >= MAX_PENDING_ROWS && !rows.contains_key(&key) {
            let start_ms = Resolution::COARSEST.period_at(key.period.start_ms()).start_ms();
            key = CallKey { period: Resolution::MINUTE.period_at(start_ms), ..key.other() };
        }
        let sum = rows.entry(key).or_insert_with_key(|key| PendingSum::begin(generations, &key.namespace));
        change(&mut sum.value);
    }
}

impl ShardCalls {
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
}

impl Committer for ShardCalls {
    type Sums = PendingCalls;
    /// Readers need not wait for it.
    const DELAY: Duration = Duration::from_secs(5);

    async fn commit(&self, mut pending: PendingCalls) {
        for HeldCall { key, counts, .. } in self.start.release(&self.groups).await {
            if let Some(counts) = counts.unless_purged(&self.generations, &key.namespace) {
                pending.update(&self.generations, key, |sum| sum.add(counts));
            }
        }
        let mut rows = Vec::from_iter(pending.rows);
        rows.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        self.add_to_series(self.unpurged(&rows)).await;
        let direct = pending.direct.into_rows(&self.entities).await;
        let (mut rows, mut direct) = (rows.chunks(BATCH_ROWS), direct.chunks(BATCH_ROWS));
        for _ in 0..rows.len().max(direct.len()) {
            let (rows, direct) = (rows.next().unwrap_or_default(), direct.next().unwrap_or_default());
            let op = |session, batch| {
                let direct =
                    direct.iter().filter_map(|sum| sum.unless_purged(&self.generations, &sum.value.key.namespace));
                let (rows, direct) = (self.unpurged(rows), direct.cloned().collect());
                ShardOp::AddCalls(Arc::new(AddCalls { session, batch, rows, direct }))
            };
            self.sender.commit(op).await;
        }
    }
}
