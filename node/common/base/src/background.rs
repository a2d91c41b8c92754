//! Supervises the node's background loops (decision 0050).
//!
//! A [`BackgroundLoop`] restarts after a panic, and the panic becomes a problem that operators see. Like the panic hook,
//! the state of the loops belongs to the process.
//!
//! | file in `background/` | contents |
//! | --- | --- |
//! | `loops.rs` | the name and scope of every loop |
//! | `queue.rs` | the keys that have changed |
//! | `controller.rs` | a loop that reconciles those keys, and retries them |
//! | `isolation.rs` | setting aside a key that panics |
//! | `report.rs` | metrics, and the description of recent panics |
//! | `planted.rs` | the panics that tests inject |

mod controller;
mod isolation;
pub mod loops;
mod planted;
mod queue;
mod report;
#[cfg(test)]
mod tests;

use std::{
    error::Error,
    future::poll_fn,
    panic::{AssertUnwindSafe, resume_unwind},
    sync::atomic::Ordering,
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::{
    runtime::Handle,
    sync::Mutex,
    task::JoinHandle,
    time::{Instant, sleep},
};

pub use self::{
    controller::Controller,
    queue::{Changes, WorkQueue},
    report::{LoopMetrics, recent_panics},
};
use self::{isolation::SetAsideKeys, report::Stats};
use crate::{backoff::Backoff, task};

/// The usual interval between full passes. They only repair what a bug has lost, so they are rare.
pub const FULL_PASS_INTERVAL: Duration = Duration::from_secs(600);
/// For a loop or a key that has panicked.
const PANIC_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(60));
/// For a pass that has failed. The usual cause is an election, so the delay adds to the failover time.
const ERROR_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// Why a pass must be repeated.
pub type PassError = Box<dyn Error + Send + Sync>;

/// Where a loop runs. `whisp_cluster::raft::leadership` starts and stops the loops of leaders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoopScope {
    Node,
    MetaLeader,
    ShardLeader,
}

/// One kind of background loop. Several instances may run, such as one for each shard.
pub struct BackgroundLoop {
    pub name: &'static str,
    pub scope: LoopScope,
    stats: Stats,
    set_aside: SetAsideKeys,
}

impl BackgroundLoop {
    const fn new(name: &'static str, scope: LoopScope) -> Self {
        Self { name, scope, stats: Stats::new(), set_aside: SetAsideKeys::new() }
    }

    /// Supervises `run` in a new task. Each start gets a clone of `state`.
    pub fn spawn<S, F>(
        &'static self,
        runtime: &Handle,
        state: S,
        run: impl Fn(S) -> F + Send + 'static,
    ) -> JoinHandle<()>
    where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        task::spawn_on(runtime, self.supervise(move || run(state.clone())))
    }

    /// Runs the future from `start` until it returns, and starts another after a panic.
    pub fn supervise<'a, F>(&'static self, mut start: impl FnMut() -> F + Send + 'a) -> BoxFuture<'a, ()>
    where
        F: Future<Output = ()> + Send + 'a,
    {
        self.supervise_boxed(Box::new(move || start().boxed()))
    }

    /// Like [`Self::supervise`], for a loop whose mutable `state` survives a panic.
    pub fn supervise_with<S: Send + 'static>(
        &'static self,
        state: S,
        run: impl Fn(&mut S) -> BoxFuture<'_, ()> + Send + Sync + 'static,
    ) -> BoxFuture<'static, ()> {
        let state = Mutex::new(state);
        Box::pin(async move { self.supervise(|| async { run(&mut *state.lock().await).await }).await })
    }

    fn supervise_boxed<'a>(
        &'static self,
        mut start: Box<dyn FnMut() -> BoxFuture<'a, ()> + Send + 'a>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut backoff = PANIC_BACKOFF;
            loop {
                let began = Instant::now();
                let run = async { self.measure(planted::in_loop(self.name, start())).await };
                let Err(panic) = AssertUnwindSafe(run).catch_unwind().await else { return };
                self.report_panic(panic, None);
                sleep(backoff.restart_delay(began.elapsed())).await;
            }
        })
    }

    async fn measure(&self, mut run: BoxFuture<'_, ()>) {
        let _running = self.stats.count_running();
        poll_fn(|context| {
            let began = Instant::now();
            let poll = run.poll_unpin(context);
            self.stats.busy_ns.fetch_add(began.elapsed().as_nanos() as u64, Ordering::Relaxed);
            poll
        })
        .await;
    }

    /// Repeats `pass` with backoff until it succeeds.
    pub async fn retry<T, F: Future<Output = Result<T, PassError>>>(&self, mut pass: impl FnMut() -> F) -> T {
        let mut backoff = ERROR_BACKOFF;
        loop {
            match pass().await {
                Ok(output) => return output,
                Err(error) => self.report_failure(&error, backoff.failures() + 1),
            }
            backoff.sleep().await;
        }
    }
}

/// Runs a loop's `work` on the blocking pool, and passes a panic on to the supervisor.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match task::blocking(work).await {
        Ok(output) => output,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        // The runtime is shutting down, and will drop the caller.
        Err(_) => std::future::pending().await,
    }
}
