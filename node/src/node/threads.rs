//! The node's Tokio runtimes.

use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use super::NodeError;

/// A blocking pool uses its threads in turn, so with Tokio's 10 s, a few tasks a second would keep dozens of threads and
/// their heaps.
const IDLE_THREAD_TIMEOUT: Duration = Duration::from_millis(250);

/// Runs `future` on `runtime` and waits for it.
pub(super) async fn on<T: Send + 'static>(runtime: &Runtime, future: impl Future<Output = T> + Send + 'static) -> T {
    match runtime.spawn(future).await {
        Ok(value) => value,
        // The task is never aborted, so it panicked.
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

/// A runtime that shuts down without blocking, so that async code can drop it, as a failed startup does.
pub(super) struct Threads(Option<Runtime>);

impl std::ops::Deref for Threads {
    type Target = Runtime;

    fn deref(&self) -> &Runtime {
        self.0.as_ref().expect("the runtime is only taken on drop")
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

pub(super) fn start(name: &str, threads: usize) -> Result<Threads, NodeError> {
    let runtime = Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name(name)
        .thread_keep_alive(IDLE_THREAD_TIMEOUT)
        .enable_all()
        .build()
        .map_err(NodeError::io("cannot start threads"))?;
    Ok(Threads(Some(runtime)))
}
