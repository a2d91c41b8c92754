//! The `schedule` of a function, and the `schedules` of an app.

use protocol::EntityName;
use whisp_client::commands::activation::time::parse_duration;
use whisp_cron::{AppSchedule, MAX_SCHEDULES_PER_APP, ScheduleSettings, check_cron};

use super::{
    Reader,
    keys::{FUNCTION_SCHEDULE_KEYS, SCHEDULE_KEYS},
};
use crate::{
    function_schedule::{FunctionSchedule, rule_name},
    yaml::{Content, Entry, Node, plain_value},
};

impl Reader<'_> {
    /// Adds the trigger and the rule for the `schedule` of `function`.
    pub(super) fn add_schedule(&mut self, function: &str, entry: Option<&Entry>) {
        let Some(entry) = entry else { return };
        let Some(schedule) = self.function_schedule(entry) else { return };
        if let Err(cause) = check_cron(&schedule.cron, schedule.timezone.as_deref()) {
            return self.error(&entry.value.at, cause);
        }
        if EntityName::new(&rule_name(function)).is_err() {
            return self
                .error(&entry.at, "a scheduled function needs a name of up to 242 characters, with its package");
        }
        schedule.entities(function, &entry.at).into_iter().for_each(|entity| self.add(entity));
    }

    /// A pattern, a mapping, or `false`, with which a stage or a variable turns the schedule off.
    fn function_schedule(&mut self, entry: &Entry) -> Option<FunctionSchedule> {
        if matches!(entry.value.content, Content::Map(_)) {
            let fields = self.fields(Some(&entry.value), "a function's schedule", FUNCTION_SCHEDULE_KEYS);
            let cron = self.required(&fields, "cron", entry);
            let timezone = self.string(fields.get("timezone"));
            let skip_if_running = self.flag(fields.get("skip-if-running"));
            return Some(FunctionSchedule { cron: self.string(cron)?, timezone, skip_if_running });
        }
        if entry.value.is_null() || entry.value.text().is_none() {
            self.error(&entry.at, "expected one cron pattern such as `0 3 * * *`, or `false`");
            return None;
        }
        let cron = self.string(Some(&entry.value)).filter(|text| plain_value(text).as_bool() != Some(false))?;
        Some(FunctionSchedule { cron, timezone: None, skip_if_running: false })
    }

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
