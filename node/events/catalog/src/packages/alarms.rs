//! `alarms`: feeds that fire triggers on a schedule.

use crate::definition::{Action, Package, Parameter, Run};

const PAYLOAD: Parameter = Parameter::optional("trigger_payload", "The object that the trigger is fired with");
const TIME: Parameter =
    Parameter::optional("includeTime", "true adds the planned time to the payload, as scheduledTime");
const START: Parameter = Parameter::optional("startDate", "The earliest fire: ISO 8601 or milliseconds since 1970");
const STOP: Parameter = Parameter::optional("stopDate", "The latest fire: ISO 8601 or milliseconds since 1970");

pub(super) static PACKAGE: Package = Package {
    name: "alarms",
    description: "Fire triggers on a schedule",
    parameters: &[],
    actions: &[
        Action {
            name: "alarm",
            description: "Fires whenever a cron pattern matches",
            parameters: &[
                Parameter::required(
                    "cron",
                    "[second] minute hour day month weekday; months are 0-11 or jan-dec. Or a macro such as @daily",
                ),
                Parameter::optional(
                    "cronDialect",
                    "openwhisk (default), or standard for months 1-12 and Sunday as 0 or 7",
                ),
                Parameter::optional("timezone", "An IANA time zone; the default is UTC"),
                PAYLOAD,
                TIME,
                START,
                STOP,
                Parameter::optional("maxTriggers", "The number of fires after which the feed is disabled"),
                Parameter::optional("limitCronFields", "true refuses a pattern whose second is not 0"),
                Parameter::optional("strict", "Has no effect, because fires are never delayed to spread load"),
            ],
            sample_input: r#"{"cron": "0 9 * * mon", "timezone": "Asia/Tokyo", "trigger_payload": {"job": "report"}}"#,
            sample_output: r#"{"job": "report"}"#,
            run: Run::Feed,
        },
        Action {
            name: "interval",
            description: "Fires at the start date, by default in 30 seconds, and then at a fixed interval",
            parameters: &[Parameter::required("minutes", "The interval in whole minutes"), PAYLOAD, TIME, START, STOP],
            sample_input: r#"{"minutes": 15, "trigger_payload": {"job": "poll"}}"#,
            sample_output: r#"{"job": "poll"}"#,
            run: Run::Feed,
        },
        Action {
            name: "once",
            description: "Fires once at a given time",
            parameters: &[
                Parameter::required("date", "ISO 8601 or milliseconds since 1970"),
                PAYLOAD,
                TIME,
                Parameter::optional(
                    "deleteAfterFire",
                    "false, true to delete the trigger, or rules to delete its rules too",
                ),
            ],
            sample_input: r#"{"date": "2040-01-01T00:00:00Z", "trigger_payload": {"job": "remind"}}"#,
            sample_output: r#"{"job": "remind"}"#,
            run: Run::Feed,
        },
    ],
};
