//! `GET …/lookup?id=&calls=`: finds an activation, a fire, a map or a request by its ID, and tells how far it has come.
//!
//! Work moves from the delayed calls to the active work, and from there to the records. The lookup reads them in that
//! order, so it cannot miss work that moves meanwhile.

mod calls;

use actix_web::HttpResponse;
use protocol::{
    Activation, ActivationId, EntityName, ErrorCode,
    activation::ActivationSummary,
    call_stats::http_status,
    cancel::Active,
    idempotency::Outcome,
    map::{has_accepted, is_map},
    peer::leader::Which,
    request_id,
    retry::annotation::{NEXT_ATTEMPT, RETRY_OF},
};
use whisp_base::clock;
use whisp_invoke::{Cancellation, DelayedCalls, UnfinishedCalls};
use whisp_public_api::bodies::{
    activations::ActiveActivation,
    lookup::{JobProgress, JobState, LookupKind, LookupResult},
};

use super::active;
use crate::api::request::{error::ApiError, extract::Call, respond, task_commands, unfinished};

/// How many records of one request ID are named, and how many of the newest maps are searched for an item.
const MAX_REQUESTS: usize = 10;
const MAX_MAPS: u32 = 200;
const NOT_KEPT: &str = "Nothing in this namespace has this ID. A request is kept if its web action failed or took a \
    second. An app keeps each minute's first and slowest requests, and 20 of its failures. A request that never reached \
    the action, as with 401, 404, 413 or 429, is not kept. A call through the API is found by its activation ID, and \
    leaves no record if its user is blocked or deleted, or if it was delayed and a call with its key has replaced it. \
    Records expire, and the cluster can be set to store fewer.";
const DEAD_LETTER: &str = "It has failed, and `whisp dlq show` with this ID shows its dead letter.";
const BACKLOG_FULL: &str = "It is due, and waits for its share of the namespace's backlog or concurrency limit.";
/// A due call that still waits after this long has not merely missed a commit.
const OVERDUE_MS: u64 = 1000;

/// Its attempts are records without their logs.
type Found = LookupResult<Activation>;

/// 200 · 400 no ID · 403 not the caller's · 404, which says what is not kept · 503.
pub async fn get(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let id: &str = call.query.get("id").map(str::trim).filter(|id| !id.is_empty()).ok_or_else(|| {
        ApiError::query("id", "it must be the ID of an activation, a fire, a map or a request, or the code of an error")
    })?;
    let wants_calls = call.query.boolean("calls", false)?;
    let (lookup, shard) = (Lookup { call, namespace: &namespace }, Some(call.state.groups.shard_of(&namespace)));
    let Some(mut found) = call.limit_read(shard, lookup.find(id)).await? else {
        return Err(ApiError::new(ErrorCode::NotFound, NOT_KEPT));
    };
    if wants_calls {
        let made = call.limit_read(shard, Box::pin(calls::made_by(call, &namespace, &found))).await?;
        found.calls = made;
    }
    let LookupResult { kind, id, name, progress, mut attempts, others, calls } = found;
    task_commands::hide_in_records(call.access.role, &mut attempts);
    let attempts: Vec<ActivationSummary<'_>> = attempts.iter().map(ActivationSummary).collect();
    Ok(respond::ok(&LookupResult { kind, id, name, progress, attempts, others, calls }))
}

struct Lookup<'a> {
    call: &'a Call,
    namespace: &'a EntityName,
}

impl Lookup<'_> {
    /// A client's request ID can look like the ID of an activation.
    async fn find(&self, text: &str) -> Result<Option<Found>, ApiError> {
        if let Ok(id) = text.parse::<ActivationId>() {
            if let Some(found) = self.job(id).await? {
                return Ok(Some(found));
            }
            if let Some(found) = self.map(id).await? {
                return Ok(Some(found));
            }
        }
        self.request(text).await
    }

    async fn job(&self, id: ActivationId) -> Result<Option<Found>, ApiError> {
        let invoker = &self.call.state.invoker;
        if let Some(delayed) = DelayedCalls(invoker).get(self.namespace, id).await? {
            let is_overdue = id.unix_ms() + OVERDUE_MS < clock::unix_ms();
            let wait_reason = is_overdue.then(|| BACKLOG_FULL.to_owned());
            let progress = JobProgress { due: Some(id.unix_ms()), wait_reason, ..JobProgress::of(JobState::Delayed) };
            return Ok(Some(job_result(id, &delayed.name, progress, Vec::new())));
        }
        let mut active = invoker.find_active(self.namespace, id).await?;
        if matches!(active, Err(Cancellation::NotFound))
            && let Some(outermost) = UnfinishedCalls(invoker).find(self.namespace, id).await?
        {
            active = Ok(outermost);
        }
        let mut attempts: Vec<Activation> = self.attempts(id).await?;
        if let Ok(active) = &active
            && attempts.is_empty()
            && active.root.id != id
        {
            attempts = self.attempts(active.root.id).await?;
        }
        match (active, attempts.first().zip(attempts.last())) {
            // An attempt without a successor has ended the job, although its node may list it for a moment.
            (_, Some((first, last))) if link(last, NEXT_ATTEMPT).is_none() => {
                let (id, name) = (first.activation_id, first.filter_name.clone());
                Ok(Some(job_result(id, &name, JobProgress::of(JobState::Ended), attempts)))
            }
            (Ok(active), _) => {
                Ok(Some(job_result(active.root.id, &active.root.name, self.progress(&active).await?, attempts)))
            }
            (Err(Cancellation::Unreachable), _) => Err(ApiError::unavailable(active::UNREACHABLE)),
            (Err(_), Some((first, _))) => {
                let (id, name) = (first.activation_id, first.filter_name.clone());
                Ok(Some(job_result(id, &name, JobProgress::of(JobState::Unrecorded), attempts)))
            }
            (Err(_), None) => self.dead_letter(id).await,
        }
    }

    /// A dead letter outlasts the records of its attempts.
    async fn dead_letter(&self, id: ActivationId) -> Result<Option<Found>, ApiError> {
        let Some((letter, _)) = self.call.state.invoker.dead_letters().get(self.namespace, id).await? else {
            return Ok(None);
        };
        let name: &str = letter.action.split_once('/').map_or(&letter.action, |(_, name)| name);
        let progress =
            JobProgress { wait_reason: Some(DEAD_LETTER.to_owned()), ..JobProgress::of(JobState::Unrecorded) };
        Ok(Some(job_result(id, name, progress, Vec::new())))
    }

    /// The records of the attempts of the job that `id` is one of. They end before the first one that is missing.
    async fn attempts(&self, id: ActivationId) -> Result<Vec<Activation>, ApiError> {
        let Some(named) = self.record(id).await? else { return Ok(Vec::new()) };
        let mut attempts: Vec<Activation> = Vec::new();
        if let Some(first) = link(&named, RETRY_OF) {
            self.follow(self.record(first).await?, &mut attempts).await?;
        }
        // The records of earlier attempts may have expired, or not have been stored.
        if attempts.iter().all(|attempt| attempt.activation_id != id) {
            self.follow(Some(named), &mut attempts).await?;
        }
        Ok(attempts)
    }

    /// Adds `next` and its successors. The shard writes the links, and a policy has at most 100 retries.
    async fn follow(&self, mut next: Option<Activation>, attempts: &mut Vec<Activation>) -> Result<(), ApiError> {
        while let Some(record) = next {
            next = match link(&record, NEXT_ATTEMPT) {
                Some(id) => self.record(id).await?,
                None => None,
            };
            attempts.push(record);
        }
        Ok(())
    }

    async fn record(&self, id: ActivationId) -> Result<Option<Activation>, ApiError> {
        let Outcome::Ended(mut record) = self.call.state.activations.outcome(self.namespace, id).await? else {
            return Ok(None);
        };
        record.response.result = None;
        Ok(Some(*record))
    }

    async fn progress(&self, active: &Active) -> Result<JobProgress, ApiError> {
        let mut described = active::explain(self.call, self.namespace, std::slice::from_ref(active)).await?;
        let Some(ActiveActivation { start, due, current, waits_for, wait_reason, .. }) = described.pop() else {
            return Err(ApiError::default_of(ErrorCode::Internal));
        };
        let state = unfinished::state_of(active.state);
        let attempt = self.call.state.activations.attempt_number(self.namespace, active.current.id).await?;
        Ok(JobProgress { state, due, start, attempt, current, waits_for, wait_reason })
    }

    /// The map `id`, or the one that has the item `id`.
    async fn map(&self, id: ActivationId) -> Result<Option<Found>, ApiError> {
        let groups = &self.call.state.groups;
        let (kind, map) = if is_map(id) {
            (LookupKind::Map, groups.map(self.namespace, id).await?.map(|_| id))
        } else {
            let recent = groups.maps(self.namespace, None, MAX_MAPS).await?;
            (LookupKind::Item, recent.iter().map(|map| map.id).find(|map| has_accepted(*map, id)))
        };
        let found = |map: ActivationId| Found {
            kind,
            id: map.to_string(),
            name: None,
            progress: None,
            attempts: Vec::new(),
            others: Vec::new(),
            calls: None,
        };
        Ok(map.map(found))
    }

    async fn request(&self, id: &str) -> Result<Option<Found>, ApiError> {
        let which = Which { name: Some(request_id::filter_name(id)), ..Which::default() };
        let records = self.call.state.activations.summaries(self.namespace, which, 0, MAX_REQUESTS).await?;
        let newest: Option<ActivationId> = match records.first() {
            Some(record) => Some(record.activation_id),
            None => self.call.state.services.unanswered_requests.find(self.namespace, id).await,
        };
        let Some(newest) = newest else { return Ok(None) };
        let Some(found) = self.job(newest).await? else { return Ok(None) };
        let is_other = |record: &&Activation| found.attempts.iter().all(|it| it.activation_id != record.activation_id);
        let others = records.iter().filter(is_other).map(|record| record.activation_id.to_string()).collect();
        Ok(Some(Found { others, ..found }))
    }
}

fn job_result(id: ActivationId, name: &str, progress: JobProgress, attempts: Vec<Activation>) -> Found {
    let kind = match attempts.first() {
        // Only the record of a trigger has no end.
        Some(record) if record.end_ms.is_none() => LookupKind::Fire,
        Some(record) if http_status(record).is_some() => LookupKind::Request,
        _ => LookupKind::Activation,
    };
    Found {
        kind,
        id: id.to_string(),
        name: Some(name.to_owned()),
        progress: Some(progress),
        attempts,
        others: Vec::new(),
        calls: None,
    }
}

/// The attempt that the annotation `name` of `record` refers to.
fn link(record: &Activation, name: &str) -> Option<ActivationId> {
    record.annotations.get(name)?.read().ok()
}
