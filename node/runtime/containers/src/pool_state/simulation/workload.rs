//! The kinds of work in a simulation. Times are in milliseconds.

use protocol::{ByteSize, FullyQualifiedName, Revision};

use crate::{Need, PoolKey, app::KIND_PREFIX, need::AdmissionTerms};

#[derive(Debug, Clone)]
pub(super) enum Step {
    Compute(u64),
    Sleep(u64),
    /// Invokes a child, and waits for it.
    Call(Box<Program>),
    AwaitChild,
    FinishInitialization,
}

#[derive(Debug, Clone)]
pub(super) struct Program {
    pub need: Need,
    pub terms: AdmissionTerms,
    pub steps: Vec<Step>,
    pub timeout_ms: u64,
    /// It is submitted again whenever it ends.
    pub repeats: bool,
}

impl Program {
    pub fn function(name: &str, memory_mb: u64, steps: impl Into<Vec<Step>>) -> Self {
        let action = FullyQualifiedName::parse(name).unwrap();
        let key = PoolKey { namespace: action.path.namespace.clone(), action, revision: Revision(1), environment: 0 };
        let need = Need { key, kind: "python".into(), image: None, memory: ByteSize::mib(memory_mb), slots: 1 };
        Self { need, terms: AdmissionTerms::default(), steps: steps.into(), timeout_ms: u64::MAX, repeats: false }
    }

    pub fn parent(name: &str, delay_ms: u64, child: Self) -> Self {
        let mut parent = Self::function(name, 256, [Step::Sleep(delay_ms), Step::Call(Box::new(child))]);
        parent.terms.may_call = true;
        parent
    }

    pub fn request(app: &str, steps: impl Into<Vec<Step>>) -> Self {
        let mut request = Self::function(app, 256, steps);
        (request.need.kind, request.need.slots) = (KIND_PREFIX.into(), 100);
        request
    }

    pub fn task(app: &str, duration_ms: u64) -> Self {
        let mut task = Self::function(app, 256, [Step::Sleep(duration_ms)]);
        task.need.key = task.need.key.for_tasks();
        task
    }

    /// A worker that ends once it has run for `uptime_ms` in total.
    pub fn worker(app: &str, uptime_ms: u64) -> Self {
        let mut worker = Self::task(app, uptime_ms);
        worker.need.key = worker.need.key.for_workers();
        worker
    }

    /// The probe of a rollout.
    pub fn next_version(mut self) -> Self {
        self.need.key.revision = Revision(2);
        self
    }

    pub fn with_timeout(self, timeout_ms: u64) -> Self {
        Self { timeout_ms, ..self }
    }

    pub fn with_cap(mut self, cap: usize) -> Self {
        self.terms.max_containers = Some(cap);
        self
    }

    pub fn repeating(self) -> Self {
        Self { repeats: true, ..self }
    }

    pub fn name(&self) -> String {
        self.need.key.action.name.to_string()
    }
}
