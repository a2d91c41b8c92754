//! Workers: the long-running processes of apps. This file lists those of one node, and `reconciler` decides which
//! they are.
//!
//! | module | job |
//! | --- | --- |
//! | `index` | the stored counts and claims, and the open sessions |
//! | `claims`, `budget` | which workers a node takes, and how much memory they may have; no I/O or clock |
//! | `round` | applies both to one app, and starts its workers |
//! | `supervisor` | runs one worker: restarts, usage and the graceful stop |

pub(crate) mod budget;
pub(crate) mod claims;
pub(crate) mod index;
pub(crate) mod round;
mod supervisor;

use std::sync::{Arc, Weak, atomic::Ordering};

use parking_lot::Mutex;
use protocol::{EntityName, FullyQualifiedName};
use serde::{Deserialize, Serialize};

pub(crate) use self::supervisor::{Worker, WorkerSpec};
use crate::launch::Launcher;
use whisp_invoke::{FULL_PAUSE, scheduler::Scheduler};

/// The workers of this node, including those that are stopping.
pub(crate) struct Workers {
    scheduler: Arc<Scheduler>,
    launcher: Arc<Launcher>,
    all: Mutex<Vec<Arc<Worker>>>,
    /// The namespaces whose trials wait for a container.
    trials: Mutex<Vec<Weak<EntityName>>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerReport {
    pub app: FullyQualifiedName,
    /// Such as `worker.1`.
    pub process: String,
    pub version: String,
    pub state: WorkerState,
    /// When it entered this state, in milliseconds since the epoch.
    pub since_ms: u64,
    pub restarts: u32,
    pub memory_mb: u32,
    /// Why it last ended or did not start.
    pub error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WorkerState {
    Starting,
    Running,
    /// It has ended or did not start, and waits for the next attempt.
    Backoff,
    /// It waits for other containers to free memory.
    NoMemory,
    Stopping,
}

impl Workers {
    pub fn new(scheduler: Arc<Scheduler>, launcher: Arc<Launcher>) -> Self {
        Self { scheduler, launcher, all: Mutex::default(), trials: Mutex::default() }
    }

    pub fn all(&self) -> Vec<Arc<Worker>> {
        self.all.lock().clone()
    }

    pub fn reports(&self, namespace: &EntityName) -> Vec<WorkerReport> {
        let all = self.all.lock();
        all.iter().filter(|worker| worker.namespace() == namespace).map(|worker| worker.report()).collect()
    }

    /// Until the result is dropped, the workers of `namespace` make room even if they have just stopped for a release command.
    pub fn announce_trial(&self, namespace: &EntityName) -> Arc<EntityName> {
        let announcement = Arc::new(namespace.clone());
        let mut trials = self.trials.lock();
        trials.retain(|trial| trial.strong_count() > 0);
        trials.push(Arc::downgrade(&announcement));
        announcement
    }

    fn has_trial(&self, namespace: &EntityName) -> bool {
        self.trials.lock().iter().filter_map(Weak::upgrade).any(|trial| *trial == *namespace)
    }

    /// How many containers the workers hold. Cheap.
    pub fn leases(&self) -> usize {
        self.scheduler.forwarder.worker_leases.load(Ordering::Relaxed)
    }

    /// Waits until no worker is left that `matches`.
    pub async fn ended(&self, matches: impl Fn(&Worker) -> bool) {
        while self.all().iter().any(|worker| matches(worker)) {
            tokio::time::sleep(FULL_PAUSE).await;
        }
    }
}
