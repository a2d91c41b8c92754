//! `alarms`: schedules.

use super::{BuiltinPackage, FeedSource, Parameter};

pub const PACKAGE: BuiltinPackage = BuiltinPackage {
    name: "alarms",
    parameters: &[],
    source: Some(FeedSource { name: "alarms", feeds: &[ALARM, INTERVAL, ONCE], supports_replace: true }),
};

pub const ALARM: &[Parameter] = &[
    Parameter::required(
        "cron",
        "[second] minute hour day month weekday; months are 0-11 or jan-dec. Or a macro such as @daily",
    ),
    Parameter::optional("cronDialect", "openwhisk (default), or standard for months 1-12 and Sunday as 0 or 7"),
    TIMEZONE,
    PAYLOAD,
    TIME,
    SKIP,
    START,
    STOP,
    Parameter::optional("maxTriggers", "The number of fires after which the feed is disabled"),
    Parameter::optional("limitCronFields", "true refuses a pattern whose second is not 0"),
    Parameter::optional("strict", "Has no effect, because fires are never delayed to spread load"),
];
pub const INTERVAL: &[Parameter] =
    &[Parameter::required("minutes", "The interval in whole minutes"), TIMEZONE, PAYLOAD, TIME, SKIP, START, STOP];
pub const ONCE: &[Parameter] = &[
    Parameter::required("date", "ISO 8601 or milliseconds since 1970"),
    TIMEZONE,
    PAYLOAD,
    TIME,
    Parameter::optional("deleteAfterFire", "false, true to delete the trigger, or rules to delete its rules too"),
];

const TIMEZONE: Parameter = Parameter::optional("timezone", "An IANA time zone; the default is UTC");
const PAYLOAD: Parameter = Parameter::optional("trigger_payload", "The object that the trigger is fired with");
const TIME: Parameter =
    Parameter::optional("includeTime", "true adds the planned time to the payload, as scheduledTime");
const SKIP: Parameter = Parameter::optional("skipIfRunning", "true skips a tick while the last run has not ended");
const START: Parameter = Parameter::optional("startDate", "The earliest fire: ISO 8601 or milliseconds since 1970");
const STOP: Parameter = Parameter::optional("stopDate", "The latest fire: ISO 8601 or milliseconds since 1970");
