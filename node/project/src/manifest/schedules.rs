//! The `schedules` of an app.

use whisp_client::commands::activation::time::parse_duration;
use whisp_cron::{AppSchedule, MAX_SCHEDULES_PER_APP, ScheduleSettings};

use super::Reader;
use crate::yaml::{Entry, Node};

const SCHEDULE_KEYS: &[&str] = &["cron", "command", "timezone", "timeout", "retries"];

impl Reader<'_> {
    pub(super) fn schedules(&mut self, node: Option<&Node>) -> Vec<AppSchedule> {
        let entries = self.entries(node, "`schedules`");
        if let Some(excess) = entries.get(MAX_SCHEDULES_PER_APP) {
            self.error(&excess.at, format!("an app may have {MAX_SCHEDULES_PER_APP} schedules"));
        }
        entries.iter().filter_map(|entry| self.schedule(entry)).collect()
    }

    fn schedule(&mut self, entry: &Entry) -> Option<AppSchedule> {
        let fields = self.fields(Some(&entry.value), "a schedule", SCHEDULE_KEYS);
        let [cron, command] = ["cron", "command"].map(|key| self.required(&fields, key, entry));
        let cron = self.string(cron);
        // The shell expands the variables of a command.
        let command = self.literal(command).map(str::to_owned);
        let settings = ScheduleSettings {
            timezone: self.string(fields.get("timezone")),
            timeout_ms: self
                .parsed(fields.get("timeout"), "a duration such as `10m`", |text| parse_duration(text).ok()),
            retries: self.parsed(fields.get("retries"), "a number such as `2`", |text| text.parse().ok()).unwrap_or(0),
            cron: cron?,
            command: command?,
            managed: true,
        };
        let schedule = AppSchedule { name: entry.key.clone(), settings };
        schedule.check().map_err(|cause| self.error(&entry.at, cause)).ok()?;
        Some(schedule)
    }
}
