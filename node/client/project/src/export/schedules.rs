//! Exports the `schedule` of a function, and the schedules of an app, including those that no manifest declares yet.

use protocol::annotations::FEED;
use serde_json::Value;
use whisp_client::commands::activation::time::duration;
use whisp_cron::AppSchedule;
use whisp_public_api::bodies::schedules::AppScheduleStatus;

use super::{Exporter, Omission};
use crate::{
    EntityKind, Error,
    app::schedule,
    feed::RunningFeed,
    function_schedule::{self, FunctionSchedule},
    host::{self, Host, Stored},
    marker::MARKER,
    project::split_package,
    yaml::write::Mapping,
};

impl Exporter<'_> {
    /// Writes the trigger `name` and its rule as the `schedule` of their function, which has been exported. Returns false
    /// if they are no such schedule, or have been changed in a way that the key cannot express.
    pub(super) fn fold_schedule(&mut self, name: &str, trigger: &Stored) -> Result<bool, Error> {
        let Some(function) = function_schedule::function_of(name, &trigger.annotation_map()) else { return Ok(false) };
        if !is_plain(trigger) || !has_only_own_rule(self.host, name, &function)? {
            return Ok(false);
        }
        let Some(feed) = trigger.feed(&self.host.namespace) else { return Ok(false) };
        let alarm = self.host.get_brief("actions", &feed)?.found().unwrap_or_default();
        // The export as a trigger reports a feed that cannot be read.
        let Ok(Some(running)) = RunningFeed::read(self.host, &feed, &alarm, name) else { return Ok(false) };
        let Some(folded) = FunctionSchedule::of_alarm(&running.inputs) else {
            return Ok(false);
        };
        let Some(entry) = self.exported_action(&function) else { return Ok(false) };
        entry.set("schedule", folded.to_manifest());

        if running.is_paused {
            self.lose_pause(&format!("action {function}"));
        }
        self.omitted.extend(function_schedule::ids(&function));
        Ok(true)
    }

    pub(super) fn app_schedules(&mut self, app: &str) -> Result<Mapping, Error> {
        let mut schedules = Mapping::default();
        for AppScheduleStatus { schedule: AppSchedule { name, settings }, paused, .. } in
            schedule::read_with_pauses(self.host, app)?
        {
            if paused {
                self.lose_pause(&format!("schedule {app}:{name}"));
            }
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

    pub(super) fn lose_pause(&mut self, owner: &str) {
        self.lose(
            Omission::Pauses,
            format!("{owner}: a manifest cannot hold the pause of a schedule, so a copy of it runs"),
        );
    }

    fn exported_action(&mut self, name: &str) -> Option<&mut Mapping> {
        let (package, name) = split_package(name);
        self.packages.get_mut(package)?.sections.get_mut(&EntityKind::Action)?.nested_mut(name)
    }
}

/// Whether a trigger or rule has nothing but what `schedule` gives it.
fn is_plain(entity: &Stored) -> bool {
    let is_generated = |key: &str| [FEED, MARKER, function_schedule::ANNOTATION].contains(&key);
    entity.parameters.is_empty() && entity.annotations.iter().all(|annotation| is_generated(&annotation.key))
}

fn has_only_own_rule(host: &Host, trigger: &str, function: &str) -> Result<bool, Error> {
    let trigger = host.own(trigger);
    let stored: Value = host.client.get_as(&host::route("triggers", &trigger))?;
    let rule = host.get_brief("rules", &host.own(&function_schedule::rule_name(function)))?.found().unwrap_or_default();
    Ok(stored["rules"].as_object().is_some_and(|rules| rules.len() == 1)
        && is_plain(&rule)
        && rule.status == "active"
        && host::rule_target(&rule.trigger) == Some(trigger)
        && host::rule_target(&rule.action) == Some(host.own(function)))
}
