//! Finds out which credentials the sender of some work may not read, and checks that it cannot redirect them.

use protocol::{
    RawJson,
    call::{ActionCall, Sender},
    json::{Members, ObjectWriter},
};
use whisp_entities::{
    credentials::{CredentialOverride, MergedCall, check_flow_input},
    resolved::ResolvedAction,
};

use crate::{flow::OutsideNames, job::Job};

/// Checks `job`, whose arguments are merged with the parameters of `action`, unless it `expands` into a flow.
pub(super) fn check(
    job: &Job,
    action: &ResolvedAction,
    expands: bool,
    may_read_parameters: impl FnOnce() -> bool,
) -> Result<(), CredentialOverride> {
    let work = &job.work;
    let is_first_step = job.flow.as_ref().is_some_and(|flow| flow.steps == 1) && !action.takes_payload_as_is();
    if !action.has_credentials() && job.trigger_parameters.is_none() && !is_first_step {
        return Ok(());
    }
    let is_restricted = is_restricted(work, may_read_parameters);
    if expands {
        let stored = job.trigger_parameters.as_ref().filter(|_| is_restricted);
        return stored.map_or(Ok(()), |stored| check_flow_input(&work.arguments, stored));
    }
    let call = MergedCall { action, namespace: &work.namespace, arguments: &work.arguments, variables: &work.init_env };
    call.check_foreign()?;
    if is_restricted { call.check_restricted(set_by_trigger(job).as_ref()) } else { Ok(()) }
}

/// Whether the sender of `work` may not read the parameters of the invoking namespace.
pub(super) fn is_restricted(work: &ActionCall, may_read_parameters: impl FnOnce() -> bool) -> bool {
    work.sender() != Sender::Member || work.is_accepted_web_call() || !may_read_parameters()
}

/// What a trigger's parameters have added to the input of `job`.
fn set_by_trigger(job: &Job) -> Option<RawJson> {
    let Some(flow) = &job.flow else { return job.trigger_parameters.clone() };
    if flow.steps != 1 {
        return None;
    }
    let (names, members) = (OutsideNames::of_step(&job.work, flow), Members::parse(&job.work.arguments).ok()?);
    let mut set = ObjectWriter::new(String::new());
    for (name, value) in members.iter().filter(|(name, _)| names.is_of_trigger(name)) {
        set.raw(name, value.get());
    }
    for (name, text) in job.work.init_env.iter().filter(|(name, _)| names.is_of_trigger(name)) {
        set.string(name, text);
    }
    Some(set.into_json())
}
