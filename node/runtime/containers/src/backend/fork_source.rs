//! What a backend provides to start containers as forks of an initialized one.

use std::{io, sync::Arc};

use async_trait::async_trait;

use super::Container;

/// Forks a template. That container must be running during a fork, and must outlive the forks.
#[async_trait]
pub trait ForkSource: Send + Sync {
    /// The fork has its code, and waits for an `/init` with only its variables.
    ///
    /// # Errors
    /// The template must not be used again. Nothing is left behind.
    async fn fork(&self, name: &str) -> io::Result<Box<dyn Container>>;

    /// The bytes that count against the limit of each fork, and exist only once.
    fn shared_memory(&self) -> u64;

    /// Whether ended forks have left so much behind that the template must be replaced.
    fn has_leftovers(&self) -> bool;

    /// Whether the forks have any files that the top level did not leave.
    fn has_new_files(&self) -> bool;

    /// Whether the forks share a lock, which one that dies may still hold.
    fn has_locks(&self) -> bool;
}

/// The result of [`Container::become_template`].
pub struct FirstFork {
    /// It has taken over the template's name and its current call's output.
    pub container: Box<dyn Container>,
    pub source: Arc<dyn ForkSource>,
}
