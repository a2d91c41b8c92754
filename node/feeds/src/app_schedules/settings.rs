//! What users say about a schedule, and the alarm that it becomes.

use protocol::{
    app::processes::{SCHEDULE, check_command, check_task_timeout},
    retry::RetryPolicy,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    context::Unavailable,
    source::{Connector, Delivery, Dialect, Feed, Invalid, Parameters, Request, Source},
    sources::alarms,
};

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
        self.config(0).map(drop)
    }

    /// The name of its tasks in logs and lists.
    pub fn process(&self) -> String {
        format!("{SCHEDULE}.{}", self.name)
    }

    /// The configuration of an alarm, with this schedule as an additional member.
    pub(super) fn config(&self, now_ms: u64) -> Result<Value, String> {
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
        let alarm = alarms::standard_cron(&settings.cron, settings.timezone.as_deref(), now_ms);
        let mut config = alarm.map_err(|Invalid(cause)| cause)?;
        config["schedule"] = json!(self);
        Ok(config)
    }

    pub(crate) fn of(feed: &Feed) -> Result<Self, Unavailable> {
        Self::deserialize(&feed.config["schedule"]).map_err(Unavailable::unreadable)
    }
}

/// Ticks like an alarm. It has no feed action, so no invocation can create, read or change a schedule.
pub(crate) struct ScheduleSource;

impl Source for ScheduleSource {
    fn name(&self) -> &'static str {
        "schedules"
    }

    fn actions(&self) -> &'static [&'static str] {
        &[]
    }

    fn dialect(&self) -> Dialect {
        Dialect::Alarms
    }

    fn delivery(&self) -> Delivery {
        alarms::Alarms.delivery()
    }

    fn connector(&self) -> Option<&'static dyn Connector> {
        None
    }

    fn configure(&self, _request: &Request<'_>) -> Result<Value, Invalid> {
        Err(Invalid("an app's schedule has no feed action".to_owned()))
    }

    fn describe(&self, _feed: &Feed, _public_url: &str) -> Parameters {
        Parameters::new()
    }

    fn secrets(&self, _config: &Value) -> Vec<String> {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use protocol::FullyQualifiedName;

    use super::*;
    use crate::source::Schedule;

    fn schedule(changes: &Value) -> AppSchedule {
        let mut members = json!({ "name": "nightly", "command": "true", "cron": "@daily" });
        members.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        serde_json::from_value(members).unwrap()
    }

    #[test]
    fn patterns_are_read_as_in_a_crontab() {
        let now_ms = "2030-06-05T12:00:00Z".parse::<jiff::Timestamp>().unwrap().as_millisecond().cast_unsigned();
        for (changes, next) in [
            (json!({}), "2030-06-06T00:00:00Z"),
            (json!({ "cron": "0 0 1 1 *" }), "2031-01-01T00:00:00Z"),
            (json!({ "cron": "0 9 * * 7", "timezone": "Europe/Berlin" }), "2030-06-09T07:00:00Z"),
        ] {
            let schedule = schedule(&changes);
            let trigger = FullyQualifiedName::parse("guest/shop").unwrap();
            let feed = Feed { trigger, id: String::new(), config: schedule.config(now_ms).unwrap() };
            let tick = alarms::Alarms.next(&feed, now_ms).unwrap();
            assert_eq!(jiff::Timestamp::from_millisecond(tick.cast_signed()).unwrap().to_string(), next);
            assert_eq!(AppSchedule::of(&feed), Ok(schedule));
        }
    }

    #[test]
    fn schedules_that_cannot_work_are_refused() {
        for (changes, cause) in [
            (json!({ "name": "a/b" }), "letters, digits"),
            (json!({ "name": "" }), "letters, digits"),
            (json!({ "command": " " }), "a command must have"),
            (json!({ "cron": "" }), "is not valid"),
            (json!({ "cron": "0 0 30 2 *" }), "is not valid"),
            (json!({ "timezone": "Berlin" }), "IANA name"),
            (json!({ "timeoutMs": 10 }), "from 1 second"),
            (json!({ "retries": 101 }), "at most 100 retries"),
        ] {
            let error = schedule(&changes).check().unwrap_err();
            assert!(error.contains(cause), "{changes}: {error}");
        }
    }
}
