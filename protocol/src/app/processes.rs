//! An app's commands besides its server, and how its processes stop. They belong to a version, but have an annotation
//! of their own, because release 0.3.0 rejects unknown fields in [`super::ANNOTATION`].

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::{App, Form, MAX_TEXT};
use crate::entity::Action;

/// Its value is an [`AppProcesses`]. From feature level 4.
pub const ANNOTATION: &str = "whisp-processes";

/// The names of processes that are not workers, as logs show them.
pub const WEB: &str = "web";
pub const RELEASE: &str = "release";
pub const RUN: &str = "run";
pub const SCHEDULE: &str = "schedule";

pub const MAX_WORKER_TYPES: usize = 50;
const MAX_NAME: usize = 100;

const DEFAULT_STOP_GRACE_MS: u64 = 30_000;
pub const MAX_STOP_GRACE_MS: u64 = 3_600_000;
const DEFAULT_TASK_TIMEOUT_MS: u64 = 3_600_000;
const MIN_TASK_TIMEOUT_MS: u64 = 1000;
pub const MAX_TASK_TIMEOUT_MS: u64 = 86_400_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct AppProcesses {
    /// A shell command that runs once before a deployed version gets requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
    /// The shell commands of long-running processes, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub workers: BTreeMap<String, String>,
    /// The app's servers are never paused.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub always_on: bool,
    /// Its owner wants pauses although it has a scheduler. Only clients use this, and store it as `"alwaysOn": false`.
    #[serde(skip)]
    pub declines_always_on: bool,
    /// The streams of a replaced version close after the grace period, as those of a sticky app do.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub close_streams: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_grace_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_timeout_ms: Option<u64>,
    /// The memory limits of tasks and of workers, if they differ from the servers'. From feature level 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_memory_mb: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker_memory_mb: Option<u32>,
}

impl AppProcesses {
    /// The settings of `action`, which is `app`. Without the annotation, they are the defaults.
    ///
    /// # Errors
    /// A sentence that says what is wrong.
    pub fn of(action: &Action, app: &App) -> Result<Self, String> {
        let Some(value) = action.annotations.get(ANNOTATION) else { return Ok(Self::default()) };
        let checked = || {
            if !value.as_str().starts_with('{') {
                return Err(r#"it must be an object such as {"release": "npm run migrate"}"#.to_owned());
            }
            let processes: Self = value.read().map_err(|error| error.to_string())?;
            processes.check(app)?;
            Ok(processes)
        };
        checked().map_err(|cause| format!("The annotation '{ANNOTATION}' is not valid: {cause}."))
    }

    /// # Errors
    /// The cause, as a clause.
    pub fn check(&self, app: &App) -> Result<(), String> {
        if app.form == Form::Static && *self != Self::default() {
            return Err("a static site has no processes".to_owned());
        }
        if app.no_web && (self.always_on || self.close_streams) {
            return Err("an app without a web process has no server to keep on, and no streams".to_owned());
        }
        if self.workers.len() > MAX_WORKER_TYPES {
            return Err(format!("an app may have {MAX_WORKER_TYPES} types of workers"));
        }
        self.workers.keys().try_for_each(|name| check_worker_name(name))?;
        self.release.iter().chain(self.workers.values()).try_for_each(|command| check_command(command))?;
        if self.stop_grace_ms.is_some_and(|grace| grace > MAX_STOP_GRACE_MS) {
            return Err("the grace period may be at most 1 hour".to_owned());
        }
        self.task_timeout_ms.map_or(Ok(()), check_task_timeout)
    }

    /// The time between SIGTERM and SIGKILL.
    pub fn stop_grace(&self) -> Duration {
        Duration::from_millis(self.stop_grace_ms.unwrap_or(DEFAULT_STOP_GRACE_MS))
    }

    /// The time limit of a task that has none of its own.
    pub fn task_timeout(&self) -> Duration {
        Duration::from_millis(self.task_timeout_ms.unwrap_or(DEFAULT_TASK_TIMEOUT_MS))
    }
}

/// # Errors
/// The cause, as a clause.
pub fn check_worker_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    if name.is_empty() || name.len() > MAX_NAME || !name.bytes().all(is_allowed) {
        return Err(format!("a worker's name must have 1 to {MAX_NAME} letters, digits, hyphens and underscores"));
    }
    if [WEB, RELEASE, RUN, SCHEDULE].contains(&name) {
        return Err(format!("a worker cannot be named `{name}`"));
    }
    Ok(())
}

/// # Errors
/// The cause, as a clause.
pub fn check_command(command: &str) -> Result<(), String> {
    if command.trim().is_empty() || command.len() > MAX_TEXT || command.contains('\0') {
        return Err(format!("a command must have 1 to {MAX_TEXT} bytes and no NUL"));
    }
    Ok(())
}

/// # Errors
/// The cause, as a clause.
pub fn check_task_timeout(timeout_ms: u64) -> Result<(), String> {
    if !(MIN_TASK_TIMEOUT_MS..=MAX_TASK_TIMEOUT_MS).contains(&timeout_ms) {
        return Err("a task's time limit must be from 1 second to 24 hours".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn settings_that_cannot_work_are_refused() {
        for (form, settings, cause) in [
            (Form::Static, json!({"alwaysOn": true}), "no processes"),
            (Form::Server, json!({"release": " "}), "1 to 4096 bytes"),
            (Form::Server, json!({"workers": {"web": "a"}}), "cannot be named `web`"),
            (Form::Server, json!({"workers": {"a=b": "a"}}), "letters, digits"),
            (Form::Server, json!({"stopGraceMs": 3_600_001}), "at most 1 hour"),
            (Form::Server, json!({"taskTimeoutMs": 0}), "from 1 second"),
        ] {
            let processes: AppProcesses = serde_json::from_value(settings).unwrap();
            assert!(processes.check(&App::new(form)).unwrap_err().contains(cause), "{processes:?}");
        }
    }
}
