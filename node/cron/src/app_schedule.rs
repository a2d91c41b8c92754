//! What users say about a schedule of an app.

use protocol::{
    app::processes::{SCHEDULE, check_command, check_task_timeout},
    retry::RetryPolicy,
};
use serde::{Deserialize, Serialize};

use crate::{CronDialect, Pattern, expand};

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
    /// A manifest declares it, so `whisp deploy` removes it once the manifest no longer does.
    #[serde(default)]
    pub managed: bool,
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
        let pattern = expand(&settings.cron).unwrap_or(&settings.cron);
        Pattern::compile(pattern, CronDialect::Standard, settings.timezone.as_deref()).map(drop)
    }

    /// The name of its tasks in logs and lists.
    pub fn process(&self) -> String {
        format!("{SCHEDULE}.{}", self.name)
    }
}
