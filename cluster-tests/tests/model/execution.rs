//! The model of one piece of work: its steps, attempts, records and dead letters.
//!
//! The rules are those of `docs/reference/guarantees.md` and of `reliable-calls.md`, `versions.md`, `secrets.md` and
//! `sequences.md` in `docs/functions/`.

use std::collections::BTreeSet;

use serde_json::json;

use crate::{
    entities::{Choice, Entities, Version, secret_value},
    operation::{Arguments, Backoff, Body, Index, Retry, SECRET, Target, arguments},
    ordering::Predecessors,
};

/// One way in which a piece of work may have run so far.
#[derive(Debug, Clone, PartialEq)]
pub struct Execution {
    pub state: State,
    /// The flows around the current step, outermost first.
    pub flows: Vec<Flow>,
    pub records: Vec<Record>,
    pub dead_letters: Vec<DeadLetter>,
    /// A nested flow ended without a record, so nothing links its steps' records and dead letters to the work.
    pub has_orphans: bool,
    /// The work waits for earlier work with its ordering key, or was cancelled while it did.
    pub is_blocked: bool,
    /// No caller waits, so a failure leaves a dead letter even without retries.
    pub keeps_input: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub enum State {
    Queued(Step),
    /// The code has started, and ends with `outcome` when its gate is open.
    Running {
        step: Step,
        code: Index,
        outcome: Outcome,
    },
    Backoff(Step),
    Ended,
}

/// An invocation of one action, directly or in a flow.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    pub target: Target,
    pub choice: Choice,
    /// Merged over the parameters that are stored when the step starts.
    arguments: Arguments,
    pub retry: Option<Retry>,
    pub attempt: u32,
    /// The previous attempt has a record, from which a client can learn its ID.
    pub follows_record: bool,
    /// The target is a flow that has not been entered, as opposed to a run of its conductor.
    enters_flow: bool,
    /// Why the attempt could not have started at some time while it was queued. The node may have noticed that.
    pub obstacles: BTreeSet<Obstacle>,
    /// With an open choice, the revisions that the node may have drawn for this attempt while it was queued.
    possible_draws: BTreeSet<Index>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    Unresolved,
    /// The caller is blocked or deleted.
    Unauthorized,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Flow {
    target: Target,
    /// The default policy of its steps.
    retry: Option<Retry>,
    position: Position,
    is_past_first_step: bool,
}

#[derive(Debug, Clone, PartialEq)]
enum Position {
    Sequence { remaining: Vec<Target> },
    InConductor(Choice),
    InComponent { conductor: Choice, state: Arguments },
}

#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    pub action: String,
    /// The code that started, if any did.
    pub code: Option<Index>,
    pub outcome: Outcome,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    Success(Arguments),
    /// An application or developer error.
    Failure,
    InternalError,
    Cancelled,
    /// A failure because the caller is blocked or deleted. The attempt has no record.
    Unauthorized,
}

#[derive(Debug, Clone, PartialEq)]
pub struct DeadLetter {
    pub step: Step,
    /// The flows that a redrive continues.
    flows: Vec<Flow>,
    keeps_input: bool,
}

/// What the progress of work depends on.
#[derive(Clone, Copy)]
pub struct Conditions<'a> {
    pub entities: &'a Entities,
    pub closed_gates: &'a BTreeSet<Index>,
    pub memory_is_full: bool,
    pub is_authorized: bool,
    pub predecessors: Predecessors,
}

impl Execution {
    const EMPTY: Self = Self {
        state: State::Ended,
        flows: Vec::new(),
        records: Vec::new(),
        dead_letters: Vec::new(),
        has_orphans: false,
        is_blocked: false,
        keeps_input: true,
    };

    pub fn invoke_blocking(entities: &Entities, target: Target, choice: Choice, payload: Arguments) -> Self {
        let mut execution = Self { keeps_input: false, ..Self::EMPTY };
        execution.call(entities, target, choice, payload);
        execution
    }

    pub fn ordered_blocking(entities: &Entities, target: Target, choice: Choice, payload: Arguments) -> Self {
        Self { keeps_input: false, ..Self::ordered(entities, target, choice, payload) }
    }

    pub fn invoke(entities: &Entities, target: Target, choice: Choice, payload: Arguments) -> Self {
        let mut execution = Self::EMPTY;
        execution.call(entities, target, choice, payload);
        execution
    }

    /// Ordered work gets the parameters that are stored when it starts, and a flow is entered when its turn comes.
    pub fn ordered(entities: &Entities, target: Target, choice: Choice, payload: Arguments) -> Self {
        let version = entities.resolve(target, choice).expect("an action");
        let step = Self::EMPTY.step(target, choice.or_drawn(version), payload);
        let step = Step { enters_flow: target.is_flow(), retry: version.definition.retry, ..step };
        Self { state: State::Queued(step), is_blocked: true, ..Self::EMPTY }
    }

    /// A delayed call has the policy of its acceptance. All else is decided from its due time on.
    pub fn delayed(entities: &Entities, target: Target, choice: Choice, payload: Arguments) -> Self {
        let retry = entities.resolve(target, choice).expect("an action").definition.retry;
        let step = Step { enters_flow: target.is_flow(), retry, ..Self::EMPTY.step(target, choice, payload) };
        Self { state: State::Queued(step), ..Self::EMPTY }
    }

    /// A redrive keeps the policy and a pinned version, and draws the side of a canary again.
    pub fn redrive(entities: &Entities, letter: &DeadLetter) -> Self {
        let mut step = Step { attempt: 1, follows_record: false, ..letter.step.clone() };
        // Each attempt looks up a component that its flow could not resolve.
        let stays_open = step.choice == Choice::Open && !letter.flows.is_empty() && !step.is_conductor_run();
        if !stays_open && !matches!(step.choice, Choice::Pinned(_)) {
            step.choice = Choice::Drawn(entities.resolve(step.target, Choice::Open).expect("an action").revision);
        }
        let mut flows = letter.flows.clone();
        if step.is_conductor_run() {
            flows.last_mut().expect("a composition").position = Position::InConductor(step.choice);
        }
        Self { state: State::Queued(step), flows, keeps_input: letter.keeps_input, ..Self::EMPTY }
    }

    /// Every execution that can result when the work runs until it ends or must wait. The first is the one in which the
    /// node decides as late as possible.
    pub fn advance(mut self, conditions: Conditions) -> Vec<Self> {
        match self.state.clone() {
            State::Queued(_) if self.is_blocked => self.advance_blocked(conditions),
            State::Queued(step) => self.advance_queued(step, conditions),
            State::Running { step, code, outcome } if !conditions.closed_gates.contains(&code) => {
                self.end_attempt(conditions.entities, step, Some(code), outcome);
                self.advance(conditions)
            }
            _ => vec![self],
        }
    }

    /// The node does not look at blocked work, so no obstacle can end it before its turn.
    fn advance_blocked(self, conditions: Conditions) -> Vec<Self> {
        let unblocked = self.after(|next| next.is_blocked = false);
        match conditions.predecessors {
            Predecessors::Ended => unblocked.advance(conditions),
            Predecessors::MayHaveEnded => [vec![self], unblocked.advance(conditions)].concat(),
            Predecessors::Unfinished => vec![self],
        }
    }

    fn advance_queued(mut self, mut step: Step, conditions: Conditions) -> Vec<Self> {
        let entities = conditions.entities;
        let version = entities.resolve(step.target, step.choice).ok().filter(|_| conditions.is_authorized);
        if !conditions.is_authorized {
            step.obstacles.insert(Obstacle::Unauthorized);
        }
        if entities.resolve(step.target, step.choice).is_err() {
            step.obstacles.insert(Obstacle::Unresolved);
        }
        if step.choice == Choice::Open {
            step.possible_draws.extend(version.map(|version| version.revision));
        }
        self.state = State::Queued(step.clone());

        let mut executions = match version {
            // Entering a flow needs no container.
            Some(version) if step.enters_flow => {
                self.after(|next| next.enter(entities, &step, version)).advance(conditions)
            }
            // Nor does rejecting a flow that was accepted as a whole.
            None if step.enters_flow && self.flows.is_empty() => Vec::new(),
            _ if conditions.memory_is_full => vec![self.clone()],
            Some(latest) => {
                let drawn =
                    step.possible_draws.iter().flat_map(|draw| entities.resolve(step.target, Choice::Drawn(*draw)));
                let versions = [latest].into_iter().chain(drawn.filter(|other| other.revision != latest.revision));
                versions
                    .flat_map(|version| self.after(|next| next.start(entities, &step, version)).advance(conditions))
                    .collect()
            }
            None => Vec::new(),
        };
        for outcome in step.obstacles.iter().flat_map(|obstacle| step.rejections(*obstacle)) {
            let rejected = self.after(|next| next.end_attempt(entities, step.clone(), None, outcome));
            executions.extend(rejected.advance(conditions));
        }
        executions
    }

    fn after(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut next = self.clone();
        change(&mut next);
        next
    }

    /// Cancels the current step and all enclosing flows. No retry or dead letter follows.
    pub fn cancel(&mut self, entities: &Entities) {
        let (target, code) = match &self.state {
            State::Queued(step) | State::Backoff(step) => (step.target, None),
            State::Running { step, code, .. } => (step.target, Some(*code)),
            State::Ended => return,
        };
        self.record(target, code, Outcome::Cancelled);
        self.continue_flow(entities, Outcome::Cancelled);
    }

    /// The node is killed: a running attempt ends with an internal error, and unstarted work is kept.
    pub fn lose_node(&mut self, entities: &Entities) {
        if let State::Running { step, code, .. } = self.state.clone() {
            self.end_attempt(entities, step, Some(code), Outcome::InternalError);
        }
    }

    /// Accepts an invocation of `target`, as the whole work or as the next component of a flow.
    fn call(&mut self, entities: &Entities, target: Target, choice: Choice, payload: Arguments) {
        let step = Step { enters_flow: target.is_flow(), ..self.step(target, choice, payload) };
        self.accept(entities, step);
    }

    fn run_conductor(&mut self, entities: &Entities, choice: Choice, payload: Arguments) {
        self.flows.last_mut().expect("a composition").position = Position::InConductor(choice);
        self.accept(entities, self.step(Target::Conductor, choice, payload));
    }

    fn step(&self, target: Target, choice: Choice, arguments: Arguments) -> Step {
        let retry = self.flows.last().and_then(|flow| flow.retry);
        Step {
            target,
            choice,
            arguments,
            retry,
            attempt: 1,
            follows_record: false,
            enters_flow: false,
            obstacles: BTreeSet::new(),
            possible_draws: BTreeSet::new(),
        }
    }

    fn accept(&mut self, entities: &Entities, mut step: Step) {
        let Ok(version) = entities.resolve(step.target, step.choice) else {
            // If that leads to a retry or a dead letter, an action that cannot be resolved is a step that fails.
            let leaves_letter =
                self.keeps_input && !self.flows.is_empty() && !self.flows.iter().any(Flow::is_in_component);
            match step.retry {
                Some(_) => self.state = State::Queued(step),
                None if leaves_letter => self.state = State::Queued(step),
                None if step.is_conductor_run() => {
                    self.continue_flow(entities, Outcome::InternalError);
                }
                None => self.continue_flow(entities, Outcome::Failure),
            }
            return;
        };
        step.choice = step.choice.or_drawn(version);
        if step.enters_flow {
            return self.enter(entities, &step, version);
        }
        step.retry = version.definition.retry.or(step.retry);
        let parameters = entities.parameters(step.target, version);
        if step.retry.is_none() && !self.keeps_input {
            step.arguments = parameters.into_iter().chain(step.arguments).collect();
        }
        self.state = State::Queued(step);
    }

    fn enter(&mut self, entities: &Entities, step: &Step, version: &Version) {
        let (target, retry, payload) = (step.target, version.definition.retry.or(step.retry), step.arguments.clone());
        let flow = |position| Flow { target, retry, position, is_past_first_step: false };
        if let Body::Sequence(components) = &version.definition.body {
            self.flows.push(flow(Position::Sequence { remaining: components[1..].to_vec() }));
            self.call(entities, components[0], Choice::Open, payload);
        } else {
            let choice = step.choice.or_drawn(version);
            self.flows.push(flow(Position::InConductor(choice)));
            self.run_conductor(entities, choice, payload);
        }
    }

    fn start(&mut self, entities: &Entities, step: &Step, version: &Version) {
        if entities.lacks_secret(step.target, &version.definition) {
            return self.end_attempt(entities, step.clone(), None, Outcome::Failure);
        }
        let mut merged = entities.parameters(step.target, version);
        merged.extend(step.arguments.clone());
        if version.definition.names_secret {
            merged.insert(SECRET.to_owned(), secret_value(entities.secrets[&step.target.namespace()]).into());
        }
        let fails = version.definition.body == Body::Fail || merged.contains_key("error");
        if step.is_conductor_run() && !matches!(step.choice, Choice::Pinned(_) | Choice::Held(_)) {
            self.flows.last_mut().expect("a composition").position =
                Position::InConductor(Choice::Held(version.revision));
        }
        let outcome = if fails { Outcome::Failure } else { Outcome::Success(merged) };
        self.state = State::Running { step: step.clone(), code: version.code, outcome };
    }

    fn end_attempt(&mut self, entities: &Entities, mut step: Step, code: Option<Index>, outcome: Outcome) {
        self.record(step.target, code, outcome.clone());
        step.obstacles.clear();
        step.possible_draws.clear();
        let has_conducted = step.is_conductor_run() && self.flows.last().is_some_and(|flow| flow.is_past_first_step);
        let is_verdict = has_conducted && code.is_some() && outcome == Outcome::Failure;
        let mut letter = None;
        match step.retry {
            _ if is_verdict || matches!(outcome, Outcome::Success(_)) => {}
            Some(retry) if step.attempt <= retry.max => {
                step.attempt += 1;
                step.follows_record = outcome != Outcome::Unauthorized;
                self.state = if retry.backoff == Backoff::Zero { State::Queued(step) } else { State::Backoff(step) };
                return;
            }
            None if !self.keeps_input => {}
            _ => {
                // A redrive does not continue a composition whose conductor was told of the failure.
                let is_told = |flow: &Flow| outcome != Outcome::InternalError && flow.is_in_component();
                let first = self.flows.iter().rposition(is_told).map_or(0, |composition| composition + 1);
                let mut flows = self.flows[first..].to_vec();
                // Flows within a composition follow its conductor's first run.
                flows.iter_mut().for_each(|flow| flow.is_past_first_step |= first > 0);
                letter = Some(DeadLetter { step, flows, keeps_input: self.keeps_input });
            }
        }
        self.continue_flow(entities, outcome);
        // Work that goes on has passed the failure to a conductor.
        self.dead_letters.extend(letter.filter(|_| self.state == State::Ended));
    }

    /// Passes the outcome of a step to the innermost flow.
    fn continue_flow(&mut self, entities: &Entities, outcome: Outcome) {
        let Some(flow) = self.flows.last_mut() else {
            self.state = State::Ended;
            return;
        };
        flow.is_past_first_step |= outcome != Outcome::Unauthorized;
        match (flow.position.clone(), outcome) {
            (Position::Sequence { mut remaining }, Outcome::Success(result)) if !remaining.is_empty() => {
                let next = remaining.remove(0);
                flow.position = Position::Sequence { remaining };
                self.call(entities, next, Choice::Open, result);
            }
            (Position::InConductor(conductor), Outcome::Success(result)) if result.contains_key("action") => {
                flow.position = Position::InComponent { conductor, state: arguments(&result["state"]) };
                let next = Target::ALL.into_iter().find(|target| result["action"] == target.path()).expect("a target");
                self.call(entities, next, Choice::Open, arguments(&result["params"]));
            }
            (Position::InComponent { conductor, state }, Outcome::Success(result)) => {
                self.run_conductor(entities, conductor, result.into_iter().chain(state).collect());
            }
            (Position::InComponent { conductor, mut state }, Outcome::Failure | Outcome::Unauthorized) => {
                state.insert("error".to_owned(), json!("the component failed"));
                self.run_conductor(entities, conductor, state);
            }
            (_, outcome) => {
                let target = flow.target;
                // Only flows that have not begun end without a record.
                let has_begun = self.flows.iter().any(|flow| flow.is_past_first_step);
                let outcome = if outcome == Outcome::Unauthorized && has_begun { Outcome::Failure } else { outcome };
                self.flows.pop();
                self.has_orphans |= outcome == Outcome::Unauthorized && !self.flows.is_empty();
                self.record(target, None, outcome.clone());
                self.continue_flow(entities, outcome);
            }
        }
    }

    fn record(&mut self, target: Target, code: Option<Index>, outcome: Outcome) {
        if outcome != Outcome::Unauthorized {
            self.records.push(Record { action: target.name().to_owned(), code, outcome });
        }
    }

    pub fn current_step(&self) -> Option<&Step> {
        match &self.state {
            State::Queued(step) | State::Backoff(step) | State::Running { step, .. } => Some(step),
            State::Ended => None,
        }
    }

    pub fn running_code(&self) -> Option<Index> {
        if let State::Running { code, .. } = self.state { Some(code) } else { None }
    }

    /// The targets that the work has yet to resolve, as far as they are known.
    pub fn upcoming(&self) -> Vec<Target> {
        let of_flow = |flow: &Flow| match &flow.position {
            Position::Sequence { remaining } => remaining.clone(),
            _ => vec![Target::Conductor],
        };
        self.current_step().map(|step| step.target).into_iter().chain(self.flows.iter().flat_map(of_flow)).collect()
    }
}

impl Step {
    fn is_conductor_run(&self) -> bool {
        self.target == Target::Conductor && !self.enters_flow
    }

    /// The outcomes with which an attempt can end without running.
    fn rejections(&self, obstacle: Obstacle) -> Vec<Outcome> {
        match obstacle {
            Obstacle::Unauthorized => vec![Outcome::Unauthorized],
            // The documentation does not give the status of a missing conductor.
            Obstacle::Unresolved if self.is_conductor_run() => vec![Outcome::Failure, Outcome::InternalError],
            Obstacle::Unresolved => vec![Outcome::Failure],
        }
    }
}

impl Flow {
    fn is_in_component(&self) -> bool {
        matches!(self.position, Position::InComponent { .. })
    }
}
