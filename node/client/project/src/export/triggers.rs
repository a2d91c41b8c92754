//! Exports triggers, with the inputs of their feeds, and rules.

use jiff::{Timestamp, civil::DateTime, fmt::rfc2822, tz::TimeZone};
use protocol::{
    annotations::{FEED, ORDERED},
    ordering::rule::RuleOrdering,
};
use serde_json::Value;
use whisp_client::Name;

use super::{
    Exporter, Omission,
    values::{escaped, set_input},
};
use crate::{
    EntityKind, Error,
    feed::RunningFeed,
    host::{Lookup, Stored, rule_target},
    project::DEFAULT_PACKAGE,
    yaml::write::Mapping,
};

impl Exporter<'_> {
    pub(super) fn triggers(&mut self) -> Result<(), Error> {
        for name in self.host.list("triggers")?.into_keys() {
            let Some(mut stored) = self.fetch(EntityKind::Trigger, &name)? else { continue };
            if self.fold_schedule(&name, &stored)? {
                continue;
            }
            let (owner, mut trigger) = (format!("trigger {name}"), Mapping::default());
            let feed = stored
                .feed(&self.host.namespace)
                .map_or_else(|| self.unannotated_feed(&name), |feed| Ok(Some(feed)))?;
            let has_feed = match feed {
                Some(feed) => self.feed(&mut trigger, &name, &feed)?,
                None => {
                    if stored.annotation_map().contains_key(FEED) {
                        self.lose(
                            Omission::Feeds,
                            format!("{owner} has no feed in the export: its annotation names no action"),
                        );
                    }
                    false
                }
            };
            stored.annotations.retain(|annotation| annotation.key != FEED);
            trigger.section(if has_feed { "parameters" } else { "inputs" }, self.inputs(&owner, &stored, &[]));
            trigger.section("annotations", self.annotations(&owner, &stored));
            self.add(EntityKind::Trigger, DEFAULT_PACKAGE, &name, trigger);
        }
        Ok(())
    }

    /// The action that would create the built-in feed of a trigger without the annotation.
    fn unannotated_feed(&self, trigger: &str) -> Result<Option<Name>, Error> {
        let Some(mut feed) = self.host.client.builtin_feed_of(&self.host.own(trigger))? else { return Ok(None) };
        // Each kind of alarm has its own action. The export reports a feed that cannot be read.
        if feed.package.as_deref() == Some("alarms")
            && let Ok(Some(running)) = RunningFeed::read(self.host, &feed, &Stored::default(), trigger)
            && let Some((_, action)) = [("minutes", "interval"), ("date", "once")]
                .iter()
                .find(|(input, _)| running.inputs.contains_key(*input))
        {
            (*action).clone_into(&mut feed.entity);
        }
        Ok(Some(feed))
    }

    /// Adds `feed` and its inputs, unless deploying those would fail or start a feed that has ended.
    fn feed(&mut self, trigger: &mut Mapping, name: &str, feed: &Name) -> Result<bool, Error> {
        let owner = format!("trigger {name}");
        let action = match self.host.get_brief("actions", feed)? {
            Lookup::Found(action) if !self.is_omitted("actions", feed) => *action,
            // The feed's package is all that is needed of an action that cannot be read.
            Lookup::ExecuteOnly => Stored {
                namespace: format!("{}/{}", feed.namespace, feed.package.as_deref().unwrap_or_default()),
                ..Stored::default()
            },
            _ => {
                self.lose(Omission::Feeds, format!("{owner} has no feed in the export: the action {feed} is missing"));
                return Ok(false);
            }
        };
        let running = match RunningFeed::read(self.host, feed, &action, name) {
            Ok(running) => running.ok_or_else(|| "its answer to READ has no `config`".to_owned()),
            Err(error) if matches!(error.status(), None | Some(429 | 503)) => {
                return Err(error.context(format_args!("cannot read the feed of the {owner}")).into());
            }
            Err(error) => Err(error.to_string()),
        };
        if running.as_ref().is_ok_and(|running| running.has_ended) {
            self.lose(
                Omission::Feeds,
                format!("{owner} has no feed in the export: its feed {feed} has ended or is disabled"),
            );
            return Ok(false);
        }
        trigger.set("feed", self.reference(&owner, DEFAULT_PACKAGE, feed));
        *self.counts.entry(EntityKind::Feed).or_default() += 1;
        match running {
            Ok(running) => trigger.section("inputs", self.feed_inputs(&owner, running)),
            Err(cause) => {
                self.lose(
                    Omission::Feeds,
                    format!("{owner}: add the inputs of its feed {feed} before you deploy: {cause}"),
                );
            }
        }
        Ok(true)
    }

    fn feed_inputs(&mut self, owner: &str, mut running: RunningFeed) -> Mapping {
        // A feed refuses a start in the past, and an interval without one reports 30 s after its creation.
        let earliest = Timestamp::now().as_second() + 60;
        let zone = whisp_cron::time_zone(running.inputs.get("timezone").and_then(Value::as_str));
        let start = running.inputs.get("startDate").and_then(|start| date(start, zone.unwrap_or(TimeZone::UTC)));
        if start.is_some_and(|start| start.as_second() < earliest) {
            running.inputs.remove("startDate");
            self.warnings
                .push(format!("{owner}: startDate is not in the future and was left out, so the schedule starts anew"));
        }
        if running.inputs.contains_key("maxTriggers") {
            self.lose(Omission::Positions, format!("{owner}: the count towards maxTriggers starts at 0 again"));
        }
        if running.is_paused {
            self.lose_pause(owner);
        }
        if running.is_stream {
            let certificates = "add any certificates that its inputs lack";
            self.lose(Omission::Positions, format!("{owner}: the feed's position is not exported; {certificates}"));
        }
        let mut inputs = Mapping::default();
        for (key, value) in running.inputs {
            self.note_secret(&value);
            set_input(&mut inputs, &key, escaped(value), false);
        }
        for key in &running.secrets {
            inputs.set(key, self.credential(owner, key));
        }
        inputs
    }

    pub(super) fn rules(&mut self) -> Result<(), Error> {
        for name in self.host.list("rules")?.into_keys() {
            // The `schedule` of its function stands for it.
            if self.is_omitted("rules", &self.host.own(&name)) {
                continue;
            }
            let Some(mut stored) = self.fetch(EntityKind::Rule, &name)? else { continue };
            let Some((trigger, action)) = rule_target(&stored.trigger).zip(rule_target(&stored.action)) else {
                self.omit(EntityKind::Rule, &name, "it names no trigger or no action");
                continue;
            };
            if self.is_missing("triggers", &trigger)? || self.is_missing("actions", &action)? {
                self.omit(EntityKind::Rule, &name, &format!("its trigger {trigger} or its action {action} is missing"));
                continue;
            }
            let (owner, mut rule) = (format!("rule {name}"), Mapping::default());
            rule.set("trigger", self.reference(&owner, DEFAULT_PACKAGE, &trigger));
            rule.set("action", self.reference(&owner, DEFAULT_PACKAGE, &action));
            if stored.status == "inactive" {
                rule.set("status", "inactive");
            }
            if let Some(index) = stored.annotations.iter().position(|annotation| annotation.key == ORDERED) {
                let ordered = stored.annotations.remove(index);
                match RuleOrdering::parse(&ordered.value) {
                    Ok(_) => rule.set("ordered", escaped(ordered.json())),
                    Err(error) => self.lose(Omission::Values, format!("{owner}: `ordered` was left out. {error}")),
                }
            }
            rule.section("annotations", self.annotations(&owner, &stored));
            self.add(EntityKind::Rule, DEFAULT_PACKAGE, &name, rule);
        }
        Ok(())
    }
}

/// A date in one of the forms that alarms accept.
fn date(value: &Value, zone: TimeZone) -> Option<Timestamp> {
    let Some(text) = value.as_str() else { return Timestamp::from_millisecond(value.as_i64()?).ok() };
    let zoned = || rfc2822::parse(text).or_else(|_| text.parse::<DateTime>()?.to_zoned_datetime(zone));
    text.parse().or_else(|_| zoned().map(|zoned| zoned.timestamp())).ok()
}
