//! The output of a task or worker, read from the container's own streams. The log driver would change it: it can drop
//! an unterminated last line or the end of a long one, and it rotates its files instead of blocking the writer.

use bollard::{container::LogOutput, errors::Error, query_parameters::AttachContainerOptionsBuilder};
use futures_util::{StreamExt, stream::BoxStream};
use parking_lot::Mutex;

use super::engine::{Call, Engine, EngineError};
use crate::{app::OutputSink, logs::Stream};

#[derive(Default)]
pub(super) struct AttachedOutput(Mutex<Option<BoxStream<'static, Result<LogOutput, Error>>>>);

impl AttachedOutput {
    /// Call it before the container starts.
    pub async fn attach(&self, engine: &Engine, container: &str) -> Result<(), EngineError> {
        let name = container.to_owned();
        let options = AttachContainerOptionsBuilder::new().stream(true).stdout(true).stderr(true).build();
        let attach = |docker: bollard::Docker| async move { docker.attach_container(&name, Some(options)).await };
        let attached = engine.call(Call::Start, attach).await?;
        *self.0.lock() = Some(attached.output);
        Ok(())
    }

    /// Passes on the output until it ends. Returns false at once if nothing is attached.
    pub async fn forward(&self, sink: &mut OutputSink) -> bool {
        let attached = self.0.lock().take();
        let Some(mut frames) = attached else { return false };
        loop {
            match frames.next().await {
                Some(Ok(LogOutput::StdOut { message })) => sink(Stream::Stdout, &message),
                Some(Ok(LogOutput::StdErr { message })) => sink(Stream::Stderr, &message),
                _ => return true,
            }
            // The reader can be paused only while it is pending.
            tokio::task::yield_now().await;
        }
    }
}
