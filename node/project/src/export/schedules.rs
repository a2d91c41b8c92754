//! Exports the schedules of an app, including those that no manifest declares yet.

use whisp_client::commands::activation::time::duration;
use whisp_cron::AppSchedule;

use crate::{Error, app::schedule, host::Host, yaml::write::Mapping};

pub(super) fn of_app(host: &Host, app: &str) -> Result<Mapping, Error> {
    let mut schedules = Mapping::default();
    for AppSchedule { name, settings } in schedule::read(host, app)? {
        let mut entry = Mapping::default();
        entry.set("cron", settings.cron);
        entry.set("command", settings.command);
        if let Some(zone) = settings.timezone {
            entry.set("timezone", zone);
        }
        if let Some(timeout_ms) = settings.timeout_ms {
            entry.set("timeout", duration(timeout_ms));
        }
        if settings.retries > 0 {
            entry.set("retries", settings.retries);
        }
        schedules.nest(&name, entry);
    }
    Ok(schedules)
}
