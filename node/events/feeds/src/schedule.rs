//! Runs a feed whose timer has expired.

use std::{sync::Arc, time::Duration};

use whisp_base::clock;

use crate::{
    app_schedules::versions,
    context::{Context, Unavailable},
    cursor::{Cursor, Halt, current_owner},
    host::Rules,
    monitor::Monitor,
    owner::Owner,
    source::{Batch, Delivery, End, Event, Schedule},
    subscription::{Loaded, Subscription, after},
};

/// Frees the run's permit for other feeds while a shard has no leader.
const RUN_TIMEOUT: Duration = Duration::from_secs(10);
/// Each run reads the shard, so a feed that cannot fire waits at least this long.
const MIN_RETRY: Duration = Duration::from_millis(500);
const ERROR_RETRY: Duration = Duration::from_secs(5);

const RESTORED: &str =
    "Skipped the ticks from the backup until its restore, because the old cluster may have fired them.";

/// A schedule waits for a clock that was set back by at most this much, so that no tick fires twice.
const MAX_SETBACK_MS: u64 = 5 * 60_000;

/// Whether `time_ms` came from a clock that was far ahead. During a dispute, the latest clock may be the right one.
pub(crate) fn is_in_future(time_ms: u64) -> bool {
    time_ms > clock::latest_ms() + MAX_SETBACK_MS
}

/// The time after which a schedule that begins at `now_ms` has ticks. By the earliest of disputed clocks, it might fire
/// for ticks from before it existed.
pub(crate) fn start_at(now_ms: u64) -> u64 {
    let (_, spread_ms) = clock::unix_ms_with_spread();
    now_ms + spread_ms
}

/// Fires what is due, and returns the time of the next run, if there is one.
pub(crate) async fn run(context: &Arc<Context>, key: Arc<str>, monitor: &Monitor) -> Option<u64> {
    let timed_out = |_| Err(Unavailable(protocol::messages::NOT_CONFIRMED.to_owned()).into());
    match tokio::time::timeout(RUN_TIMEOUT, run_once(context, key)).await.unwrap_or_else(timed_out) {
        Ok(next) => {
            monitor.active();
            next
        }
        Err(Halt::Paused { reason, retry_after }) => {
            monitor.paused(reason);
            Some(after(retry_after.max(MIN_RETRY)))
        }
        Err(Halt::Superseded) => Some(after(MIN_RETRY)),
        Err(Halt::Failed(error)) => {
            monitor.failed(error);
            Some(after(ERROR_RETRY))
        }
    }
}

/// When a newly assigned feed must first run. Blocking.
///
/// The local replica of the shard may lag or be absent. That only makes the run early, and it saves a query for each
/// of the idle alarms that a node takes over.
pub(crate) fn first_run(context: &Context, loaded: &Loaded, schedule: &dyn Schedule) -> Result<u64, Unavailable> {
    let shard = context.groups.store().shard(context.groups.shard_of(loaded.spec().namespace()));
    let state = shard.feed(loaded.spec().id)?.unwrap_or_default();
    let from = loaded.subscription.fired_until(&state.position);
    let next = schedule.next(&loaded.feed, from);
    Ok(next.ok().filter(|_| state.remaining == 0 && !is_in_future(from)).unwrap_or(0))
}

async fn run_once(context: &Arc<Context>, key: Arc<str>) -> Result<Option<u64>, Halt> {
    let read = move |context: &Context| {
        let Some(loaded) = context.load(&key)? else { return Ok(None) };
        Ok(Some((context.owner_of(&loaded)?, loaded, context.groups.restored_ms()?)))
    };
    let Some((owner, loaded, restored_ms)) = context.read_latest(read).await? else { return Ok(None) };
    if owner == Owner::Deleted {
        context.delete_orphan(&loaded).await?;
        return Ok(None);
    }
    let Delivery::Schedule(schedule) = loaded.source.delivery() else { return Err(Halt::Superseded) };

    if loaded.spec().is_app_schedule() {
        versions::check_current(context, &loaded.spec().trigger).await?;
    }
    let mut cursor = Cursor::open(context, &loaded).await?;
    cursor.flush().await?;
    let (mut from, now) = (loaded.subscription.fired_until(cursor.position()), clock::unix_ms());
    if is_in_future(from) {
        let gap = "The clock was set back, so the schedule continues from the present. Ticks may fire a second time.";
        cursor.offer(Batch { events: vec![Event::Gap(gap.to_owned())], position: now.to_string() })?;
        cursor.flush().await?;
        if loaded.subscription.ticks_after_ms > now {
            context
                .replace(loaded.revision, &Subscription { ticks_after_ms: now, ..loaded.subscription.clone() })
                .await?;
        }
        return Ok(Some(after(MIN_RETRY)));
    }
    // A restore in the future had a wrong clock, and must not hold back the ticks until then.
    if let Some(restored_ms) = restored_ms.filter(|restored_ms| (from..=now).contains(restored_ms))
        && schedule.next(&loaded.feed, from).is_ok_and(|tick| tick <= restored_ms)
        && schedule.repeats(&loaded.feed)
    {
        cursor.offer(Batch { events: vec![Event::Gap(RESTORED.to_owned())], position: restored_ms.to_string() })?;
        cursor.flush().await?;
        from = restored_ms;
    }
    if schedule.next(&loaded.feed, from).is_ok_and(|tick| tick <= now) {
        let (events, position) = schedule.due(&loaded.feed, from, now);
        if position <= from {
            return Err(Halt::Failed(format!("the schedule does not advance beyond {from}")));
        }
        cursor.offer(Batch { events, position: position.to_string() })?;
        cursor.flush().await?;
    }
    match schedule.next(&loaded.feed, loaded.subscription.fired_until(cursor.position())) {
        Ok(tick) => Ok(Some(tick)),
        Err(end) => finish(context, &loaded, end).await.map(|()| None),
    }
}

/// The end follows from the committed position, so the next owner repeats this if it is interrupted.
async fn finish(context: &Arc<Context>, loaded: &Loaded, end: End) -> Result<(), Halt> {
    current_owner(context, loaded).await?.ok_or(Halt::Superseded)?;
    let rules = match end {
        End::Disable(reason) => return Ok(context.disable(loaded, reason).await.map(drop)?),
        End::DeleteTrigger => Rules::Keep,
        End::DeleteTriggerAndRules => Rules::Delete,
    };
    context.host.delete_trigger(&loaded.feed.trigger, rules).await.map_err(Halt::Failed)
}
