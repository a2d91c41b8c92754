//! Load: clients that call as fast as they are answered (closed loop) or at a fixed rate (open loop).

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::Rc,
    time::{Duration, Instant},
};

use anyhow::{Context, anyhow, bail};
use hdrhistogram::Histogram;
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use tokio::{io::unix::AsyncFd, sync::Notify, task::JoinSet};

use crate::endpoint::{Connection, Endpoint};
pub use crate::endpoint::{Requests, Target};

/// A system that fails so often is not measured.
const MAX_FAILURES: u64 = 1_000;

/// What one loop saw.
pub struct Sample {
    /// Nanoseconds of good calls.
    pub latency: Histogram<u64>,
    pub elapsed: Duration,
    /// All calls that were answered, those before and after the measured time included.
    pub answered: u64,
    pub failures: u64,
    pub first_failure: Option<String>,
}

impl Sample {
    pub(crate) fn new() -> Sample {
        Sample { latency: histogram(), elapsed: Duration::ZERO, answered: 0, failures: 0, first_failure: None }
    }

    /// Good calls per second.
    #[must_use]
    pub fn rate(&self) -> f64 {
        self.latency.len() as f64 / self.elapsed.as_secs_f64()
    }

    /// Adds what other clients saw in the same time.
    ///
    /// # Errors
    /// If the two count differently.
    pub fn join(&mut self, other: &Sample) -> anyhow::Result<()> {
        self.latency.add(&other.latency)?;
        self.answered += other.answered;
        self.failures += other.failures;
        self.first_failure = self.first_failure.take().or_else(|| other.first_failure.clone());
        Ok(())
    }

    fn fail(&mut self, why: String) -> anyhow::Result<()> {
        self.failures += 1;
        self.first_failure.get_or_insert(why);
        if self.failures < MAX_FAILURES {
            return Ok(());
        }
        bail!("{MAX_FAILURES} calls failed, the first: {}", self.first_failure.as_deref().unwrap_or_default())
    }
}

/// Nanoseconds up to a minute, three digits.
#[must_use]
pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 60_000_000_000, 3).expect("constant bounds are in range")
}

/// `clients` call one after another for `warm_up` without being measured, then for `duration`.
///
/// A call counts if it ends within the measured time, whenever it began. If none does, that time is extended until the
/// calls in flight have ended.
///
/// # Errors
/// If no connection can be made, or 1,000 calls failed.
pub async fn closed_loop(
    endpoint: &impl Endpoint,
    clients: u32,
    warm_up: Duration,
    duration: Duration,
) -> anyhow::Result<Sample> {
    let mut connections = Vec::new();
    for _ in 0..clients {
        connections.push(endpoint.connect().await?);
    }
    let measured_from = Instant::now() + warm_up;
    let until = measured_from + duration;
    let sample = Rc::new(RefCell::new(Sample { elapsed: duration, ..Sample::new() }));
    let mut tasks = JoinSet::new();
    for (client, mut connection) in (0..).zip(connections) {
        let sample = sample.clone();
        tasks.spawn_local(async move {
            for turn in 0.. {
                let start = Instant::now();
                let outcome = connection.call(client, turn).await;
                let mut sample = sample.borrow_mut();
                sample.answered += 1;
                let is_extended = sample.latency.is_empty() || sample.elapsed > duration;
                match outcome {
                    Ok(end) if end >= measured_from && (end <= until || is_extended) => {
                        sample.latency.saturating_record((end - start).as_nanos() as u64);
                        sample.elapsed = duration.max(end - measured_from);
                    }
                    Ok(_) => {}
                    Err(why) => sample.fail(why)?,
                }
                if Instant::now() >= until {
                    break;
                }
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = tasks.join_next().await {
        ended.context("a client ended early")??;
    }
    Ok(sample.replace(Sample::new()))
}

/// `clients` make `calls` calls in total, as fast as they are answered. Turns are numbered across all clients.
///
/// # Errors
/// If no connection can be made, or any call fails.
pub(crate) async fn burst(endpoint: &impl Endpoint, clients: u32, calls: u64) -> anyhow::Result<Sample> {
    let started = Instant::now();
    let turns = Rc::new(RefCell::new(0..calls));
    let sample = Rc::new(RefCell::new(Sample::new()));
    let mut tasks = JoinSet::new();
    for client in 0..clients {
        let mut connection = endpoint.connect().await?;
        let (turns, sample) = (turns.clone(), sample.clone());
        let next_turn = move || turns.borrow_mut().next();
        tasks.spawn_local(async move {
            while let Some(turn) = next_turn() {
                let start = Instant::now();
                let end = connection.call(client, turn).await.map_err(|why| anyhow!("a call failed: {why}"))?;
                let mut sample = sample.borrow_mut();
                sample.answered += 1;
                sample.latency.saturating_record((end - start).as_nanos() as u64);
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = tasks.join_next().await {
        ended.context("a client ended early")??;
    }
    Ok(Sample { elapsed: started.elapsed(), ..sample.replace(Sample::new()) })
}

/// One client calls for `duration`, and then until its last call is answered: that one counts too, so there is at least
/// one however long it takes.
///
/// # Errors
/// If no connection can be made, no call is answered well, or 1,000 calls failed.
pub async fn one_client(target: &Target, duration: Duration) -> anyhow::Result<Sample> {
    let mut caller = target.connect().await?;
    let mut sample = Sample::new();
    let started = Instant::now();
    for turn in 0.. {
        let start = Instant::now();
        let outcome = caller.call(0, turn).await;
        sample.answered += 1;
        match outcome {
            Ok(end) => sample.latency.saturating_record((end - start).as_nanos() as u64),
            Err(why) => sample.fail(why)?,
        }
        sample.elapsed = started.elapsed();
        if sample.elapsed >= duration {
            break;
        }
    }
    if sample.latency.is_empty() {
        bail!("no call was answered well, the first: {}", sample.first_failure.unwrap_or_default());
    }
    Ok(sample)
}

/// Calls `rate` times per second on `connections`, whether or not earlier calls were answered.
///
/// Latency counts from the moment a call was due, so waiting for a free connection counts as well.
///
/// # Errors
/// If no connection can be made, or 1,000 calls failed.
pub async fn open_loop(
    target: &Target,
    rate: u32,
    connections: u32,
    warm_up: Duration,
    duration: Duration,
) -> anyhow::Result<Sample> {
    let started = Instant::now();
    let (measured_from, until) = (started + warm_up, started + warm_up + duration);
    let due = Rc::new(Due::default());
    let sample = Rc::new(RefCell::new(Sample::new()));
    let mut tasks = JoinSet::new();
    for client in 0..connections {
        let (target, sample, due) = (target.clone(), sample.clone(), due.clone());
        tasks.spawn_local(async move {
            let mut caller = target.connect().await?;
            for turn in 0.. {
                let Some(start) = due.next().await else { break };
                let outcome = caller.call(client, turn).await;
                let took = start.elapsed();
                let mut sample = sample.borrow_mut();
                sample.answered += 1;
                match outcome {
                    Ok(_) if start >= measured_from => sample.latency.saturating_record(took.as_nanos() as u64),
                    Ok(_) => {}
                    Err(why) => sample.fail(why)?,
                }
            }
            anyhow::Ok(())
        });
    }
    let offered = offer(&due, rate, started, until).await;
    due.close();
    while let Some(ended) = tasks.join_next().await {
        ended.context("a client ended early")??;
    }
    offered?;
    let mut sample = sample.replace(Sample::new());
    // Answers after the last call was due count as time: a backlog must not look like throughput.
    sample.elapsed = measured_from.elapsed().max(duration);
    Ok(sample)
}

/// Makes calls due at their times. A timer of the kernel, because tokio's are rounded to milliseconds.
async fn offer(due: &Due, rate: u32, started: Instant, until: Instant) -> anyhow::Result<()> {
    let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
    let timer = rustix::time::timerfd_create(TimerfdClockId::Monotonic, flags).context("no timer")?;
    let period = Timespec { tv_sec: 0, tv_nsec: i64::from(1_000_000_000 / rate.max(2)) };
    let every = Itimerspec { it_interval: period, it_value: period };
    rustix::time::timerfd_settime(&timer, TimerfdTimerFlags::empty(), &every).context("the timer does not start")?;
    // SAFETY: an owned descriptor stays open and the same for as long as `timer` lives.
    let timer = unsafe { AsyncFd::register(timer) }?;
    for offered in 0.. {
        let at = started + Duration::from_secs(1) * offered / rate;
        if at >= until {
            break;
        }
        while Instant::now() < at {
            let mut ready = timer.readable().await?;
            let _ = ready.try_io(|timer| Ok(rustix::io::read(timer, &mut [0u8; 8])?));
        }
        due.push(at);
    }
    Ok(())
}

/// Calls that are due and not begun, oldest first.
#[derive(Default)]
struct Due {
    waiting: RefCell<VecDeque<Instant>>,
    closed: Cell<bool>,
    changed: Notify,
}

impl Due {
    fn push(&self, at: Instant) {
        self.waiting.borrow_mut().push_back(at);
        self.changed.notify_one();
    }

    fn close(&self) {
        self.closed.set(true);
        self.changed.notify_waiters();
    }

    /// `None`: closed, and every call was begun.
    async fn next(&self) -> Option<Instant> {
        loop {
            // Registered before looking, so that a close in between is not missed; one thread, so that a push is not.
            let changed = self.changed.notified();
            if let Some(at) = self.waiting.borrow_mut().pop_front() {
                return Some(at);
            }
            if self.closed.get() {
                return None;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::UnixListener,
        task::LocalSet,
    };

    use super::*;
    use crate::http::Address;

    /// Answers every read with `status` after `delay`.
    fn serve(path: &std::path::Path, status: u16, delay: Duration) -> std::io::Result<()> {
        let listener = UnixListener::bind(path)?;
        tokio::task::spawn_local(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                tokio::task::spawn_local(async move {
                    let mut inbox = [0; 1024];
                    while stream.read(&mut inbox).await.is_ok_and(|read| read > 0) {
                        tokio::time::sleep(delay).await;
                        let answer = format!("HTTP/1.1 {status} X\r\nContent-Length: 2\r\n\r\n{{}}");
                        if stream.write_all(answer.as_bytes()).await.is_err() {
                            break;
                        }
                    }
                });
            }
        });
        Ok(())
    }

    fn with_server<F: Future<Output = anyhow::Result<()>>>(
        status: u16,
        delay: Duration,
        body: impl FnOnce(Target) -> F,
    ) -> anyhow::Result<()> {
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("socket");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        LocalSet::new().block_on(&runtime, async {
            serve(&path, status, delay)?;
            body(Target::fixed(Address::Unix(path.clone()), crate::http::request("POST", "/", None, b"{}"), 200)).await
        })
    }

    #[test]
    fn a_burst_makes_exactly_its_calls() -> anyhow::Result<()> {
        with_server(200, Duration::ZERO, |target| async move {
            let sample = burst(&target, 4, 10).await?;
            assert_eq!((sample.answered, sample.latency.len()), (10, 10));
            Ok(())
        })
    }

    #[test]
    fn a_burst_fails_if_a_call_is_refused() -> anyhow::Result<()> {
        with_server(429, Duration::ZERO, |target| async move {
            let error = burst(&target, 4, 1).await.err().context("the refusal counted as work")?;
            assert_eq!(error.to_string(), "a call failed: 429 {}");
            Ok(())
        })
    }

    #[test]
    fn an_open_loop_charges_the_wait_for_a_connection() -> anyhow::Result<()> {
        // One connection that answers after 10 ms can carry 100 of 200 calls per second: half of a second's worth waits.
        with_server(200, Duration::from_millis(10), |target| async move {
            let sample = open_loop(&target, 200, 1, Duration::ZERO, Duration::from_millis(500)).await?;
            assert_eq!(sample.latency.len(), 100);
            assert!(sample.latency.max() > 300_000_000, "{}", sample.latency.max());
            assert!(sample.rate() < 120.0, "{}", sample.rate());
            Ok(())
        })
    }

    #[test]
    fn a_closed_loop_measures_calls_that_are_longer_than_its_round() -> anyhow::Result<()> {
        with_server(200, Duration::from_millis(50), |target| async move {
            let sample = closed_loop(&target, 2, Duration::from_millis(5), Duration::from_millis(10)).await?;
            assert_eq!((sample.latency.len(), sample.answered), (2, 2));
            Ok(())
        })
    }

    #[test]
    fn a_closed_loop_counts_only_good_answers() -> anyhow::Result<()> {
        with_server(200, Duration::ZERO, |target| async move {
            let sample = closed_loop(&target, 2, Duration::ZERO, Duration::from_millis(100)).await?;
            assert!(!sample.latency.is_empty() && sample.failures == 0);
            Ok(())
        })?;
        with_server(200, Duration::from_millis(50), |target| async move {
            let sample = one_client(&target, Duration::from_millis(10)).await?;
            assert!(sample.latency.len() == 1 && sample.elapsed >= Duration::from_millis(50));
            Ok(())
        })?;
        with_server(503, Duration::from_millis(20), |target| async move {
            let sample = closed_loop(&target, 2, Duration::ZERO, Duration::from_millis(100)).await?;
            assert_eq!(sample.latency.len(), 0);
            assert!(sample.failures > 0);
            assert_eq!(sample.first_failure.as_deref(), Some("503 {}"));
            Ok(())
        })
    }
}
