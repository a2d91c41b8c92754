//! What users say about a schedule of an app.

use std::collections::BTreeSet;

use protocol::{
    app::processes::{SCHEDULE, check_command, check_task_timeout},
    entity::Action,
    retry::RetryPolicy,
};
use serde::{Deserialize, Serialize};

use crate::{CronDialect, Pattern, expand, shorten};

pub const MAX_SCHEDULES_PER_APP: usize = 100;
const MAX_NAME: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppSchedule {
    pub name: String,
    #[serde(flatten)]
    pub settings: ScheduleSettings,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ScheduleSettings {
    pub command: String,
    /// In the standard dialect.
    pub cron: String,
    /// An IANA name. The default is UTC.
    pub timezone: Option<String>,
    /// The default is the app's time limit for tasks.
    pub timeout_ms: Option<u64>,
    #[serde(default)]
    pub retries: u32,
    /// It is as a manifest declares it, so `whisp deploy` changes and removes it with the manifest.
    #[serde(default)]
    pub managed: bool,
}

/// The schedules that a manifest declared for a version of an app. Copies of the version have the same value.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeclaredSchedules {
    /// Differs between deployments, even if they declare the same schedules.
    pub deployment: String,
    pub schedules: Vec<AppSchedule>,
}

impl DeclaredSchedules {
    pub const ANNOTATION: &str = "whisp-schedules";

    /// # Errors
    /// A sentence, if the annotation is invalid.
    pub fn of(action: &Action) -> Result<Option<Self>, String> {
        let Some(value) = action.annotations.get(Self::ANNOTATION) else { return Ok(None) };
        let invalid = |cause: String| format!("The annotation '{}' is invalid: {}.", Self::ANNOTATION, shorten(&cause));
        let declared: Self = value.read().map_err(|error| invalid(error.to_string()))?;
        declared.check().map_err(invalid)?;
        Ok(Some(declared))
    }

    fn check(&self) -> Result<(), String> {
        if self.deployment.len() > MAX_NAME {
            return Err(format!("'deployment' may have {MAX_NAME} bytes"));
        }
        if self.schedules.len() > MAX_SCHEDULES_PER_APP {
            return Err(format!("an app may have {MAX_SCHEDULES_PER_APP} schedules"));
        }
        let mut names = BTreeSet::new();
        if let Some(repeated) = self.schedules.iter().find(|schedule| !names.insert(&schedule.name)) {
            return Err(format!("two schedules are named {:?}", repeated.name));
        }
        self.schedules.iter().try_for_each(AppSchedule::check)
    }
}

/// Checks a pattern or macro of the standard dialect.
///
/// # Errors
/// The cause, as a clause.
pub fn check_cron(cron: &str, timezone: Option<&str>) -> Result<(), String> {
    Pattern::compile(expand(cron).unwrap_or(cron), CronDialect::Standard, timezone).map(drop)
}

impl AppSchedule {
    /// # Errors
    /// The cause, as a clause.
    pub fn check(&self) -> Result<(), String> {
        let Self { name, settings } = self;
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
        if name.is_empty() || name.len() > MAX_NAME || !name.bytes().all(is_allowed) {
            return Err(format!(
                "a schedule's name must have 1 to {MAX_NAME} letters, digits, hyphens and underscores"
            ));
        }
        check_command(&settings.command)?;
        settings.timeout_ms.map_or(Ok(()), check_task_timeout)?;
        if settings.retries > RetryPolicy::MAX_RETRIES {
            return Err(format!("a schedule may have at most {} retries", RetryPolicy::MAX_RETRIES));
        }
        check_cron(&settings.cron, settings.timezone.as_deref())
    }

    /// The name of its tasks in logs and lists.
    pub fn process(&self) -> String {
        format!("{SCHEDULE}.{}", self.name)
    }
}
