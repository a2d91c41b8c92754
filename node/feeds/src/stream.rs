//! Runs a feed whose events come from a connector, and restarts it after errors.

use std::{convert::Infallible, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    context::Context,
    cursor::{Cursor, Halt},
    monitor::Monitor,
};

const FIRST_RETRY: Duration = Duration::from_millis(250);
const LAST_RETRY: Duration = Duration::from_secs(30);
/// A stream that lasted this long restarts with [`FIRST_RETRY`].
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// Runs until the supervisor drops it.
pub(crate) async fn run(context: &Arc<Context>, key: Arc<str>, monitor: &Arc<Monitor>) -> Infallible {
    let mut backoff = FIRST_RETRY;
    loop {
        let (began, mut batches) = (Instant::now(), 0);
        let Err(halt) = connect(context, Arc::clone(&key), monitor, &mut batches).await;
        if batches > 0 || began.elapsed() > STABLE_AFTER {
            backoff = FIRST_RETRY;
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
        sleep(backoff.mul_f64(rand::random_range(0.5..1.0))).await;
        backoff = (backoff * 2).min(LAST_RETRY);
    }
}

/// One connection, from the committed position. `batches` counts those that it commits.
async fn connect(
    context: &Arc<Context>,
    key: Arc<str>,
    monitor: &Arc<Monitor>,
    batches: &mut u64,
) -> Result<Infallible, Halt> {
    let loaded = context.read(move |context| context.load(&key)).await?.ok_or(Halt::Superseded)?;
    let mut cursor = Cursor::open(context, &loaded).await?;
    if flush(&mut cursor, monitor).await? {
        monitor.connecting();
    }
    let mut stream = context.connectors.stream(loaded.source, &loaded.feed, cursor.position(), Arc::clone(monitor));
    loop {
        cursor.offer(stream.next_batch().await?)?;
        flush(&mut cursor, monitor).await?;
        stream.acknowledge();
        monitor.active();
        *batches += 1;
    }
}

/// Waits out every pause, and returns whether there was one. The source gets no acknowledgement meanwhile.
async fn flush(cursor: &mut Cursor<'_>, monitor: &Monitor) -> Result<bool, Halt> {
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
