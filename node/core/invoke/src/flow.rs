//! Sequences and compositions, together called flows: decides which primitive action runs next.
//!
//! [`begin`] and [`resume`] interpret a [`Flow`] up to its next step. They resolve names but run and store nothing, so
//! the same code serves blocking calls, which keep the position in memory, and accepted work, which commits
//! it with every step.
//!
//! Source: apache/openwhisk `SequenceActions.scala`, `PrimitiveActions.scala`.

mod conductor;
pub(crate) mod conductor_version;
mod frame;
mod outside;
mod passed_error;
mod redrive;
pub(crate) mod retries;
mod steps;

use std::sync::Arc;

use protocol::{
    Activation, ActivationId, ActivationStatus, ErrorCode, FullyQualifiedName, RawJson,
    activation::Response,
    call::ActionCall,
    flow::{Awaiting, Flow, Frame, Progress},
    map::map_of,
    messages,
    retry::{RetryPolicy, annotation::WITHDRAWN},
};
use raft_store::mistakes::{self, Mistake};
use whisp_base::clock;
use whisp_entities::{
    Entities, EntityError, component_missing,
    resolve::invoked_name,
    resolved::{ActionType, ResolvedAction},
};

use self::conductor::Continuation;
pub(crate) use self::{
    conductor::action_name,
    frame::state_bytes,
    outside::OutsideNames,
    passed_error::PassedError,
    redrive::{release_conductor, reopen, reroute_conductor},
    steps::{KnownStep, connecting_first_steps, known_steps},
};
use crate::job::{self, Job, by_same_caller, failure};

/// Maximum nesting at run time. Validation cannot rule out cycles that concurrent updates or conductors create.
const MAX_DEPTH: usize = 128;

/// Maximum conductor state of all frames together. It is held in memory, and copied with every step.
const MAX_STATE_BYTES: usize = 2 << 20;

/// Who holds the position of a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The node of a waiting caller, who gets any failure.
    Blocking,
    /// The shard. A new frame inherits the terms of the work that it replaces.
    Accepted(OnFailure),
}

/// What follows a failure of accepted work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct OnFailure {
    pub policy: Option<RetryPolicy>,
    /// Whether it leaves a dead letter even without a policy.
    pub keeps_input: bool,
}

/// What happens between two steps.
pub(crate) struct Transition {
    /// The records of nested flows that ended, the innermost first.
    pub finished: Vec<Activation>,
    pub next: Next,
    /// Set if a frame with a retry policy has failed by itself, as at a limit, and not through a step.
    pub failure: Option<Response>,
}

pub(crate) struct NextStep {
    pub job: Box<Job>,
    /// `None` if an accepted flow that may leave a dead letter cannot resolve it. Each attempt of the step then tries
    /// again.
    pub action: Option<Arc<ResolvedAction>>,
}

pub(crate) enum Next {
    Step(NextStep),
    /// The record of the outermost flow.
    End(Box<Activation>),
    /// Like `End`, because input from outside has a name that it must not have. No component has run. The text is for
    /// its sender.
    Refused(Box<Activation>, &'static str),
}

impl Transition {
    /// The records of all flows that ended, the innermost first, and the next step if there is one.
    pub fn split(mut self) -> (Vec<Activation>, Option<NextStep>) {
        match self.next {
            Next::Step(step) => (self.finished, Some(step)),
            Next::End(record) | Next::Refused(record, _) => {
                self.finished.push(*record);
                (self.finished, None)
            }
        }
    }
}

/// Starts the flow `action`. `work` is its invocation, whose arguments are the bare payload.
pub(crate) async fn begin(
    entities: &Entities,
    work: &ActionCall,
    action: &Arc<ResolvedAction>,
    outside: OutsideNames,
    mode: Mode,
) -> Transition {
    let flow = Flow { top: frame::open(work, action), outer: Vec::new(), steps: 0, blocking: mode == Mode::Blocking };
    if !outside.is_empty()
        && let Some(text) = outside.refusal_by(&known_steps(entities, &work.namespace, action).await)
    {
        return refuse(flow, text, Vec::new());
    }
    let error = PassedError::default();
    let mut interpreter =
        Interpreter { entities, caller: work, flow, outside, error, mode, reused_id: None, failure: None };
    let first = interpreter.start(RawJson::checked(&work.arguments));
    interpreter.run(first).await
}

/// Takes back the step `work`, whose action is a flow by now, and invokes that action again. The
/// arguments of `work` are the bare input, and `policy` is the step's.
pub(crate) async fn repeat(
    entities: &Entities,
    work: &ActionCall,
    mut flow: Flow,
    policy: Option<RetryPolicy>,
) -> Transition {
    let outside = OutsideNames::take(work, &mut flow);
    flow.top.record.logs.pop();
    flow.steps = flow.steps.saturating_sub(1);
    let (name, input) = (invoked_name(&work.action, work.binding.as_ref()), RawJson::checked(&work.arguments));
    Interpreter {
        entities,
        caller: work,
        error: PassedError::of_step(&flow, &work.arguments).unwrap_or_default(),
        flow,
        outside,
        mode: Mode::Accepted(OnFailure { policy, keeps_input: false }),
        reused_id: Some(work.activation_id),
        failure: None,
    }
    .run(Instruction::Call(name, input))
    .await
}

/// Continues `flow` after its step `work` has ended in `record`.
pub(crate) async fn resume(
    entities: &Entities,
    work: &ActionCall,
    mut flow: Flow,
    record: &Activation,
    mode: Mode,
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
    conductor_version::hold(&mut flow, record);
    let of_step = OutsideNames::take(work, &mut flow);
    let outside = if awaits_conductor(&flow) { of_step } else { of_step.after_component() };
    let may_pass_error = record.response.status != ActivationStatus::Success || awaits_conductor(&flow);
    let error = if may_pass_error { PassedError::of_record(record) } else { PassedError::default() };
    let mut interpreter =
        Interpreter { entities, caller: work, flow, outside, error, mode, reused_id: None, failure: None };
    let next = interpreter.receive(record.response.clone());
    interpreter.run(next).await
}

/// Ends every frame of `flow` with `response`.
fn abort(flow: Flow, response: &Response) -> Transition {
    let mut finished = Vec::new();
    let outermost = close_all(flow, response, &mut finished);
    Transition { finished, next: Next::End(outermost), failure: None }
}

/// Ends every frame of `flow` because input from outside has a name that it must not have.
fn refuse(flow: Flow, text: &'static str, mut finished: Vec<Activation>) -> Transition {
    let mut outermost = close_all(flow, &application_error(text), &mut finished);
    // The shard must not retry it, or any sender could fill the namespace's dead letters.
    outermost.annotations.set(WITHDRAWN, true);
    Transition { finished, next: Next::Refused(outermost, text), failure: None }
}

/// Returns the record of the outermost frame, and adds those of the others to `finished`.
fn close_all(mut flow: Flow, response: &Response, finished: &mut Vec<Activation>) -> Box<Activation> {
    while let Some(record) = frame::pop(&mut flow, response) {
        finished.push(record);
    }
    Box::new(frame::close(flow.top, response.clone()))
}

/// Ends every frame of `flow` because its current step could not be invoked.
pub(crate) fn abort_unstarted(mut flow: Flow) -> Transition {
    flow.top.record.logs.pop();
    let response = frame::internal_error(&flow.top);
    abort(flow, &response)
}

/// Whether the current step of `flow` is a run of its conductor.
pub(crate) fn awaits_conductor(flow: &Flow) -> bool {
    matches!(flow.top.progress, Progress::Composition { awaiting: Awaiting::Conductor, .. })
}

/// Whether the current step of `flow` is a later run of its conductor, whose result may be the outcome of the work. A map
/// decides that for its items itself.
pub(crate) fn concludes(flow: &Flow) -> bool {
    awaits_conductor(flow) && flow.top.record.logs.len() > 1 && map_of(flow.outermost()).is_none()
}

/// Resolves the action that the unresolved step `work` of `flow` stands for.
pub(crate) async fn resolve_again(
    entities: &Entities,
    work: &ActionCall,
    flow: &Flow,
) -> Result<Arc<ResolvedAction>, EntityError> {
    resolve(entities, flow, &work.action).await
}

/// Makes the unresolved step `job` a run of `action`.
pub(crate) fn bind_step(job: &mut Job, action: &ResolvedAction) {
    let work = &mut job.work;
    (work.action, work.binding, work.version) = (action.action.fqn(), action.binding.clone(), action.call_version());
    job.flow.iter_mut().for_each(|flow| count_step(Arc::make_mut(flow), action));
}

/// Resolves `name` as the next action of the innermost frame.
async fn resolve(
    entities: &Entities,
    flow: &Flow,
    name: &FullyQualifiedName,
) -> Result<Arc<ResolvedAction>, EntityError> {
    let record = &flow.top.record;
    let action = if awaits_conductor(flow) {
        let current = entities.resolve_conductor(&record.namespace, name, record).await?;
        let conductor = conductor_version::held_or(entities, flow, name, current).await?;
        Some(conductor).filter(|it| it.action_type != ActionType::Sequence).ok_or_else(EntityError::missing)?
    } else {
        entities.resolve(&record.namespace, name).await?.routed()
    };
    action.check_reference(&record.namespace, name, frame::written_at(&flow.top))?;
    Ok(action)
}

/// What the innermost frame of `flow` gets in place of the result of `name`, which it cannot resolve.
pub(crate) fn unresolved_response(flow: &Flow, name: &FullyQualifiedName, error: &EntityError) -> Response {
    let EntityError::Refused(code, text) = error else {
        tracing::error!(action = %name, %error, "failed to read component");
        return frame::internal_error(&flow.top);
    };
    match (frame::is_sequence(&flow.top), code) {
        _ if awaits_conductor(flow) => frame::internal_error(&flow.top),
        (true, ErrorCode::Forbidden) => application_error(text),
        (true, _) => application_error(&component_missing(name)),
        (false, ErrorCode::Forbidden) => application_error(&messages::component_not_accessible(name)),
        (false, _) => application_error(&messages::component_not_found(name)),
    }
}

/// The records that the frames of `flow` get if its current step is lost. `apply` fills in the responses.
pub(crate) fn records_if_lost(flow: &Flow) -> Vec<Activation> {
    abort(flow.clone(), &Response { status: ActivationStatus::WhiskError, result: None, size: None }).split().0
}

/// The next thing that the innermost frame does.
enum Instruction {
    /// Invoke a component, which may be a flow itself, or run the conductor as a primitive action if it is awaited.
    Call(FullyQualifiedName, RawJson),
    Return(Response),
    /// Like `Return`, for a failure that no step has had.
    Fail(Response),
}

struct Interpreter<'a> {
    entities: &'a Entities,
    /// Any activation of the flow: they all have the same caller.
    caller: &'a ActionCall,
    flow: Flow,
    outside: OutsideNames,
    error: PassedError,
    mode: Mode,
    /// The id of a step that is replaced, for the frame that takes its place. The previous attempt names it.
    reused_id: Option<ActivationId>,
    /// As in [`Transition`].
    failure: Option<Response>,
}

impl Interpreter<'_> {
    /// Interprets until a primitive action has to run or the outermost frame returns.
    async fn run(mut self, mut next: Instruction) -> Transition {
        let mut finished = Vec::new();
        loop {
            next = match next {
                Instruction::Call(name, input) => {
                    self.outside.pass_on(&input);
                    // After a component, only the step is refused, so that its conductor can undo what has happened.
                    let may_refuse = !self.outside.may_follow_component(&self.flow);
                    match resolve(self.entities, &self.flow, &name).await {
                        Ok(action) if may_refuse && self.outside.override_action(&action) => {
                            return refuse(self.flow, messages::FINAL_PARAMETERS, finished);
                        }
                        Ok(action) if action.action_type != ActionType::Primitive && !awaits_conductor(&self.flow) => {
                            self.enter(&action, input)
                        }
                        Ok(_) if frame::state_bytes(&self.flow) > MAX_STATE_BYTES => {
                            let response = application_error(messages::STEP_TOO_LARGE);
                            self.note_failure(&response);
                            let next = Next::End(close_all(self.flow, &response, &mut finished));
                            return Transition { finished, next, failure: self.failure };
                        }
                        Ok(action) => match action.step_arguments(&input) {
                            Ok(merged) => {
                                count_step(&mut self.flow, &action);
                                let (arguments, init_env) = ((&merged.run).into(), merged.init_env);
                                let work = ActionCall { arguments, init_env, ..by_same_caller(self.caller, &action) };
                                return self.into_step(work, Some(action), finished);
                            }
                            Err(error) => Instruction::Fail(application_error(&error.to_string())),
                        },
                        Err(_) if self.keeps_missing_step() && !mistakes::makes(Mistake::EndsFlowAtMissingStep) => {
                            let work =
                                ActionCall { arguments: input.as_str().into(), ..job::unresolved(self.caller, name) };
                            return self.into_step(work, None, finished);
                        }
                        Err(error) => match unresolved_response(&self.flow, &name, &error) {
                            response if response.status == ActivationStatus::WhiskError => {
                                Instruction::Return(response)
                            }
                            // A sequence fails, and a composition tells its conductor.
                            response => {
                                self.error = response.result.as_ref().map(PassedError::of_flow).unwrap_or_default();
                                self.receive(response)
                            }
                        },
                    }
                }
                Instruction::Fail(response) => {
                    self.note_failure(&response);
                    self.error = response.result.as_ref().map(PassedError::of_flow).unwrap_or_default();
                    Instruction::Return(response)
                }
                Instruction::Return(response) => {
                    let Some(record) = frame::pop(&mut self.flow, &response) else {
                        let next = Next::End(Box::new(frame::close(self.flow.top, response)));
                        return Transition { finished, next, failure: self.failure };
                    };
                    finished.push(record);
                    self.receive(response)
                }
            };
        }
    }

    /// Whether a failure of the innermost frame must lead to retries and a dead letter.
    fn is_retryable(&self) -> bool {
        self.mode != Mode::Blocking && retries::policy(&self.flow).is_some()
    }

    /// Whether an action that cannot be resolved becomes a step, whose failure is retried or keeps its input.
    fn keeps_missing_step(&self) -> bool {
        self.is_retryable() || retries::leaves_letter(&self.flow)
    }

    fn note_failure(&mut self, response: &Response) {
        if self.failure.is_none() && self.is_retryable() {
            self.failure = Some(response.clone());
        }
    }

    /// Makes `work` a new invocation by the innermost frame, which logs its id.
    fn component(&mut self, work: ActionCall, id: Option<ActivationId>) -> ActionCall {
        let now_ms = clock::unix_ms();
        let activation_id = id.unwrap_or_else(|| ActivationId::new(now_ms));
        self.flow.top.record.logs.push(activation_id.to_string());
        ActionCall { activation_id, cause: Some(self.flow.top.record.activation_id), received_ms: now_ms, ..work }
    }

    fn into_step(
        mut self,
        work: ActionCall,
        action: Option<Arc<ResolvedAction>>,
        finished: Vec<Activation>,
    ) -> Transition {
        let work = self.component(work, None);
        self.flow.steps += 1;
        self.outside.save(&mut self.flow);
        self.error.save(&mut self.flow, &work.arguments);
        let job = Box::new(Job::new(work, Some(Arc::new(self.flow))));
        Transition { finished, next: Next::Step(NextStep { job, action }), failure: self.failure }
    }

    /// Pushes a frame for the nested flow `action`.
    fn enter(&mut self, action: &ResolvedAction, input: RawJson) -> Instruction {
        if self.flow.outer.len() + 1 >= MAX_DEPTH {
            return Instruction::Fail(application_error(frame::too_long(&self.flow.top)));
        }
        match self.outside.refusal_by_nested(action, &input, &self.flow, self.caller.sender()) {
            Some(text) if frame::is_sequence(&self.flow.top) => return Instruction::Fail(application_error(text)),
            Some(text) => return self.report(text),
            None => {}
        }
        // A flow of the same type shares this frame's limit. One of the other type counts as a single component.
        if frame::is_sequence(&self.flow.top) != (action.action_type == ActionType::Sequence) {
            *self.components() += 1;
        }
        let id = self.reused_id.take();
        let nested = frame::open(&self.component(by_same_caller(self.caller, action), id), action);
        self.flow.outer.push(std::mem::replace(&mut self.flow.top, nested));
        self.start(input)
    }

    /// The first instruction of the innermost frame. An `error` member in `input` has no special meaning.
    fn start(&mut self, input: RawJson) -> Instruction {
        if let Mode::Accepted(inherited) = &mut self.mode {
            retries::inherit(&mut self.flow, std::mem::take(inherited));
        }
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
            Some(_) if is_too_long => Instruction::Fail(application_error(messages::SEQUENCE_TOO_LONG)),
            Some(name) => Instruction::Call(name, input),
            None => Instruction::Fail(application_error(messages::SEQUENCE_EMPTY)),
        }
    }

    /// Runs the conductor on `result` and the saved state, unless it has run 2n + 1 times.
    fn conduct(&mut self, result: &RawJson) -> Instruction {
        let most_runs = 2 * self.limit() + 1;
        if let Progress::Composition { conductor_runs, .. } = &mut counting_frame(&mut self.flow).progress {
            if *conductor_runs >= most_runs {
                return Instruction::Fail(application_error(messages::COMPOSITION_TOO_LONG));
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
        Instruction::Call(conductor.clone(), conductor::input(result, state.as_ref()))
    }

    /// Gives the conductor an error in place of a component's result.
    fn report(&mut self, error: &str) -> Instruction {
        let result = RawJson::object([("error", &RawJson::string(error))]);
        self.error = PassedError::of_flow(&result);
        self.conduct(&result)
    }

    fn limit(&self) -> u32 {
        self.entities.system_limits().sequence_length
    }

    fn components(&mut self) -> &mut u32 {
        &mut counting_frame(&mut self.flow).components
    }
}

/// The frame whose counters the innermost frame uses. Directly nested sequences share theirs. All nested compositions
/// do, even with a sequence in between, so that recursion cannot multiply the limit.
fn counting_frame(flow: &mut Flow) -> &mut Frame {
    let shared = if frame::is_sequence(&flow.top) {
        flow.outer.iter_mut().rev().take_while(|frame| frame::is_sequence(frame)).last()
    } else {
        flow.outer.iter_mut().find(|frame| !frame::is_sequence(frame))
    };
    shared.unwrap_or(&mut flow.top)
}

/// Counts a step that runs `action` in the limits and the record of `flow`.
fn count_step(flow: &mut Flow, action: &ResolvedAction) {
    if !awaits_conductor(flow) {
        counting_frame(flow).components += 1;
    }
    flow.top.max_memory_mb = flow.top.max_memory_mb.max(Some(action.action.limits.memory_mb));
}

fn application_error(text: &str) -> Response {
    failure(ActivationStatus::ApplicationError, text)
}
