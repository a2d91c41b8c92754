//! `alarms`: feeds that fire triggers on a schedule.

use whisp_public_api::packages::alarms as declared;

use crate::definition::{Action, Package, Run};

pub(super) static PACKAGE: Package = Package {
    name: declared::PACKAGE.name,
    description: "Fire triggers on a schedule",
    parameters: declared::PACKAGE.parameters,
    actions: &[
        Action {
            name: "alarm",
            description: "Fires whenever a cron pattern matches",
            parameters: declared::ALARM,
            sample_input: r#"{"cron": "0 9 * * mon", "timezone": "Asia/Tokyo", "trigger_payload": {"job": "report"}}"#,
            sample_output: r#"{"job": "report"}"#,
            run: Run::Feed,
        },
        Action {
            name: "interval",
            description: "Fires at the start date, by default in 30 seconds, and then at a fixed interval",
            parameters: declared::INTERVAL,
            sample_input: r#"{"minutes": 15, "trigger_payload": {"job": "poll"}}"#,
            sample_output: r#"{"job": "poll"}"#,
            run: Run::Feed,
        },
        Action {
            name: "once",
            description: "Fires once at a given time",
            parameters: declared::ONCE,
            sample_input: r#"{"date": "2040-01-01T00:00:00Z", "trigger_payload": {"job": "remind"}}"#,
            sample_output: r#"{"job": "remind"}"#,
            run: Run::Feed,
        },
    ],
};
