//! The alarm that a schedule becomes.

use serde::Deserialize;
use serde_json::{Value, json};
use whisp_cron::AppSchedule;

use crate::{
    context::Unavailable,
    source::{Connector, Delivery, Dialect, Feed, Invalid, Parameters, Request, Source},
    sources::alarms,
};

/// The configuration of an alarm, with `schedule` as an additional member.
pub(super) fn alarm_config(schedule: &AppSchedule, now_ms: u64) -> Result<Value, String> {
    schedule.check()?;
    let mut config = alarms::standard_cron(&schedule.settings.cron, schedule.settings.timezone.as_deref(), now_ms);
    config["schedule"] = json!(schedule);
    Ok(config)
}

pub(crate) fn schedule_of(feed: &Feed) -> Result<AppSchedule, Unavailable> {
    AppSchedule::deserialize(&feed.config["schedule"]).map_err(Unavailable::unreadable)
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
            let feed = Feed { trigger, id: String::new(), config: alarm_config(&schedule, now_ms).unwrap() };
            let tick = alarms::Alarms.next(&feed, now_ms).unwrap();
            assert_eq!(jiff::Timestamp::from_millisecond(tick.cast_signed()).unwrap().to_string(), next);
            assert_eq!(schedule_of(&feed), Ok(schedule));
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
            let error = alarm_config(&schedule(&changes), 0).unwrap_err();
            assert!(error.contains(cause), "{changes}: {error}");
        }
    }
}
