//! The warnings of `whisp deploy` about a valid plan that probably does not do what its author wants.

use protocol::annotations::FORK;
use serde_json::Value;
use whisp_client::{Error, platform};
use whisp_public_api::settings::key_rate;

use super::{
    Operation, Plan,
    step::{Request, Step},
};
use crate::{Project, host::Host, rolled_back};

/// Fails instead if the host would ignore a rate, because the calls would then exceed it.
pub(super) fn warnings(host: &Host, project: &Project, plan: &Plan) -> Result<Vec<String>, Error> {
    let mut rates = project.entities.iter().filter_map(|entity| entity.annotations.get(key_rate::ANNOTATION));
    if rates.any(Value::is_string) && !platform::is_wsk() {
        host.client.require_flow_control("`key-rate`")?;
    }
    let forks = project.entities.iter().any(|entity| entity.annotations.get(FORK) == Some(&Value::Bool(true)));
    let of_forks = if forks { host.client.warning_about_forks()?.map(str::to_owned) } else { None };
    let mut warnings = Vec::from_iter(of_forks);
    // OpenWhisk has no versions.
    if platform::is_wsk() || !host.shows_own_parameters {
        return Ok(warnings);
    }
    let reinstated = |step: &Step| rolled_back::warning(host, &step.change.name, changed_exec(step)?);
    warnings.extend(plan.steps.iter().filter_map(reinstated));
    Ok(warnings)
}

/// The `exec` that `step` writes, if that replaces other code.
fn changed_exec(step: &Step) -> Option<&Value> {
    let has_new_code = step.change.details.iter().any(|detail| detail == "code" || detail == "image");
    if step.change.operation != Operation::Update || !has_new_code {
        return None;
    }
    step.requests.iter().find_map(|request| match request {
        Request::Put(_, body) | Request::Build(_, body, _) => body.get("exec"),
        Request::App { release, .. } => release.as_ref()?.body.get("exec"),
        _ => None,
    })
}
