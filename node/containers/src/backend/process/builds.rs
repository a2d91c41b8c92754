//! Builds an action when it is deployed: installs its dependencies and compiles it, in a sandbox.
//!
//! `runtime/build_job.rs` runs in the sandbox and starts `launchers/build.js` or `launchers/build.py`.

use std::{
    collections::BTreeMap,
    io::{Read, Seek},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::{ByteSize, ErrorCode, app::App};
use serde::Serialize;
use tokio::sync::{Semaphore, SemaphorePermit};
use whisp_base::task;

use super::code::{BuildJob, Jobs, Launcher};
use crate::runtime::build_job::{Source, source_in};

const LOG_TARGET: &str = "node::containers::backend::process::builds";

/// Builds that may wait on a node, and builds that one namespace may have running or waiting. Each holds its source.
const MAX_WAITING: usize = 8;
const MAX_PER_NAMESPACE: usize = 4;

/// Settings of the `[builds]` section.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BuildOptions {
    pub concurrency: usize,
    /// Of one build. Half of it can be files.
    pub memory: ByteSize,
    /// For a build, and separately for its wait in the queue.
    pub timeout: Duration,
    /// Zipped, including the source.
    pub max_output: ByteSize,
}

impl Default for BuildOptions {
    fn default() -> Self {
        let timeout = Duration::from_secs(600);
        Self { concurrency: 1, memory: ByteSize::mib(4096), timeout, max_output: ByteSize::mib(256) }
    }
}

/// Everything but the source that determines a build's output. The build script reads it as JSON.
#[derive(Debug, Clone, Serialize)]
pub struct Plan {
    pub kind: String,
    /// Whether the source is an archive rather than a single TypeScript file.
    pub binary: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub main: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<App>,
    /// May hold secrets.
    pub env: Vec<(String, String)>,
}

/// Why there is no output. The messages are for the user.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error("This node cannot build {0} because it lacks that interpreter. Deploy through a node that has it.")]
    NoInterpreter(String),
    #[error("Too many builds are running or waiting; {0}. Try again later.")]
    Busy(String),
    /// With the last lines of its output.
    #[error("The build failed: {}", .0.last().map_or("it gave no output", String::as_str))]
    Failed(Vec<String>),
    #[error("The node could not run the build. Try again later.")]
    Platform,
}

impl BuildError {
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NoInterpreter(_) | Self::Failed(_) => ErrorCode::BadRequest,
            Self::Busy(_) => ErrorCode::TooManyRequests,
            Self::Platform => ErrorCode::Unavailable,
        }
    }

    fn platform(error: impl std::fmt::Display) -> Self {
        tracing::warn!(target: LOG_TARGET, %error, "failed to run a build");
        Self::Platform
    }
}

pub struct Builder {
    jobs: Arc<Jobs>,
    /// By kind.
    launchers: BTreeMap<String, Launcher>,
    options: BuildOptions,
    queue: Queue,
}

impl Builder {
    pub(super) fn new(jobs: Arc<Jobs>, launchers: BTreeMap<String, Launcher>, options: BuildOptions) -> Self {
        Self { jobs, launchers, options, queue: Queue::new(options.concurrency) }
    }

    pub fn options(&self) -> BuildOptions {
        self.options
    }

    /// Waits until `namespace` may build. Keep the permit while the output is in memory.
    ///
    /// # Errors
    /// [`BuildError::Busy`]
    pub async fn admit(&self, namespace: &str) -> Result<BuildPermit<'_>, BuildError> {
        self.queue.admit(namespace, self.options.timeout).await
    }

    /// Returns a zip of the built project, in which [`source_in`] finds `source`. Dropping the future ends the build.
    ///
    /// # Errors
    /// [`BuildError`]
    pub async fn build(&self, _permit: &BuildPermit<'_>, plan: &Plan, source: Bytes) -> Result<Vec<u8>, BuildError> {
        let launcher = self.launchers.get(&plan.kind).ok_or_else(|| BuildError::NoInterpreter(plan.kind.clone()))?;
        let BuildOptions { memory, timeout, max_output, .. } = self.options;
        let sandbox = self.jobs.sandbox("build", memory).await.map_err(BuildError::platform)?;
        let job = BuildJob {
            launcher,
            plan: serde_json::to_value(plan).map_err(BuildError::platform)?,
            source: if plan.binary { Source::Archive } else { Source::Text },
            code: source.clone(),
            max_output,
            timeout,
        };
        let (exit, mut zip) = self.jobs.build(sandbox, job).await.map_err(BuildError::platform)?;
        if exit.code != Some(0) {
            return Err(BuildError::Failed(exit.output.lines().map(str::to_owned).collect()));
        }
        // The project's own scripts could have written to the file.
        let read = move || {
            let size = zip.metadata()?.len().min(max_output.bytes());
            let mut output = Vec::with_capacity(size as usize);
            zip.rewind()?;
            zip.take(size).read_to_end(&mut output)?;
            std::io::Result::Ok((source_in(&output, source.len()) == Some(&source[..])).then_some(output))
        };
        let output = task::blocking(read).await.map_err(BuildError::platform)?.map_err(BuildError::platform)?;
        output.ok_or_else(|| BuildError::Failed(vec!["a script of the project overwrote the output".to_owned()]))
    }
}

/// First come, first served.
struct Queue {
    running: Semaphore,
    capacity: usize,
    /// The namespace of each build that runs or waits.
    admitted: Mutex<Vec<String>>,
}

/// A build's place in the queue and, after the wait, among the running ones.
pub struct BuildPermit<'a> {
    queue: &'a Queue,
    namespace: String,
    running: Option<SemaphorePermit<'a>>,
}

impl Queue {
    fn new(concurrency: usize) -> Self {
        Self { running: Semaphore::new(concurrency), capacity: concurrency + MAX_WAITING, admitted: Mutex::default() }
    }

    async fn admit(&self, namespace: &str, timeout: Duration) -> Result<BuildPermit<'_>, BuildError> {
        let mut permit = self.enter(namespace)?;
        let running = tokio::time::timeout(timeout, self.running.acquire()).await;
        let running = running.map_err(|_| BuildError::Busy(format!("this one waited {} s", timeout.as_secs())))?;
        permit.running.replace(running.map_err(BuildError::platform)?);
        Ok(permit)
    }

    fn enter(&self, namespace: &str) -> Result<BuildPermit<'_>, BuildError> {
        let mut admitted = self.admitted.lock();
        if admitted.iter().filter(|other| *other == namespace).count() >= MAX_PER_NAMESPACE {
            return Err(BuildError::Busy(format!("a namespace may have {MAX_PER_NAMESPACE} on a node")));
        }
        if admitted.len() >= self.capacity {
            return Err(BuildError::Busy(format!("a node queues {MAX_WAITING}")));
        }
        admitted.push(namespace.to_owned());
        Ok(BuildPermit { queue: self, namespace: namespace.to_owned(), running: None })
    }
}

impl Drop for BuildPermit<'_> {
    fn drop(&mut self) {
        let mut admitted = self.queue.admitted.lock();
        if let Some(index) = admitted.iter().position(|other| *other == self.namespace) {
            admitted.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(outcome: Result<BuildPermit<'_>, BuildError>) -> String {
        outcome.err().expect("it is refused").to_string()
    }

    #[tokio::test(start_paused = true)]
    async fn the_queue_is_bounded_per_namespace_per_node_and_in_time() {
        let (queue, timeout) = (Queue::new(1), Duration::from_secs(60));
        let running = queue.admit("a", timeout).await.unwrap();
        assert!(refusal(queue.admit("b", timeout).await).contains("waited 60 s"));

        let mut waiting: Vec<_> = ["a", "a", "a"].map(|namespace| queue.enter(namespace).unwrap()).into();
        assert!(refusal(queue.enter("a")).contains("a namespace may have 4"));
        waiting.extend(["b", "b", "b", "b", "c"].map(|namespace| queue.enter(namespace).unwrap()));
        assert!(refusal(queue.enter("d")).contains("a node queues 8"));

        drop(running);
        assert!(queue.admit("a", timeout).await.is_ok());
    }
}
