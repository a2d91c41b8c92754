//! What work inherits from its cause. Steps, retries, redrives and peers pass it on.

use std::sync::Arc;

use super::{CallChain, TraceOrigin, legacy};
use crate::{ActivationId, TransactionId, trace::TraceContext};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lineage {
    id: TransactionId,
    pub chain: CallChain,
    pub trace: Option<TraceContext>,
    pub origin: TraceOrigin,
    watch_depth: u8,
    task_start: TaskStart,
}

/// What has started a task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum TaskStart {
    /// A client that follows the output.
    Interactive,
    /// A schedule, which planned the task for this time.
    Scheduled(Arc<str>),
    #[default]
    Other,
}

impl Lineage {
    /// The lineage of a request with this `id`. An action that a change of state has fired passes the depth on in its ID.
    pub fn new(id: TransactionId) -> Self {
        let (watch_depth, task_start) = legacy::facts_of(&id.0);
        Self { id, chain: CallChain::default(), trace: None, origin: TraceOrigin::default(), watch_depth, task_start }
    }

    /// The lineage of the work that a change of state at `depth` fires.
    pub fn of_change(depth: u8, random: u128) -> Self {
        Self::new(legacy::id_of_change(depth, random))
    }

    pub fn of_task(task: ActivationId, start: &TaskStart) -> Self {
        Self::new(legacy::id_of_task(task, start))
    }

    /// The transaction ID that users and logs see.
    pub fn id(&self) -> &TransactionId {
        &self.id
    }

    /// The number of watched state changes that have led to the work.
    pub fn watch_depth(&self) -> u8 {
        self.watch_depth
    }

    /// It means something only for a task.
    pub fn task_start(&self) -> &TaskStart {
        &self.task_start
    }

    #[must_use]
    pub fn with_chain(mut self, chain: CallChain) -> Self {
        self.chain = chain;
        self
    }

    /// The lineage of work whose span is a child of the activation `parent`.
    #[must_use]
    pub fn below(&self, parent: ActivationId) -> Self {
        Self { trace: self.trace.map(|trace| trace.inside(parent)), ..self.clone() }
    }
}

impl From<&str> for Lineage {
    fn from(id: &str) -> Self {
        Self::new(TransactionId(id.into()))
    }
}
