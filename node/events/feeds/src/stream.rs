//! Runs a feed whose events come from a connector or a change log, and restarts it after errors.

use std::{convert::Infallible, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use whisp_base::backoff::Backoff;

use crate::{
    context::{Context, Unavailable},
    cursor::{Cursor, Halt},
    monitor::Monitor,
    notices, secrets,
    source::Source,
    sources::{incidents::IncidentSource, state},
    subscription::Spec,
};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// A stream that lasted this long restarts with the shortest delay.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// Runs until the supervisor drops it.
pub(crate) async fn run(context: &Arc<Context>, key: Arc<str>, monitor: &Arc<Monitor>) -> Infallible {
    let mut backoff = BACKOFF;
    loop {
        let (began, mut has_advanced) = (Instant::now(), false);
        let Err(halt) = connect(context, Arc::clone(&key), monitor, &mut has_advanced).await;
        if has_advanced || began.elapsed() > STABLE_AFTER {
            backoff.reset();
        }
        match halt {
            Halt::Paused { reason, retry_after } => {
                monitor.paused(reason);
                sleep(retry_after).await;
                monitor.connecting();
                continue;
            }
            Halt::Superseded => monitor.connecting(),
            Halt::Failed(error) => monitor.failed(error),
        }
        // Jitter keeps the feeds of one server from reconnecting together.
        sleep(backoff.next_delay().mul_f64(rand::random_range(0.5..1.0))).await;
    }
}

/// One connection, from the committed position. `has_advanced` tells whether it committed events or left another
/// position.
async fn connect(
    context: &Arc<Context>,
    key: Arc<str>,
    monitor: &Arc<Monitor>,
    has_advanced: &mut bool,
) -> Result<Infallible, Halt> {
    let loaded = context.read(move |context| context.load(&key)).await?.ok_or(Halt::Superseded)?;
    if let Some(problem) = secrets::problem(&loaded.secrets) {
        return Err(Halt::Failed(problem.clone()));
    }
    let mut cursor = Cursor::open(context, &loaded).await?;
    if flush(&mut cursor, monitor).await? {
        monitor.connecting();
    }
    if loaded.source.name() == IncidentSource.name() {
        return notices::follow(context, loaded.spec().namespace(), cursor, monitor).await;
    }
    if loaded.watch().is_some() {
        return follow_changes(context, loaded.spec(), cursor, monitor).await;
    }
    let mut stream = context.connectors.stream(loaded.source, &loaded.feed, cursor.position(), Arc::clone(monitor));
    let (start, mut had_events) = (cursor.position().clone(), false);
    loop {
        let batch = stream.next_batch().await?;
        let has_events = !batch.events.is_empty();
        cursor.offer(batch)?;
        let was_paused = flush(&mut cursor, monitor).await?;
        stream.acknowledge();
        // A source may store a position before it is connected.
        if has_events || was_paused {
            monitor.active();
        }
        had_events |= has_events;
        *has_advanced = had_events || *cursor.position() != start;
    }
}

/// Fires the events of the feed's change log. Each commit trims the log.
async fn follow_changes(
    context: &Context,
    spec: &Spec,
    mut cursor: Cursor<'_>,
    monitor: &Monitor,
) -> Result<Infallible, Halt> {
    let mut lag = None;
    loop {
        monitor.active();
        monitor.connected(lag);
        let after = cursor.position().parse().unwrap_or(0);
        let read = context.groups.changes(spec.namespace(), spec.id, after).await.map_err(Unavailable::from)?;
        let events = read.ok_or(Halt::Superseded)?;
        lag = Some(events.remaining);
        if !events.events.is_empty() {
            monitor.connected(Some(events.remaining + events.events.len() as u64));
            cursor.offer(state::batch(events))?;
            flush(&mut cursor, monitor).await?;
        }
    }
}

/// Waits out every pause, and returns whether there was one. The source gets no acknowledgement meanwhile.
pub(crate) async fn flush(cursor: &mut Cursor<'_>, monitor: &Monitor) -> Result<bool, Halt> {
    let mut was_paused = false;
    loop {
        match cursor.flush().await {
            Err(Halt::Paused { reason, retry_after }) => {
                was_paused = true;
                monitor.paused(reason);
                sleep(retry_after).await;
            }
            outcome => return outcome.map(|()| was_paused),
        }
    }
}
