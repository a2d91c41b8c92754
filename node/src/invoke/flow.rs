//! Sequences and compositions, together called flows: decides which primitive action runs next.
//!
//! [`begin`] and [`resume`] interpret a [`Flow`] up to its next step. They resolve names but run and store nothing, so
//! the same code serves [blocking calls](blocking), which keep the position in memory, and accepted work, which commits
//! it with every step.
//!
//! Source: apache/openwhisk `SequenceActions.scala`, `PrimitiveActions.scala`.

mod blocking;
mod conductor;
mod frame;
mod redrive;

use std::sync::Arc;

use protocol::{
    Activation, ActivationId, ActivationStatus, ErrorCode, FullyQualifiedName, RawJson,
    activation::Response,
    command::AcceptedWork,
    flow::{Awaiting, Flow, Frame, Progress},
    messages,
    retry::annotation::UNCONFIRMED,
};
use whisp_base::clock;

use self::conductor::Continuation;
pub(super) use self::redrive::reopen;
use super::{Job, failure};
use crate::entities::{
    Entities, EntityError,
    resolved::{ActionType, ResolvedAction},
};

/// Maximum nesting at run time. Validation cannot rule out cycles that concurrent updates or conductors create.
const MAX_DEPTH: usize = 128;

/// Maximum conductor state of all frames together. It is held in memory, and copied with every step.
const MAX_STATE_BYTES: usize = 2 << 20;

/// What happens between two steps.
pub(super) struct Transition {
    /// The records of nested flows that ended, the innermost first.
    pub finished: Vec<Activation>,
    pub next: Next,
}

pub(super) struct NextStep {
    work: Box<AcceptedWork>,
    flow: Arc<Flow>,
    action: Arc<ResolvedAction>,
}

impl NextStep {
    pub fn into_job(self) -> (Job, Arc<ResolvedAction>) {
        (Job { work: *self.work, flow: Some(self.flow), stream: None }, self.action)
    }
}

pub(super) enum Next {
    Step(NextStep),
    /// The record of the outermost flow.
    End(Box<Activation>),
}

impl Transition {
    /// Prepends the records of flows that ended earlier.
    fn after(mut self, earlier: Vec<Activation>) -> Self {
        self.finished.splice(..0, earlier);
        self
    }

    /// The records of all flows that ended, the innermost first, and the next step if there is one.
    pub fn split(mut self) -> (Vec<Activation>, Option<NextStep>) {
        match self.next {
            Next::Step(step) => (self.finished, Some(step)),
            Next::End(record) => {
                self.finished.push(*record);
                (self.finished, None)
            }
        }
    }
}

/// Starts the flow `action`. `work` is its invocation, whose arguments are the bare payload.
pub(super) async fn begin(
    entities: &Entities,
    work: &AcceptedWork,
    action: &ResolvedAction,
    blocking: bool,
) -> Transition {
    let flow = Flow { top: frame::open(work, action), outer: Vec::new(), steps: 0, blocking };
    let mut interpreter = Interpreter { entities, caller: work, flow };
    let first = interpreter.start(RawJson::checked(&work.arguments));
    interpreter.run(first).await
}

/// Continues `flow` after its step `work` has ended in `record`.
pub(super) async fn resume(
    entities: &Entities,
    work: &AcceptedWork,
    mut flow: Flow,
    record: &Activation,
) -> Transition {
    frame::add_duration(&mut flow.top, record);
    if record.response.status == ActivationStatus::WhiskError {
        // The step may be running on a peer that this node has lost contact with, and that peer may continue the flow.
        // Asking a conductor here would continue it a second time.
        return abort(flow, &record.response);
    }
    if record.response.is_cancelled() {
        // A conductor must not handle this like the failure of a component.
        return abort(flow, &record.response);
    }
    let mut interpreter = Interpreter { entities, caller: work, flow };
    let next = interpreter.receive(record.response.clone());
    interpreter.run(next).await
}

/// Ends every frame of `flow` with `response`.
pub(super) fn abort(mut flow: Flow, response: &Response) -> Transition {
    let mut finished = Vec::new();
    while let Some(record) = frame::pop(&mut flow, response) {
        finished.push(record);
    }
    Transition { finished, next: Next::End(Box::new(frame::close(flow.top, response.clone()))) }
}

/// Ends every frame of `flow` because its current step could not be invoked.
pub(super) fn abort_unstarted(mut flow: Flow) -> Transition {
    flow.top.record.logs.pop();
    let response = frame::internal_error(&flow.top);
    abort(flow, &response)
}

/// Notes that the blocking `flow` continues although its caller got an error instead of 202.
pub(super) fn mark_unconfirmed(flow: &mut Arc<Flow>) {
    let Flow { outer, top, .. } = Arc::make_mut(flow);
    outer.first_mut().unwrap_or(top).record.annotations.set(UNCONFIRMED, true);
}

/// The records that the frames of `flow` get if its current step is lost. `apply` fills in the responses.
pub(super) fn records_if_lost(flow: &Flow) -> Vec<Activation> {
    abort(flow.clone(), &Response { status: ActivationStatus::WhiskError, result: None, size: None }).split().0
}

/// The next thing that the innermost frame does.
enum Instruction {
    /// Invoke a component, which may be a flow itself.
    Call(FullyQualifiedName, RawJson),
    /// Run the conductor, as a primitive action.
    Conduct(FullyQualifiedName, RawJson),
    Return(Response),
}

struct Interpreter<'a> {
    entities: &'a Entities,
    /// Any activation of the flow: they all have the same caller.
    caller: &'a AcceptedWork,
    flow: Flow,
}

impl Interpreter<'_> {
    /// Interprets until a primitive action has to run or the outermost frame returns.
    async fn run(mut self, mut next: Instruction) -> Transition {
        let mut finished = Vec::new();
        loop {
            let (action, input) = match next {
                Instruction::Call(name, input) => match self.resolve_component(&name).await {
                    Ok(action) if action.action_type == ActionType::Primitive => {
                        *self.components() += 1;
                        (action, input)
                    }
                    Ok(action) => {
                        next = self.enter(&action, input);
                        continue;
                    }
                    Err(error) => {
                        next = self.unresolved(&name, &error);
                        continue;
                    }
                },
                Instruction::Conduct(name, input) => match self.resolve_conductor(&name).await {
                    Ok(action) if action.action_type != ActionType::Sequence => (action, input),
                    _ => {
                        next = Instruction::Return(frame::internal_error(&self.flow.top));
                        continue;
                    }
                },
                Instruction::Return(response) => {
                    let Some(record) = frame::pop(&mut self.flow, &response) else {
                        return Transition {
                            finished,
                            next: Next::End(Box::new(frame::close(self.flow.top, response))),
                        };
                    };
                    finished.push(record);
                    next = self.receive(response);
                    continue;
                }
            };
            if frame::state_bytes(&self.flow) > MAX_STATE_BYTES {
                return abort(self.flow, &application_error(messages::STEP_TOO_LARGE)).after(finished);
            }
            match action.step_arguments(&input) {
                Ok(arguments) => {
                    let work = AcceptedWork {
                        arguments: arguments.run.as_str().to_owned(),
                        init_env: arguments.init_env,
                        ..self.component(&action)
                    };
                    return Transition { finished, next: self.into_step(work, action) };
                }
                Err(error) => next = Instruction::Return(application_error(&error.to_string())),
            }
        }
    }

    async fn resolve_component(&self, name: &FullyQualifiedName) -> Result<Arc<ResolvedAction>, EntityError> {
        self.entities.resolve(&self.caller.namespace, name).await.map(ResolvedAction::routed)
    }

    async fn resolve_conductor(&self, name: &FullyQualifiedName) -> Result<Arc<ResolvedAction>, EntityError> {
        self.entities.resolve_conductor(&self.caller.namespace, name, &self.flow.top.record).await
    }

    /// The invocation of `action` by the innermost frame, without arguments. The frame logs its id.
    fn component(&mut self, action: &ResolvedAction) -> AcceptedWork {
        let now_ms = clock::unix_ms();
        let activation_id = ActivationId::new(now_ms);
        self.flow.top.record.logs.push(activation_id.to_string());
        let cause = Some(self.flow.top.record.activation_id);
        AcceptedWork { activation_id, cause, received_ms: now_ms, ..super::by_same_caller(self.caller, action) }
    }

    fn into_step(mut self, work: AcceptedWork, action: Arc<ResolvedAction>) -> Next {
        self.flow.top.max_memory_mb = self.flow.top.max_memory_mb.max(Some(action.action.limits.memory_mb));
        self.flow.steps += 1;
        Next::Step(NextStep { work: Box::new(work), flow: Arc::new(self.flow), action })
    }

    /// Pushes a frame for the nested flow `action`.
    fn enter(&mut self, action: &ResolvedAction, input: RawJson) -> Instruction {
        if self.flow.outer.len() + 1 >= MAX_DEPTH {
            return Instruction::Return(application_error(frame::too_long(&self.flow.top)));
        }
        // A flow of the same type shares this frame's limit. One of the other type counts as a single component.
        if frame::is_sequence(&self.flow.top) != (action.action_type == ActionType::Sequence) {
            *self.components() += 1;
        }
        let nested = frame::open(&self.component(action), action);
        self.flow.outer.push(std::mem::replace(&mut self.flow.top, nested));
        self.start(input)
    }

    /// The first instruction of the innermost frame. An `error` member in `input` has no special meaning.
    fn start(&mut self, input: RawJson) -> Instruction {
        if frame::is_sequence(&self.flow.top) { self.next_component(input) } else { self.conduct(&input) }
    }

    /// Gives the innermost frame the response of its current component or conductor.
    fn receive(&mut self, response: Response) -> Instruction {
        let result = response.result.clone().unwrap_or_else(RawJson::empty_object);
        match &mut self.flow.top.progress {
            Progress::Sequence { remaining }
                if remaining.is_empty() || response.status != ActivationStatus::Success =>
            {
                Instruction::Return(response)
            }
            Progress::Sequence { .. } => self.next_component(result),
            Progress::Composition { awaiting: Awaiting::Component { .. }, .. } => self.conduct(&result),
            Progress::Composition { awaiting, .. } => match Continuation::parse(result, &self.caller.namespace) {
                Continuation::End(result) => {
                    Instruction::Return(Response { status: response.status, result: Some(result), size: None })
                }
                Continuation::Call { action, params, state } => {
                    *awaiting = Awaiting::Component { state };
                    match action {
                        Ok(name) if *self.components() < self.limit() => Instruction::Call(name, params),
                        Ok(_) => self.report(messages::COMPOSITION_TOO_LONG),
                        Err(text) => self.report(&text),
                    }
                }
            },
        }
    }

    fn next_component(&mut self, input: RawJson) -> Instruction {
        let is_too_long = *self.components() >= self.limit();
        let next = match &mut self.flow.top.progress {
            Progress::Sequence { remaining } => remaining.pop(),
            Progress::Composition { .. } => None,
        };
        match next {
            Some(_) if is_too_long => Instruction::Return(application_error(messages::SEQUENCE_TOO_LONG)),
            Some(name) => Instruction::Call(name, input),
            None => Instruction::Return(application_error(messages::SEQUENCE_EMPTY)),
        }
    }

    /// Runs the conductor on `result` and the saved state, unless it has run 2n + 1 times.
    fn conduct(&mut self, result: &RawJson) -> Instruction {
        let most_runs = 2 * self.limit() + 1;
        if let Progress::Composition { conductor_runs, .. } = &mut self.counting_frame().progress {
            if *conductor_runs >= most_runs {
                return Instruction::Return(application_error(messages::COMPOSITION_TOO_LONG));
            }
            *conductor_runs += 1;
        }
        let Progress::Composition { conductor, awaiting, .. } = &mut self.flow.top.progress else {
            return Instruction::Return(frame::internal_error(&self.flow.top));
        };
        let state = match std::mem::replace(awaiting, Awaiting::Conductor) {
            Awaiting::Component { state } => state,
            Awaiting::Conductor => None,
        };
        Instruction::Conduct(conductor.clone(), conductor::input(result, state.as_ref()))
    }

    /// Gives the conductor an error in place of a component's result.
    fn report(&mut self, error: &str) -> Instruction {
        self.conduct(&RawJson::object([("error", &RawJson::string(error))]))
    }

    /// Handles a component that cannot be resolved: a sequence fails, and a composition tells its conductor.
    fn unresolved(&mut self, name: &FullyQualifiedName, error: &EntityError) -> Instruction {
        let EntityError::Refused(code, text) = error else {
            tracing::error!(action = %name, %error, "failed to read component");
            return Instruction::Return(frame::internal_error(&self.flow.top));
        };
        match (frame::is_sequence(&self.flow.top), code) {
            (true, ErrorCode::Forbidden) => Instruction::Return(application_error(text)),
            (true, _) => Instruction::Return(application_error(messages::SEQUENCE_COMPONENT_MISSING)),
            (false, ErrorCode::Forbidden) => self.report(&messages::component_not_accessible(name)),
            (false, _) => self.report(&messages::component_not_found(name)),
        }
    }

    fn limit(&self) -> u32 {
        self.entities.system_limits().sequence_length
    }

    fn components(&mut self) -> &mut u32 {
        &mut self.counting_frame().components
    }

    /// The frame whose counters the innermost frame uses. Directly nested sequences share theirs. All nested
    /// compositions do, even with a sequence in between, so that recursion cannot multiply the limit.
    fn counting_frame(&mut self) -> &mut Frame {
        let shared = if frame::is_sequence(&self.flow.top) {
            self.flow.outer.iter_mut().rev().take_while(|frame| frame::is_sequence(frame)).last()
        } else {
            self.flow.outer.iter_mut().find(|frame| !frame::is_sequence(frame))
        };
        shared.unwrap_or(&mut self.flow.top)
    }
}

fn application_error(text: &str) -> Response {
    failure(ActivationStatus::ApplicationError, text)
}
