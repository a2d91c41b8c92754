//! Checks input from outside against the action as it is now. The action may have been created or changed since the input
//! was admitted, and a conductor's components were not known then.

use protocol::{call::Sender, messages};
use whisp_entities::resolved::ResolvedAction;

use crate::{flow::OutsideNames, job::Job};

const RESULT_SETS_VARIABLE: &str =
    "The previous step's result names a variable of this action. After a web request or an event, it cannot set one.";
const INVOKER_SETS_VARIABLE: &str =
    "An argument names a variable of this action. Setting one needs the role 'deployer'.";

/// Checks the names that the sender chose.
pub(super) fn check_names(job: &Job, action: &ResolvedAction) -> Result<(), &'static str> {
    if action.takes_payload_as_is() {
        return Ok(());
    }
    let names = match (&job.flow, &job.trigger_parameters, &job.unmerged) {
        (Some(flow), ..) => OutsideNames::of_step(&job.work, flow),
        (None, Some(parameters), Some(unmerged)) => {
            OutsideNames::of_fire(unmerged.own_arguments(&job.work), parameters, job.work.sender())
        }
        (None, ..) => return Ok(()),
    };
    if names.override_action(action) { Err(messages::FINAL_PARAMETERS) } else { Ok(()) }
}

/// Checks the variables that the merged arguments of `job` set. A step can take names from any part of its input, such as
/// a raw body, so its result sets none. Only a trigger's parameters can, for the action that gets them.
pub(super) fn check_variables(job: &Job) -> Result<(), &'static str> {
    let work = &job.work;
    match &job.flow {
        _ if work.init_env.is_empty() => Ok(()),
        Some(flow) if flow.steps > 1 && work.sender() != Sender::Member => Err(RESULT_SETS_VARIABLE),
        None if work.lineage.chain.accepted_web_call.is_some() => Err(messages::FINAL_PARAMETERS),
        _ => Ok(()),
    }
}

/// Checks the merged arguments of work whose key is below deployer. With a variable such as `MAIL_URL`, it could have the
/// other variables sent to it.
pub(super) fn check_invoker(job: &Job, action: &ResolvedAction) -> Result<(), &'static str> {
    let are_set_by_trigger = || match (&job.flow, &job.trigger_parameters, &job.unmerged) {
        (None, Some(parameters), Some(unmerged)) => {
            !OutsideNames::of_fire(unmerged.own_arguments(&job.work), parameters, Sender::Outsider)
                .override_action(action)
        }
        (Some(flow), ..) => {
            let names = OutsideNames::of_step(&job.work, flow);
            job.work.init_env.iter().all(|(name, _)| names.is_of_trigger(name))
        }
        _ => false,
    };
    if job.work.init_env.is_empty() || are_set_by_trigger() { Ok(()) } else { Err(INVOKER_SETS_VARIABLE) }
}
