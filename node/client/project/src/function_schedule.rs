//! A function's `schedule`, which stands for a trigger with an alarm, and a rule.

use serde_json::{Map, Value, json};

use crate::{
    EntityKind, Project,
    problem::Location,
    project::{Entity, Feed, Id, Reference, Spec},
};

/// On the trigger, with the name of its function.
pub(crate) const ANNOTATION: &str = "whisp-schedule-of";

pub(crate) struct FunctionSchedule {
    /// In the standard dialect.
    pub cron: String,
    pub timezone: Option<String>,
    pub skip_if_running: bool,
}

impl FunctionSchedule {
    /// The schedule whose alarm has exactly these `inputs`.
    pub fn of_alarm(inputs: &Map<String, Value>) -> Option<Self> {
        let text = |key: &str| inputs.get(key)?.as_str().map(str::to_owned);
        let skip_if_running = inputs.contains_key("skipIfRunning");
        let schedule = Self { cron: text("cron")?, timezone: text("timezone"), skip_if_running };
        (schedule.alarm_inputs() == *inputs).then_some(schedule)
    }

    /// The value of the key `schedule` in a manifest.
    pub fn to_manifest(&self) -> Value {
        if self.timezone.is_none() && !self.skip_if_running {
            return json!(self.cron);
        }
        without_nulls([
            ("cron", json!(self.cron)),
            ("timezone", json!(self.timezone)),
            ("skip-if-running", json!(self.skip_if_running.then_some(true))),
        ])
        .into()
    }

    /// The trigger and the rule that run `function`.
    pub fn entities(&self, function: &str, at: &Location) -> [Entity; 2] {
        let own = |name: &str| Reference { namespace: None, name: name.to_owned(), at: at.clone() };
        let alarm = Reference { namespace: Some("whisk.system".to_owned()), ..own("alarms/alarm") };
        let feed = Feed { action: alarm, inputs: self.alarm_inputs(), inherited: Map::new() };
        let mut trigger = Entity::new(trigger_name(function), at, Spec::Trigger(Some(feed)));
        trigger.annotations.insert(ANNOTATION.to_owned(), function.into());
        let rule = Spec::Rule { trigger: own(&trigger.name), action: own(function), active: None };
        [trigger, Entity::new(rule_name(function), at, rule)]
    }

    fn alarm_inputs(&self) -> Map<String, Value> {
        without_nulls([
            ("cron", json!(self.cron)),
            ("cronDialect", json!("standard")),
            ("includeTime", json!(true)),
            ("skipIfRunning", json!(self.skip_if_running.then_some(true))),
            ("timezone", json!(self.timezone)),
            ("trigger_payload", json!({})),
        ])
    }
}

fn without_nulls<const N: usize>(members: [(&str, Value); N]) -> Map<String, Value> {
    members.into_iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| (key.to_owned(), value)).collect()
}

/// The function whose `schedule` made the `trigger` with these `annotations`.
pub(crate) fn function_of(trigger: &str, annotations: &Map<String, Value>) -> Option<String> {
    annotations.get(ANNOTATION)?.as_str().filter(|function| trigger_name(function) == trigger).map(str::to_owned)
}

/// Whether `name` is that of the trigger or rule which a schedule of one of the project's functions would have.
pub(crate) fn belongs_to(project: &Project, name: &str) -> bool {
    project.actions().flat_map(|action| ids(action.name)).any(|(_, own)| own == name)
}

pub(crate) fn ids(function: &str) -> [Id; 2] {
    [(EntityKind::Trigger.collection(), trigger_name(function)), (EntityKind::Rule.collection(), rule_name(function))]
}

/// Triggers and rules are in no package, and share their names with the actions outside packages.
fn trigger_name(function: &str) -> String {
    format!("{}.schedule", function.replace('/', "."))
}

/// Whether `name` has the form of a [`rule_name`].
pub(crate) fn is_rule_name(name: &str) -> bool {
    name.ends_with(&rule_name(""))
}

pub(crate) fn rule_name(function: &str) -> String {
    format!("{}-rule", trigger_name(function))
}
