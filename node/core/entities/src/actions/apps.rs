//! What a `PUT` checks if the action is an app.

use protocol::{
    app::{
        self, App, DEFAULT_CONCURRENCY, Form,
        processes::{self, AppProcesses},
    },
    built::BuildRecord,
    entity::Action,
    limits::{EffectiveLimits, LimitsBody},
    toolchain::Tool,
};

use crate::{Entities, EntityError};

/// The parameters reach the container as its environment, in one message.
const MAX_ENVIRONMENT: u64 = 64 << 10;
/// A Spring Boot app with a database does not start in the usual 256 MB.
const JAVA_MEMORY_MB: u32 = 512;

impl Entities {
    /// Checks `action`, whose new parameters are not encrypted yet. If it becomes an app, it gets the defaults of
    /// apps for the limits that are not `given`.
    pub(super) fn plan_app(
        &self,
        action: &mut Action,
        stored: Option<&Action>,
        given: &LimitsBody,
        limits: &EffectiveLimits,
    ) -> Result<(), EntityError> {
        let settings = action.annotations.get(processes::ANNOTATION);
        let sets_processes =
            settings.is_some() && settings != stored.and_then(|it| it.annotations.get(processes::ANNOTATION));
        let Some(app) = App::of(action).map_err(EntityError::bad_request)? else {
            if sets_processes {
                return Err(EntityError::bad_request(format!(
                    "Only an app can have the annotation '{}'.",
                    processes::ANNOTATION
                )));
            }
            return Ok(());
        };
        check_app(&app, action).map_err(EntityError::bad_request)?;
        let processes = AppProcesses::of(action, &app).map_err(EntityError::bad_request)?;
        for (what, memory_mb) in [("tasks", processes.task_memory_mb), ("workers", processes.worker_memory_mb)] {
            let Some(memory_mb) = memory_mb.filter(|_| sets_processes) else { continue };
            let checked = limits.check_body(&LimitsBody { memory_mb: Some(memory_mb.into()), ..LimitsBody::default() });
            checked.map_err(|cause| {
                EntityError::bad_request(format!("The limit of the app's {what} is not valid: {cause}"))
            })?;
        }
        if stored.is_some_and(|stored| stored.annotations.get(app::ANNOTATION).is_some()) {
            return Ok(());
        }
        if given.memory_mb.is_none() && runs_on_java(action) {
            action.limits.memory_mb = JAVA_MEMORY_MB.min(limits.max_action_memory_mb).max(action.limits.memory_mb);
        }
        if given.concurrency.is_none() {
            // As on AWS, a Lambda handler may keep the state of its request in global variables.
            let wanted = if app.form == Form::Lambda { 1 } else { DEFAULT_CONCURRENCY };
            action.limits.concurrency = wanted.max(limits.min_action_concurrency).min(limits.max_action_concurrency);
        }
        Ok(())
    }
}

fn runs_on_java(action: &Action) -> bool {
    let toolchains = BuildRecord::of(action).unwrap_or_default().toolchains;
    toolchains.iter().any(|pin| pin.tool == Tool::Java && pin.at_runtime)
}

pub(crate) fn check_app(app: &App, action: &Action) -> Result<(), String> {
    AppProcesses::of(action, app)?;
    whisp_feeds::app_schedules::DeclaredSchedules::of(action)?;
    let has_minimum = whisp_containers::min_warm::of(action).is_ok_and(|count| count > 0);
    if app.no_web && has_minimum {
        return Err("An app without a web process cannot have 'min-warm'.".to_owned());
    }
    if app.form == Form::Static && has_minimum {
        return Err("A static app has no containers, so it cannot have 'min-warm'.".to_owned());
    }
    let plain = || action.parameters.0.iter().filter(|parameter| parameter.encryption.is_none());
    if plain().map(|parameter| (parameter.key.len() + parameter.value.as_str().len()) as u64).sum::<u64>()
        > MAX_ENVIRONMENT
    {
        return Err(format!("An app's parameters are its environment, which may have {MAX_ENVIRONMENT} bytes."));
    }
    for parameter in plain() {
        let name = &*parameter.key;
        if name == "PORT" {
            return Err("Whisp sets the variable PORT. To choose the port, set the app's `port`.".to_owned());
        }
        let has_nul = parameter.value.read::<String>().is_ok_and(|text| text.contains('\0'));
        if name.is_empty() || name.contains(['=', '\0']) || has_nul {
            return Err(format!("The parameter {name:?} cannot be an environment variable of an app."));
        }
    }
    Ok(())
}
