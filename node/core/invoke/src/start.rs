//! Decides whether work still runs, and with which version, parameters and identity.
//!
//! Every call, rule activation, step, retry and redrive passes [`decide`] just before it starts, because anything may
//! have changed while it waited. [`Facts::read`] does the reading, so the decision itself has no I/O.

mod feed_action;
mod outside;
mod overrides;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use protocol::{
    Activation, ActivationStatus, activation::Response, call::ActionCall, limits::EffectiveLimits, messages,
};
use raft_store::mistakes::{self, Mistake};
use whisp_base::clock;
use whisp_entities::{
    Entities, EntityError,
    auth::{FeedAccess, Standing},
    check_action_limits,
    resolve::invoked_name,
    resolved::{ActionType, ResolvedAction},
};

use crate::{
    context::Context,
    flow,
    job::{Job, failure, with_current_cap},
    task_spec::check_form,
};
use whisp_records::activations::record;

/// The error for an invocation of an app.
pub const NOT_INVOCABLE: &str = "This action is an app, which takes HTTP requests at its URL instead of invocations.";

/// The current state of everything that a decision depends on.
pub(crate) struct Facts {
    caller: Standing,
    feed_access: FeedAccess,
    /// False for a key that reads no parameter or variable, and so may not set all of them.
    may_read_parameters: bool,
    /// The version that the work would run now, or the response if there is none.
    action: Result<Arc<ResolvedAction>, Response>,
    /// Those of the invoking namespace.
    limits: Arc<EffectiveLimits>,
}

pub(crate) enum Verdict {
    /// The job runs this version, and its arguments now include that version's parameters.
    Run(Arc<ResolvedAction>),
    /// The job is replaced by the next step of a flow: of this action, or of the flow that the job is a step of.
    Expand(Arc<ResolvedAction>),
    Reject(Box<Rejection>),
}

/// The end of work that does not run.
pub(crate) struct Rejection {
    pub record: Activation,
    pub visibility: Visibility,
}

/// Whether the end of work may leave records and usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Visibility {
    Normal,
    /// Its user is blocked or deleted.
    Hidden,
}

impl From<Activation> for Box<Rejection> {
    fn from(record: Activation) -> Self {
        Self::new(Rejection { record, visibility: Visibility::Normal })
    }
}

impl Facts {
    /// Reads this node's replica. A caller that needs every acknowledged write catches up first.
    pub async fn read(context: &Context, job: &Job) -> Self {
        let (work, entities) = (&job.work, &context.entities);
        let action = match &job.flow {
            Some(position) if job.is_unresolved() => flow::resolve_again(entities, work, position)
                .await
                .map_err(|error| flow::unresolved_response(position, &work.action, &error)),
            _ => match version_of(entities, job).await {
                Ok(action) => {
                    action.ok_or_else(|| failure(ActivationStatus::ApplicationError, messages::ACTION_REMOVED))
                }
                Err(error) => Err(unreadable(work, &error)),
            },
        };
        Self::with_caller(context, job, action).await
    }

    /// The facts of a blocking call or step that has just resolved `action`. A call has just been authorized too.
    pub async fn of_new(context: &Context, job: &Job, action: Arc<ResolvedAction>) -> Self {
        let action = with_current_cap(&context.entities, &job.work, action).await;
        if job.flow.is_some() {
            return Box::pin(Self::with_caller(context, job, Ok(action))).await;
        }
        let limits = context.entities.limits_in_effect(&job.work.namespace);
        let may_read_parameters = job.work.init_env.is_empty() && !action.has_credentials()
            || reads_parameters(context.keys.feed_access(&job.work));
        Self {
            caller: Standing::Active,
            feed_access: FeedAccess::Granted,
            may_read_parameters,
            action: Ok(action),
            limits,
        }
    }

    async fn with_caller(context: &Context, job: &Job, action: Result<Arc<ResolvedAction>, Response>) -> Self {
        let limits = context.entities.limits_in_effect(&job.work.namespace);
        let feed_access = context.keys.feed_access(&job.work);
        let (caller, action) = match context.keys.standing(&job.work, job.invoked_ms).await {
            Ok(caller) => (caller, action),
            Err(error) => (Standing::Active, Err(unreadable(&job.work, &error))),
        };
        Self { caller, feed_access, may_read_parameters: reads_parameters(feed_access), action, limits }
    }
}

/// [`Job::action`], or the version of a conductor that its composition holds.
async fn version_of(entities: &Entities, job: &Job) -> Result<Option<Arc<ResolvedAction>>, EntityError> {
    match (&job.flow, job.action(entities).await?) {
        (Some(position), Some(current)) if flow::awaits_conductor(position) => {
            let name = invoked_name(&job.work.action, job.work.binding.as_ref());
            Box::pin(flow::conductor_version::held_or(entities, position, &name, current)).await.map(Some)
        }
        (_, action) => Ok(action),
    }
}

/// A key needs the same role for parameters as for feeds. Work without a key has a sender, which [`outside`] checks.
fn reads_parameters(access: FeedAccess) -> bool {
    access != FeedAccess::Denied
}

/// Whether the new `job`, whose arguments are merged, may start in a warm container without a decision.
pub(crate) fn may_skip_decision(context: &Context, job: &Job, action: &ResolvedAction) -> bool {
    overrides::check(job, action, false, || reads_parameters(context.keys.feed_access(&job.work))).is_ok()
}

/// Call it before `job`, whose arguments are merged with the parameters of `action`, waits. It lets [`decide`] recognize the
/// sender's arguments after any update. That costs a copy, so it spares senders who may override every parameter.
pub(crate) fn mark_arguments(context: &Context, job: &mut Job, action: &ResolvedAction) {
    let work = &mut job.work;
    let is_merged = action.app.is_none() && (job.flow.is_some() || action.action_type == ActionType::Primitive);
    let is_checked = || {
        action.action.path.namespace != work.namespace
            || overrides::is_restricted(work, || reads_parameters(context.keys.feed_access(work)))
    };
    if is_merged
        && is_checked()
        && let Some(marked) = action.with_all_setters(&work.arguments)
    {
        work.arguments = marked;
    }
}

/// Can be repeated with newer `facts`: each decision replaces the parameters that the last one merged into `job`.
pub(crate) fn decide(job: &mut Job, facts: Facts) -> Verdict {
    let Facts { caller, feed_access, may_read_parameters, action, limits } = facts;
    let version = action.as_ref().ok().map(|action| action.action.version);
    let reject = |work: &ActionCall, version, response, visibility| {
        let record = record::fallback(work, version, response, clock::unix_ms());
        Verdict::Reject(Box::new(Rejection { record, visibility }))
    };
    let is_stopped = match caller {
        Standing::Active => false,
        Standing::Blocked => true,
        Standing::Deleted => !mistakes::makes(Mistake::RunsForDeletedUsers),
    };
    if is_stopped {
        let response = failure(ActivationStatus::ApplicationError, messages::NAMESPACE_BLACKLISTED);
        return reject(&job.work, version, response, Visibility::Hidden);
    }
    let action = match action {
        Ok(action) => action,
        Err(response) => return reject(&job.work, None, response, Visibility::Normal),
    };

    if let Some(app) = &action.app {
        let checked = match job.task {
            Some(_) => check_form(app).and_then(|()| check_action_limits(&action.action, &limits)),
            None => Err(NOT_INVOCABLE.to_owned()),
        };
        let Err(text) = checked else { return Verdict::Run(action) };
        let response = failure(ActivationStatus::ApplicationError, &text);
        return reject(&job.work, version, response, Visibility::Normal);
    }

    if let Err(text) = outside::check_names(job, &action) {
        return reject(&job.work, version, failure(ActivationStatus::ApplicationError, text), Visibility::Normal);
    }

    let is_conducting = job.flow.as_deref().is_some_and(flow::awaits_conductor);
    let expands = match action.action_type {
        ActionType::Primitive => false,
        // A composition runs its conductor as a step.
        ActionType::Conductor if is_conducting => false,
        // A flow needs the caller's own input, because each of its steps merges its own parameters.
        ActionType::Conductor | ActionType::Sequence if job.unmerged.is_some() && !is_conducting => true,
        ActionType::Conductor | ActionType::Sequence => {
            let response = failure(ActivationStatus::WhiskError, messages::ACTION_VERSION_MISMATCH);
            return reject(&job.work, None, response, Visibility::Normal);
        }
    };
    if job.is_unresolved() && !expands {
        flow::bind_step(job, &action);
    }
    if is_conducting && action.call_version().is_pinned() {
        // A peer must run the held version too.
        job.work.version = action.call_version();
    }
    if let Some(unmerged) = &mut job.unmerged
        && let Err(error) = unmerged.merge(&mut job.work, &action, expands)
    {
        let response = failure(ActivationStatus::ApplicationError, &error.to_string());
        return reject(&job.work, None, response, Visibility::Normal);
    }
    let checked = outside::check_variables(job)
        .and_then(|()| if may_read_parameters { Ok(()) } else { outside::check_invoker(job, &action) })
        .and_then(|()| feed_action::check(job, &action, feed_access));
    if let Err(text) = checked {
        return reject(&job.work, version, failure(ActivationStatus::ApplicationError, text), Visibility::Normal);
    }
    if let Err(refusal) = overrides::check(job, &action, expands, || may_read_parameters) {
        let response = failure(ActivationStatus::ApplicationError, &refusal.to_string());
        return reject(&job.work, version, response, Visibility::Normal);
    }
    if expands {
        return Verdict::Expand(action);
    }
    match check_action_limits(&action.action, &limits) {
        Ok(()) => Verdict::Run(action),
        Err(text) => reject(&job.work, version, failure(ActivationStatus::ApplicationError, &text), Visibility::Normal),
    }
}

fn unreadable(work: &ActionCall, error: &EntityError) -> Response {
    tracing::error!(activation_id = %work.activation_id, %error, "failed to read action");
    let text = match error {
        EntityError::Refused(..) | EntityError::Corrupted(_) => messages::ACTION_VERSION_MISMATCH,
        _ => messages::ACTION_FETCH_ERROR,
    };
    failure(ActivationStatus::WhiskError, text)
}
