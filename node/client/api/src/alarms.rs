//! Refuses an alarm whose months the host would count differently from every crontab.

use serde_json::Value;

use crate::{Name, platform};

/// The input of `alarms/alarm` that says how its pattern is read.
pub const DIALECT: &str = "cronDialect";

/// Why `feed` must not get the pattern `cron` without a [`DIALECT`]. `wsk` and `wskdeploy` count months from 0.
pub fn month_refusal(feed: &Name, cron: &Value) -> Option<String> {
    let is_alarm = feed.namespace == "whisk.system" && feed.relative() == "alarms/alarm";
    let warning = whisp_cron::month_warning(cron.as_str()?).filter(|_| is_alarm && !platform::is_wsk())?;
    Some(format!("{warning}. To keep this reading, set {DIALECT} to openwhisk"))
}
