//! The overview of 1,000 functions that have been called without a pause for a week, against that of their last hour.
//! It reads the shard as `activationstats` does, but leaves out HTTP and JSON, which cost the same for both ranges.
//!
//! `cargo bench -p benches --bench statistics`; takes about a minute.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use protocol::{
    EntityName,
    call_stats::{
        AddCalls, CallAnswer, CallCounts, CallKey, CallQuery, CallSummary, CallType, Callee, MINUTE_MS, Resolution,
        SummaryQuery,
    },
    command::{ShardOp, ShardReply},
    entity::SemVer,
    peer::leader::{Found, Query},
    usage::BatchId,
};
use raft_store::{Options, Store, Timers};
use whisp_base::clock;
use whisp_cluster::{
    raft::{GroupTimers, Groups},
    sessions::lifecycle,
};

/// The node's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const FUNCTIONS: usize = 1000;
const CALLS_PER_MINUTE: u64 = 10;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const WEEK_MS: u64 = 7 * 24 * HOUR_MS;
const ROUNDS: usize = 9;

fn main() -> anyhow::Result<()> {
    let folder = tempfile::tempdir_in("/var/tmp")?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let store = Store::open(folder.path(), Options::default())?;
        let groups =
            Groups::alone(store, 1, GroupTimers { meta: Timers::META, shards: Timers::SHARD }, Arc::new(())).await?;
        let namespace = EntityName::new("guest").context("guest is a name")?;
        let now_ms = clock::unix_ms();
        fill(&groups, &namespace, now_ms).await?;
        groups.store().flush_memtables()?;

        let (mut hours, mut weeks) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            hours.push(time_overview(&groups, &namespace, Resolution::MINUTE, now_ms - HOUR_MS, now_ms).await?);
            weeks.push(time_overview(&groups, &namespace, Resolution::COARSEST, now_ms - WEEK_MS, now_ms).await?);
        }
        let [hour, week] = [hours, weeks].map(|mut times| *times.select_nth_unstable(ROUNDS / 2).1);
        println!(
            "an hour: {hour:.0?}; a week: {week:.0?}, which is {:.2} x (target: 3 x)",
            week.div_duration_f64(hour)
        );
        groups.shutdown().await;
        Ok(())
    })
}

/// Adds the last hour by the minute, and the time before in the periods that a week's overview reads.
async fn fill(groups: &Groups, namespace: &EntityName, now_ms: u64) -> anyhow::Result<()> {
    let session = lifecycle::open(groups, "bench").await?;
    let mut batch = BatchId { process: 1, sequence: 0 };
    let mut age_ms = 0;
    while age_ms <= WEEK_MS {
        let length_ms = if age_ms <= HOUR_MS { MINUTE_MS } else { Resolution::COARSEST.length_ms };
        let row = |function: usize| {
            let callee = Callee { name: format!("function-{function}").into(), call_type: CallType::Function };
            let period = Resolution::MINUTE.period_at(now_ms - age_ms);
            let key = CallKey { period, namespace: namespace.clone(), callee, version: SemVer::FIRST };
            (key, calls(length_ms / MINUTE_MS * CALLS_PER_MINUTE, age_ms + function as u64))
        };
        batch.sequence += 1;
        let op = ShardOp::AddCalls(Arc::new(AddCalls {
            session,
            batch,
            rows: (0..FUNCTIONS).map(row).collect(),
            direct: Vec::new(),
        }));
        let reply = groups.propose_shard(groups.shard_of(namespace), op).await?;
        ensure!(reply == ShardReply::Accepted, "the shard replied {reply:?}");
        age_ms += length_ms;
    }
    Ok(())
}

/// Durations have a median of 20 ms and a long tail, so a longer period fills more bins.
fn calls(count: u64, seed: u64) -> CallCounts {
    const GOLDEN_RATIO: f64 = 1.618_033_988_749_895;
    let mut counts = CallCounts { outcomes: [count, 0, 0, 0], ..CallCounts::default() };
    for number in seed..seed + count {
        let quantile = (number as f64 * GOLDEN_RATIO).fract();
        let factor = (quantile / (1.0 - quantile)).cbrt();
        counts.duration.observe((20.0 * factor) as u64);
        counts.wait.observe(factor as u64);
    }
    counts
}

async fn time_overview(
    groups: &Groups,
    namespace: &EntityName,
    resolution: Resolution,
    since_ms: u64,
    upto_ms: u64,
) -> anyhow::Result<Duration> {
    let began = Instant::now();
    let mut sum = CallSummary::default();
    let mut next = Some(resolution.period_at(since_ms));
    while let Some(first) = next {
        let query = SummaryQuery { name: None, call_type: None, step_ms: resolution.length_ms };
        let query = CallQuery::Summary { first, last: resolution.period_at(upto_ms), query };
        let found =
            groups.query(groups.shard_of(namespace), Query::Calls { namespace: namespace.clone(), query }).await?;
        let Found::Calls(CallAnswer::Summary(page)) = found else { bail!("the shard sent no summary") };
        next = page.next;
        sum = sum.merge(page.summary);
    }
    let periods = (upto_ms - since_ms) / resolution.length_ms;
    ensure!(sum.callees.len() == FUNCTIONS && sum.buckets.len() as u64 >= periods, "the overview is incomplete");
    Ok(began.elapsed())
}
