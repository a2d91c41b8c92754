//! Decides how triggers, feeds and rules must be written.
//!
//! A feed is written only if its inputs differ from the digest in the trigger's marker, or if the host reports that a
//! built-in one is missing or has changed since. The digest is stored afterwards, so the next deployment repeats a failed
//! write. A restart loses the position, so a built-in feed is updated if it can be.

use std::collections::BTreeSet;

use protocol::annotations::{FEED, ORDERED};
use serde_json::{Value, json};
use whisp_client::{Error, Lifecycle, Name, host_messages, oldest_host};

use super::{
    Operation, compare, dependents,
    fingerprints::STATUS,
    plan::{Planner, body},
    step::{self, Request, Step},
};
use crate::{
    EntityKind,
    feed::RunningFeed,
    host::{self, Stored},
    marker::{self, MARKER, Marker},
    project::{Entity, Feed, Reference},
};

const MISSING_WARNING: &str =
    "it was missing and starts anew, so events may be lost, and a webhook without a `token` gets a new URL";

/// What has happened to a built-in feed since it was deployed.
#[derive(PartialEq, Eq)]
enum FeedDrift {
    Missing,
    Changed,
}

impl Planner<'_> {
    pub(super) fn trigger(&mut self, entity: &Entity, feed: Option<&Feed>) -> Result<Vec<Step>, Error> {
        self.check_function_schedule(entity)?;
        let stored = self.stored(entity)?;
        let (old_feed, new_feed) = (
            stored.as_ref().and_then(|stored| stored.feed(&self.host.namespace)),
            feed.map(|feed| self.resolve(&feed.action)),
        );
        let old_feed = match (old_feed, &new_feed) {
            (None, Some(new)) if stored.is_some() => self.is_unannotated_feed(entity, new)?.then(|| new.clone()),
            (old_feed, _) => old_feed,
        };
        let mut annotations = entity.annotations.clone();
        annotations.extend(feed.map(|feed| (FEED.to_owned(), feed.action.to_string().into())));
        let marker = self.marker(entity);
        let body_with =
            |digest, feed_changed| body(entity, &annotations, &Marker { digest, feed_changed, ..marker.clone() });
        let is_same_feed = old_feed == new_feed;
        let kept = stored.as_ref().filter(|_| is_same_feed);
        let Marker { digest: old_digest, feed_changed, .. } =
            kept.map(|stored| Marker::read(stored.annotation_map().get(MARKER))).unwrap_or_default();

        let details = stored.as_ref().map(|stored| {
            let inputs = compare::inputs(&entity.parameters, &marker, stored, &[]);
            [inputs, self.replaced_metadata(entity, &annotations, stored)].concat()
        });
        let previous = old_feed.clone();
        let stop = old_feed.filter(|_| !is_same_feed).map(Request::StopFeed);
        let requests =
            stop.into_iter().chain([self.put(entity, body_with(old_digest.clone(), feed_changed))]).collect();
        let mut steps = Vec::from_iter(self.step(entity, details, requests));

        let Some((feed, action)) = feed.zip(new_feed) else { return Ok(steps) };
        // Not keyed with the caller's key: a colleague's deployment, or a new key, must not restart the feed.
        let digest = marker::digest(&self.host.own(&entity.name).to_string(), &(&feed.inputs, &feed.inherited));
        if old_digest.as_deref() == Some(host::HIDDEN) {
            self.warnings.push(format!("feed {}: comparing it needs the role 'deployer'", entity.name));
            return Ok(steps);
        }
        let stored_action = self.locate("actions", &feed.action, &BTreeSet::new())?.stored().unwrap_or_default();
        let is_builtin = stored_action.is_builtin_feed();
        let drift = if is_builtin && old_digest.is_some() { self.drift(&entity.name, feed_changed)? } else { None };
        let is_manifest_edited = old_digest.as_ref() != Some(&digest);
        let is_unchanged = !is_manifest_edited && drift.is_none();
        if is_unchanged && !self.force {
            return Ok(steps);
        }
        let undoes_change = drift == Some(FeedDrift::Changed)
            && !self.has_declared_inputs(entity, feed, &action, &stored_action, is_manifest_edited);
        let had_feed = previous.is_some();
        let start = Request::StartFeed(action.clone(), feed.inputs.clone());
        let mut warning = None;
        let (operation, detail, mut requests) = if !is_same_feed {
            warning = previous.map(|previous| format!("it replaces {previous}, whose waiting events will not fire"));
            (Operation::Create, action.to_string(), vec![start])
        } else if drift == Some(FeedDrift::Missing) {
            warning = Some(MISSING_WARNING.to_owned());
            (Operation::Create, action.to_string(), vec![start])
        } else if old_digest.is_none() && !self.force && self.is_running(entity, feed, &action, &stored_action) {
            (Operation::Update, "keeps running".to_owned(), Vec::new())
        } else if is_builtin {
            let preview = self.preview(entity, feed, &action)?;
            if preview["keepsPosition"] == true {
                (Operation::Update, "inputs".to_owned(), vec![Request::UpdateFeed(action.clone(), feed.inputs.clone())])
            } else {
                warning = preview["gap"].as_str().map(|cause| {
                    format!("it restarts because {cause}, so events that are waiting at its source will not fire")
                });
                (Operation::Update, "restart".to_owned(), vec![start])
            }
        } else {
            warning = Some("it restarts, so its provider may lose events".to_owned());
            let requests = vec![self.put(entity, body_with(None, None)), Request::StopFeed(action.clone()), start];
            (Operation::Update, "restart".to_owned(), requests)
        };
        let marked = body_with(Some(digest), None);
        requests.push(if is_builtin { Request::RecordFeed(action, marked) } else { self.put(entity, marked) });
        let mut step = Step::new(operation, EntityKind::Feed, &entity.name, requests);
        step.change.details.push(detail);
        step.repeats_feed = is_unchanged;
        let starts_anew = step.requests.iter().any(|request| matches!(request, Request::StartFeed(..)));
        if undoes_change {
            let text = "a change of its feed's inputs since its last deployment would be undone".to_owned();
            step.losses.push(dependents::manual_change(EntityKind::Feed, &entity.name, text));
        }
        if had_feed && starts_anew && self.is_paused(&entity.name)? {
            let text = "its schedule is paused, but would start anew and run".to_owned();
            let loss = dependents::manual_change(EntityKind::Feed, &entity.name, text);
            step.losses.push(loss.with_remedy("resume it first with `whisp schedule resume`"));
        }
        step.warnings.extend(warning.map(|warning| format!("feed {}: {warning}", entity.name)));
        steps.push(step);
        Ok(steps)
    }

    /// Whether a built-in feed of the package of `feed` fires the trigger, although no annotation says so.
    fn is_unannotated_feed(&self, entity: &Entity, feed: &Name) -> Result<bool, Error> {
        let running = self.host.client.builtin_feed_of(&self.host.own(&entity.name))?;
        Ok(running.is_some_and(|running| running.namespace == feed.namespace && running.package == feed.package))
    }

    /// `deployed_ms` is the marker's date, which releases before 0.4.0 did not write.
    fn drift(&mut self, trigger: &str, deployed_ms: Option<u64>) -> Result<Option<FeedDrift>, Error> {
        let Some(status) = self.feed_status(trigger)? else { return Ok(Some(FeedDrift::Missing)) };
        if status["state"] == "suspended" {
            let reason = status["reason"]["message"].as_str().unwrap_or_default();
            self.warnings.push(format!("feed {trigger} is suspended: {reason}"));
        }
        let is_paused = crate::feed::is_paused(&status);
        if is_paused {
            self.warnings.push(super::schedules::stays_paused(trigger));
        }
        // A feed that has reached its end has a new date too, and must not start again.
        let has_ended = status["state"] == "disabled" && !is_paused;
        let is_changed = !has_ended && deployed_ms.is_some_and(|ms| status["dateChanged"] != ms);
        Ok(is_changed.then_some(FeedDrift::Changed))
    }

    /// That of the trigger's built-in feed. Unlike READ, the listing leaves no activation record.
    fn feed_status(&mut self, trigger: &str) -> Result<Option<Value>, Error> {
        if self.feeds.is_none() {
            self.feeds = Some(self.host.list("feeds")?);
        }
        Ok(self.feeds.as_ref().and_then(|feeds| feeds.get(trigger)).map(|feed| feed.status.clone()))
    }

    fn is_paused(&mut self, trigger: &str) -> Result<bool, Error> {
        // Other hosts have no pauses, and may lack the listing.
        Ok(self.host.shows_own_parameters && self.feed_status(trigger)?.is_some_and(|it| crate::feed::is_paused(&it)))
    }

    /// Whether a feed that somebody has updated agrees with the manifest. The host hides credentials and adds defaults, so
    /// those are assumed to agree if the manifest has been edited too.
    fn has_declared_inputs(
        &self,
        entity: &Entity,
        feed: &Feed,
        action: &Name,
        stored: &Stored,
        is_edited: bool,
    ) -> bool {
        if !is_edited {
            return self.is_running(entity, feed, action, stored);
        }
        let Ok(Some(running)) = RunningFeed::read(self.host, action, stored, &entity.name) else { return false };
        feed.inputs.iter().all(|(key, value)| running.inputs.get(key).is_none_or(|now| compare::is_same(value, now)))
    }

    /// What a built-in feed says that its new inputs would do: the member `replace` of READ.
    fn preview(&self, entity: &Entity, feed: &Feed, action: &Name) -> Result<Value, Error> {
        // The feed's binding is not written yet.
        let inputs = feed.inherited.clone().into_iter().chain(feed.inputs.clone()).collect();
        let context = format!("feed {}", entity.name);
        let preview = match self.host.client.feed(
            action,
            &self.host.own(&entity.name),
            Lifecycle::Read,
            &step::replacing(&inputs),
        ) {
            Ok(read) => step::result(&read)["replace"].take(),
            Err(error) if error.is_not_found() || error.api().is_some_and(host_messages::is_missing_feed) => {
                return Ok(Value::Null);
            }
            Err(error) => return Err(error.context(context)),
        };
        match preview["invalid"].as_str() {
            Some(cause) if feed.inherited.is_empty() => Err(Error::Failed(format!("{context}: {cause}"))),
            // The cause may be an input that the binding is about to lose.
            Some(_) => Ok(json!({ "gap": "its binding changes" })),
            None if preview.is_null() => Ok(json!({ "gap": "the host's release cannot keep its position" })),
            None => Ok(preview),
        }
    }

    /// Whether a feed that another tool created reports exactly the declared inputs.
    fn is_running(&self, entity: &Entity, feed: &Feed, action: &Name, stored_action: &Stored) -> bool {
        let running = RunningFeed::read(self.host, action, stored_action, &entity.name).ok().flatten();
        running
            .is_some_and(|running| !running.has_ended && compare::is_same(&json!(feed.inputs), &json!(running.inputs)))
    }

    pub(super) fn rule(
        &mut self,
        entity: &Entity,
        trigger: &Reference,
        action: &Reference,
        active: Option<bool>,
    ) -> Result<Option<Step>, Error> {
        let (trigger, action) = (self.resolve(trigger), self.resolve(action));
        let is_ordered = entity.annotations.get(ORDERED).is_some_and(|value| value.as_bool() != Some(false));
        if is_ordered && !self.host.client.supports_ordering()? {
            self.problems.push(entity.at.problem(oldest_host::needed_for("an ordered rule")));
        }
        let mut body = body(entity, &entity.annotations, &self.marker(entity));
        (body["trigger"], body["action"]) = (trigger.to_string().into(), action.to_string().into());
        // A rule outlives its trigger, but must be written again to be attached to a new one.
        let has_trigger = self.lookup("triggers", &trigger)?.found().is_some();
        let stored = self.stored(entity)?;
        let stays_disabled = match &stored {
            Some(stored) => self.stays_disabled(entity, stored, active)?,
            None => false,
        };
        let active = active.unwrap_or(!stays_disabled);
        let status = if active { "active" } else { "inactive" };
        let details = stored.map(|stored| {
            let differences = [
                ("trigger", !has_trigger || host::rule_target(&stored.trigger).as_ref() != Some(&trigger)),
                ("action", host::rule_target(&stored.action).as_ref() != Some(&action)),
                (if active { "enable" } else { "disable" }, stored.status != status),
            ];
            let differences = differences.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name.to_owned());
            differences.chain(self.replaced_metadata(entity, &entity.annotations, &stored)).collect()
        });
        let mut requests = vec![self.put(entity, body)];
        if details.is_some() || !active {
            requests
                .push(Request::Post(host::route("rules", &self.host.own(&entity.name)), json!({ "status": status })));
        }
        Ok(self.step(entity, details, requests))
    }

    /// Whether somebody has disabled a rule whose status the manifest leaves open. That is a pause, which deployments keep.
    fn stays_disabled(&mut self, rule: &Entity, stored: &Stored, declared: Option<bool>) -> Result<bool, Error> {
        let is_edited = self.manual_changes.get(&rule.id()).is_some_and(|changes| changes.is_edited(STATUS));
        let Some(trigger) = host::rule_target(&stored.trigger).filter(|_| is_edited && stored.status != "active")
        else {
            return Ok(false);
        };
        // A rule whose trigger was deleted is inactive too.
        let link = format!("{}/{}", self.host.namespace, rule.name);
        let is_attached = self.lookup("triggers", &trigger)?.found().is_some_and(|it| it.rules.get(link).is_some());
        let stays = is_attached && declared.is_none();
        if let Some(changes) = self.manual_changes.get_mut(&rule.id()).filter(|_| stays || !is_attached) {
            changes.ignore(STATUS);
        }
        let name = &rule.name;
        self.warnings
            .extend(stays.then(|| format!("the rule {name} stays disabled; `whisp rule enable {name}` ends that")));
        Ok(stays)
    }
}
