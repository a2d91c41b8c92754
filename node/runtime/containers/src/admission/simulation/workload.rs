//! The nodes and the work of a simulation. Times are in milliseconds.

pub(super) mod scenarios;

use std::rc::Rc;

use protocol::{ByteSize, FullyQualifiedName, Revision};
use whisp_testkit::full_node;

use crate::{
    spec::{AdmissionTerms, PoolId, PoolSpec},
    workload::Workload as Class,
};

pub(super) struct Workload {
    pub nodes: Vec<NodeSize>,
    pub submissions: Vec<Submission>,
    /// When each of these programs becomes the current version of its action.
    pub updates: Vec<(u64, Program)>,
    pub clients: Vec<RandomClient>,
}

/// A client of the first node that chooses each call anew, and makes its last one before `until_ms`.
#[derive(Clone)]
pub(super) struct RandomClient {
    pub choices: full_node::Client,
    pub programs: Rc<[Rc<Program>]>,
    pub until_ms: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct NodeSize {
    pub memory_mb: u64,
    pub cores: usize,
}

pub(super) struct Submission {
    pub at_ms: u64,
    pub node: usize,
    pub demand: Demand,
    pub program: Rc<Program>,
}

/// How a program is submitted, and how often.
#[derive(Clone, Copy)]
pub(super) enum Demand {
    /// Concurrent blocking calls. Their callers never give up.
    Calls(usize),
    /// Each client makes its next blocking call when the previous one ends.
    ClosedLoop {
        clients: usize,
        calls_each: usize,
    },
    Accepted(usize),
    /// Accepted work that the node takes over from another.
    Recovered(usize),
    /// At most `window` items are unfinished at once. The first go round robin, beginning at the submission's node.
    Map {
        inputs: usize,
        window: usize,
    },
}

impl Workload {
    pub fn new(nodes: &[NodeSize]) -> Self {
        Self { nodes: nodes.to_vec(), submissions: Vec::new(), updates: Vec::new(), clients: Vec::new() }
    }

    pub fn on_one_node(memory_mb: u64, cores: usize) -> Self {
        Self::new(&[NodeSize { memory_mb, cores }])
    }

    /// `node` wraps around, so that one scenario suits any number of nodes.
    pub fn add(&mut self, at_ms: u64, node: usize, demand: Demand, program: &Program) {
        let (node, program) = (node % self.nodes.len(), Rc::new(program.clone()));
        self.submissions.push(Submission { at_ms, node, demand, program });
    }

    /// Adds blocking calls on the first node.
    pub fn call(&mut self, at_ms: u64, count: usize, program: &Program) {
        self.add(at_ms, 0, Demand::Calls(count), program);
    }
}

#[derive(Debug, Clone)]
pub(super) enum Step {
    Compute(u64),
    Sleep(u64),
    /// Only one job in `period` sleeps.
    SleepSometimes {
        period: u64,
        ms: u64,
    },
    /// Invokes a child, and waits for it.
    Call(Rc<Program>),
    AwaitChild,
    FinishInitialization,
}

#[derive(Debug, Clone)]
pub(super) struct Program {
    pub spec: PoolSpec,
    pub terms: AdmissionTerms,
    /// The initialization of a new container.
    pub start: Step,
    pub steps: Vec<Step>,
    /// What a paused container is charged.
    pub paused_mb: u64,
    pub timeout_ms: u64,
    /// It is submitted again whenever it ends.
    pub repeats: bool,
}

impl Program {
    pub fn function(name: &str, memory_mb: u64, steps: impl Into<Vec<Step>>) -> Self {
        let action = FullyQualifiedName::parse(name).unwrap();
        let namespace = action.path.namespace.clone();
        let id = PoolId {
            namespace,
            action,
            revision: Revision(1),
            generation: 0,
            environment: 0,
            workload: Class::Function,
        };
        let spec = PoolSpec::new(id, "python", ByteSize::mib(memory_mb));
        let terms = AdmissionTerms::default();
        let (start, steps) = (Step::Compute(30), steps.into());
        Self { spec, terms, start, steps, paused_mb: 20, timeout_ms: u64::MAX, repeats: false }
    }

    pub fn parent(name: &str, delay_ms: u64, child: Self) -> Self {
        let mut parent = Self::function(name, 256, [Step::Sleep(delay_ms), Step::Call(Rc::new(child))]);
        parent.terms.may_call = true;
        parent
    }

    pub fn request(app: &str, steps: impl Into<Vec<Step>>) -> Self {
        let mut request = Self::function(app, 256, steps);
        (request.spec.id.workload, request.spec.slots) = (Class::Server, 100);
        request
    }

    pub fn task(app: &str, duration_ms: u64) -> Self {
        let mut task = Self::function(app, 256, [Step::Sleep(duration_ms)]);
        task.spec.id.workload = Class::Task;
        task
    }

    /// A worker that ends once it has run for `uptime_ms` in total.
    pub fn worker(app: &str, uptime_ms: u64) -> Self {
        let mut worker = Self::task(app, uptime_ms);
        worker.spec.id.workload = Class::Worker;
        worker
    }

    pub fn next_version(mut self) -> Self {
        self.spec.id.revision = Revision(2);
        self
    }

    pub fn with_start(self, start: Step) -> Self {
        Self { start, ..self }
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

    pub fn class(&self) -> Class {
        self.spec.id.workload
    }

    pub fn name(&self) -> &str {
        self.spec.id.action.name.as_str()
    }

    pub fn namespace(&self) -> &str {
        self.spec.id.namespace.as_str()
    }
}

pub(super) type JobId = u64;

/// One activation of a program.
#[derive(Clone)]
pub(super) struct Job {
    pub id: JobId,
    pub program: Rc<Program>,
    /// The gossiped hash of the program's pool.
    pub pool: u32,
    pub lane: Lane,
    /// When it was submitted, or entered its map's window.
    pub arrived_ms: u64,
    /// The number of activations above it.
    pub depth: u8,
    /// How often it has gone back to its shard.
    pub attempt: u32,
    /// It is the remainder of a worker that was stopped.
    pub has_yielded: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    Caller,
    Accepted,
    Recovered,
    /// The items of the map with this index.
    Map(usize),
}

impl Job {
    pub fn new(id: JobId, program: &Rc<Program>, lane: Lane, arrived_ms: u64) -> Self {
        let pool = program.spec.id.hash32();
        Self { id, program: Rc::clone(program), pool, lane, arrived_ms, depth: 0, attempt: 0, has_yielded: false }
    }

    pub fn is_item(&self) -> bool {
        matches!(self.lane, Lane::Map(_))
    }
}
