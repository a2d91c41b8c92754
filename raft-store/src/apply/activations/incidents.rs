//! Stores [incidents](protocol::incident). A final failure of accepted work is counted by the op that ends the work, so
//! no crash can lose it.

use std::ops::ControlFlow;

use protocol::{
    Activation, ActivationStatus, EntityName, SessionId,
    call_stats::HTTP_STATUS,
    command::ShardReply,
    incident::{
        Finding, Incident, IncidentKey, IncidentKind, IncidentOp, IncidentStep, MAX_INCIDENTS, MAX_NOTICES, Notice,
        NoticePage, OVERFLOW, error_text,
    },
    retry::annotation::{DROPPED_LETTERS, WITHDRAWN},
    task::{
        Task,
        annotation::{ATTENDED, SKIPPED},
    },
};

use super::{
    Batch,
    maps::{self, ItemEnd},
    rules,
};
use crate::{
    apply::{self, ReadState, State, after_prefix, has_prefix, scan_prefix},
    error::StoreError,
    key_spaces::{CallWindows, IncidentSummaries, IncidentSummary, Incidents, KeySpace, Notices},
    keys::KeyWriter,
};

const MAX_PAGE: u64 = 50;

pub fn apply(state: &mut impl State, now_ms: u64, op: &IncidentOp) -> Result<ShardReply, StoreError> {
    match op {
        IncidentOp::Observe { key, finding }
            if key.kind == IncidentKind::Rule && rules(state)?.reports_refused_events =>
        {
            if finding.is_failure() || apply::get::<Incidents>(state, key)?.is_some() {
                update(state, key, |incident| incident.observe_rule_check(finding, now_ms))?;
            }
        }
        IncidentOp::Observe { key, finding } => observe(state, now_ms, key, finding)?,
        IncidentOp::Advance { key, masked } => advance(state, now_ms, key, masked)?,
    }
    Ok(ShardReply::Finished)
}

/// The end of accepted work that gets no further attempt.
pub struct FinalOutcome<'a> {
    pub record: &'a Activation,
    /// The flows that end with it, the outermost last.
    pub enclosing: &'a [Activation],
    /// If not, nothing of its result may be kept.
    pub is_stored: bool,
}

impl FinalOutcome<'_> {
    /// Tells the map of an item, and counts other work towards its incident. `holder` is the session that had the work.
    pub fn report(
        self,
        state: &mut impl State,
        now_ms: u64,
        holder: Option<SessionId>,
        batch: &mut Batch,
    ) -> Result<(), StoreError> {
        let Some(end) = ItemEnd::of(state, &self, holder)? else {
            maps::track_reducer(state, &self)?;
            return self.count(state, now_ms);
        };
        batch.ended_items.push(end);
        Ok(())
    }

    fn count(self, state: &mut impl State, now_ms: u64) -> Result<(), StoreError> {
        let Self { record, enclosing, is_stored } = self;
        let (status, work) = (record.response.status, enclosing.last().unwrap_or(record));
        let has_succeeded = status == ActivationStatus::Success;
        if !rules(state)?.opens_incidents || has_succeeded && !has_any(state, &work.namespace)? {
            return Ok(());
        }
        let task = Task::of(work);
        // A flow that refuses an event for a final parameter is withdrawn only to prevent its retries. Other withdrawn
        // work has an internal error, and was never acknowledged.
        let is_refused = status == ActivationStatus::ApplicationError && rules(state)?.reports_refused_events;
        let has = |mark: &str| record.annotations.get(mark).is_some();
        let is_dropped = has(SKIPPED) || has(WITHDRAWN) && !is_refused;
        // A failed release command is its rollout's incident.
        if is_dropped || record.response.is_cancelled() || task.as_ref().is_some_and(Task::is_release) {
            return Ok(());
        }
        // The user of a task has seen its failure. A web call that outlasted its request counts in the rate of failures.
        let is_reported = record.annotations.get(ATTENDED).is_some() || work.annotations.get(HTTP_STATUS).is_some();
        if is_reported && rules(state)?.skips_reported_failures {
            return Ok(());
        }
        let finding = if has_succeeded {
            Finding::Healthy
        } else {
            let message = match (super::error_cause(state, record)?, is_stored) {
                (Some(cause), true) => cause,
                (Some(cause), false) => format!("{}: {}", status.as_str(), protocol::error_cause::headline(&cause)),
                (None, true) => error_text::masked(record).unwrap_or_else(|| status.as_str().to_owned()),
                (None, false) => status.as_str().to_owned(),
            };
            let message = match record.annotations.get(DROPPED_LETTERS) {
                Some(count) => {
                    format!(
                        "Its dead letters are at their limit, so inputs are lost ({} so far). {message}",
                        count.as_str()
                    )
                }
                None => message,
            };
            Finding::Failed { message, activation: is_stored.then_some(work.activation_id), serial: None }
        };
        let (namespace, process) = (work.namespace.clone(), task.map(|task| task.process));
        observe(
            state,
            now_ms,
            &IncidentKey { namespace, kind: IncidentKind::Work, name: name_of(work), process },
            &finding,
        )
    }
}

/// The name by which the namespace of `record` calls its action.
pub(super) fn name_of(record: &Activation) -> String {
    let path: Option<String> = record.annotations.get("path").and_then(|path| path.read().ok());
    let foreign = path.filter(|path| path.split('/').next() != Some(record.namespace.as_str()));
    match foreign {
        Some(path) if record.annotations.get("binding").is_none() => format!("/{path}"),
        _ => record.filter_name.to_string(),
    }
}

pub(super) fn observe(
    state: &mut impl State,
    now_ms: u64,
    key: &IncidentKey,
    finding: &Finding,
) -> Result<(), StoreError> {
    if !finding.is_failure() && apply::get::<Incidents>(state, key)?.is_none() {
        return Ok(());
    }
    update(state, key, |incident| incident.observe(finding, now_ms))
}

/// Changes the incident `key`, which is created if need be.
pub(super) fn update(
    state: &mut impl State,
    key: &IncidentKey,
    change: impl FnOnce(&mut Incident),
) -> Result<(), StoreError> {
    let stored = apply::get::<Incidents>(state, key)?;
    if stored.is_none() {
        let mut summary = summary(state, &key.namespace)?;
        if summary.incidents >= MAX_INCIDENTS && key.name != OVERFLOW {
            return update(state, &IncidentKey::new(&key.namespace, key.kind, OVERFLOW), change);
        }
        summary.incidents += 1;
        apply::put::<IncidentSummaries>(state, &key.namespace, &summary);
    }
    let mut incident = stored.clone().unwrap_or_default();
    change(&mut incident);
    if stored.as_ref() != Some(&incident) {
        apply::put::<Incidents>(state, key, &incident);
    }
    Ok(())
}

fn advance(state: &mut impl State, now_ms: u64, key: &IncidentKey, masked: &str) -> Result<(), StoreError> {
    let Some(mut incident) = apply::get::<Incidents>(state, key)? else { return Ok(()) };
    let mut summary = summary(state, &key.namespace)?;
    match incident.due(now_ms) {
        None => return Ok(()),
        Some(IncidentStep::Expire) => {
            summary.incidents = summary.incidents.saturating_sub(1);
            apply::delete::<Incidents>(state, key);
        }
        Some(IncidentStep::Announce(status)) => {
            summary.newest_notice += 1;
            let (number, shown) = (summary.newest_notice, incident.announce(status, masked, now_ms));
            let notice = Notice { number, status, key: key.clone(), incident: shown };
            apply::put::<Incidents>(state, key, &incident);
            apply::put::<Notices>(state, &(key.namespace.clone(), number), &notice);
            if number > MAX_NOTICES {
                apply::delete::<Notices>(state, &(key.namespace.clone(), number - MAX_NOTICES));
            }
        }
    }
    apply::put::<IncidentSummaries>(state, &key.namespace, &summary);
    Ok(())
}

pub fn purge(state: &mut impl State, namespace: &EntityName) -> Result<(), StoreError> {
    let windows = prefix(CallWindows::NUMBER, Some(namespace));
    if has_prefix(state, &windows)? {
        state.delete_range(windows.clone(), after_prefix(&windows));
    }
    if super::retries::take::<IncidentSummaries>(state, namespace)?.is_some() {
        for prefix in [Incidents::NUMBER, Notices::NUMBER].map(|space| prefix(space, Some(namespace))) {
            state.delete_range(prefix.clone(), after_prefix(&prefix));
        }
    }
    Ok(())
}

/// The incidents of `namespace`, or of all namespaces.
pub fn list(
    state: &impl ReadState,
    namespace: Option<&EntityName>,
) -> Result<Vec<(IncidentKey, Incident)>, StoreError> {
    let mut found = Vec::new();
    scan_prefix(state, &prefix(Incidents::NUMBER, namespace), &mut |key, value| {
        found.push((apply::key::<Incidents>(key)?, apply::value::<Incidents>(value)?));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

pub fn notices(state: &impl ReadState, namespace: &EntityName, after: u64) -> Result<NoticePage, StoreError> {
    let newest = summary(state, namespace)?.newest_notice;
    let dropped = newest.saturating_sub(MAX_NOTICES);
    let start = after.clamp(dropped, newest);
    let mut notices = Vec::new();
    for number in start + 1..=newest.min(start + MAX_PAGE) {
        notices.extend(apply::get::<Notices>(state, &(namespace.clone(), number))?);
    }
    Ok(NoticePage { notices, missed: dropped.saturating_sub(after), newest })
}

/// Whether `namespace` has an incident, which may have ended.
pub(super) fn has_any(state: &impl ReadState, namespace: &EntityName) -> Result<bool, StoreError> {
    Ok(summary(state, namespace)?.incidents > 0)
}

fn summary(state: &impl ReadState, namespace: &EntityName) -> Result<IncidentSummary, StoreError> {
    Ok(apply::get::<IncidentSummaries>(state, namespace)?.unwrap_or_default())
}

fn prefix(space: u8, namespace: Option<&EntityName>) -> Vec<u8> {
    let mut out = KeyWriter::new(space);
    if let Some(namespace) = namespace {
        out.text(namespace.as_str());
    }
    out.finish()
}
