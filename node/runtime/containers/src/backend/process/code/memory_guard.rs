//! Lets a job use the memory that nothing else needs, and ends it before the machine runs out.
//!
//! The kernel kills only after it has dropped all cached files, including the code of running programs, and may thrash
//! for minutes until then. Its OOM killer therefore only covers a job that outruns the checks here.

use std::{convert::Infallible, fs, io, path::Path, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use whisp_sandbox::Sandbox;

use super::{JobError, memory_gauge::MemoryGauge};

/// What stays available on the machine, for the code of running programs and for growth between two checks.
const MACHINE_MARGIN: u64 = 96 << 20;
/// With less below its own limit, a job would keep reading its programs from the store's disk.
const JOB_MARGIN: u64 = 16 << 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// The memory that is reclaimed at a time, and the wait for its effect.
const RECLAIM_BYTES: u64 = 32 << 20;
const RECLAIM_INTERVAL: Duration = Duration::from_millis(250);
/// Longer than an evicted app may take to exit.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Evicts unused containers that hold about this many bytes. Returns false if there are none.
pub type ReclaimMemory = Box<dyn Fn(u64) -> bool + Send>;

#[derive(Default)]
pub(in super::super) struct MemoryGuard {
    reclaim: Mutex<Option<ReclaimMemory>>,
}

impl MemoryGuard {
    pub fn set_reclaim(&self, reclaim: Option<ReclaimMemory>) {
        *self.reclaim.lock() = reclaim;
    }

    /// Returns when the job in `sandbox` must end.
    pub async fn watch(&self, sandbox: &Sandbox) -> JobError {
        let machine = MemoryGauge::of(Path::new("/proc/self"));
        let job = visible_init(sandbox).map(|init| MemoryGauge::of(Path::new(&format!("/proc/{init}"))));
        loop {
            sleep(CHECK_INTERVAL).await;
            if machine.available() < MACHINE_MARGIN {
                // A job that cannot be paused has usually exited, which the caller notices.
                let is_paused = sandbox.freeze().await.is_ok();
                if !self.make_room(&machine).await {
                    tracing::warn!("stopped a build, because the machine ran out of memory");
                    return JobError::MachineOutOfMemory;
                }
                if let Err(error) = sandbox.thaw().await
                    && is_paused
                {
                    return JobError::platform(error);
                }
            } else if job.as_ref().is_some_and(|job| job.available() < JOB_MARGIN) {
                return JobError::OutOfMemory;
            }
        }
    }

    /// Makes room for work that has no sandbox to pause.
    pub async fn keep_room(&self) -> Infallible {
        let machine = MemoryGauge::of(Path::new("/proc/self"));
        loop {
            sleep(CHECK_INTERVAL).await;
            self.make_room(&machine).await;
        }
    }

    /// Returns whether the machine has its margin again.
    async fn make_room(&self, machine: &MemoryGauge) -> bool {
        let mut deadline = Instant::now() + RECLAIM_INTERVAL;
        while machine.available() < MACHINE_MARGIN {
            let has_evicted = self.reclaim.lock().as_ref().is_some_and(|reclaim| reclaim(RECLAIM_BYTES));
            if has_evicted {
                deadline = Instant::now() + EVICTION_TIMEOUT;
            } else if Instant::now() >= deadline {
                return false;
            }
            sleep(RECLAIM_INTERVAL).await;
        }
        true
    }
}

/// Makes the kernel kill the payload of `sandbox`, and the processes that it will start, before any container.
pub(super) fn prefer_as_oom_victim(sandbox: &Sandbox) {
    let Some(init) = visible_init(sandbox) else { return };
    let raise = || -> io::Result<()> {
        let children = fs::read_to_string(format!("/proc/{init}/task/{init}/children"))?;
        children.split_whitespace().try_for_each(|pid| fs::write(format!("/proc/{pid}/oom_score_adj"), "1000"))
    };
    if let Err(error) = raise() {
        tracing::warn!(%error, "failed to raise the OOM score of a build");
    }
}

/// `None` if `/proc` belongs to another PID namespace, where the number would name another process.
fn visible_init(sandbox: &Sandbox) -> Option<i32> {
    let is_own = fs::read_link("/proc/self").ok()?.to_str()?.parse() == Ok(std::process::id());
    sandbox.root_pid().filter(|_| is_own)
}
