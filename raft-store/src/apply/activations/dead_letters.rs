//! Dead letters: work whose last attempt failed. The payload stays where that attempt stored it, until a redrive, a
//! purge or, for work without retries, its expiry.

use protocol::{
    Activation, ActivationId, EntityName, RawJson,
    command::ShardReply,
    json::Members,
    letter_share::{LetterKind, Share},
    retry::{DeadLetter, DeadLetterSize, Redrive, RetryReply, RetryTerms, annotation},
    work::Fire,
};

use super::{
    Batch, accepted, incidents::name_of, letter_shares, lookups, ordering, payloads, retries, rules,
    schedules::Schedule,
};
use crate::{
    apply::{self, ReadState, State},
    error::StoreError,
    key_spaces::{
        DeadLetterOrdering, DeadLetterSizes, DeadLetters, FireInputs, KeySpace, OrderEntries, Parent, Parents,
        RetryState,
    },
};

/// Why the new `work` cannot be accepted, or `None` if it can. `called` is its record, or that of its outermost flow.
///
/// Work that is already accepted may still fail, so the limit can be exceeded by at most the namespace's backlog and
/// its delayed calls. Their payloads are already stored.
pub fn refusal(state: &impl ReadState, called: &Activation, work: &[u8]) -> Result<Option<ShardReply>, StoreError> {
    let Some(terms) = RetryTerms::of(work).filter(RetryTerms::is_refused_when_full) else { return Ok(None) };
    Ok(exceeded(state, called, terms.limit)?.map(ShardReply::DeadLettersFull))
}

/// [`refusal`] for the activations of a fire, which are accepted together or not at all.
pub fn refusal_of_fire(state: &impl ReadState, fire: &Fire) -> Result<Option<ShardReply>, StoreError> {
    fire.activations.iter().find_map(|new| refusal(state, &new.if_lost, &new.work).transpose()).transpose()
}

/// The size that leaves the function of `called` no room for a letter with retries, if it has none.
pub fn exceeded(
    state: &impl ReadState,
    called: &Activation,
    limit: DeadLetterSize,
) -> Result<Option<DeadLetterSize>, StoreError> {
    if !rules(state)?.shares_letters {
        return Ok(Some(letter_shares::totals(state, &called.namespace)?.retried).filter(|size| size.reaches(&limit)));
    }
    let share = Share { function: name_of(called), kind: LetterKind::Retried };
    letter_shares::exceeded(state, &called.namespace, &share, limit)
}

pub(crate) fn size(state: &impl ReadState, namespace: &EntityName) -> Result<DeadLetterSize, StoreError> {
    Ok(apply::get::<DeadLetterSizes>(state, namespace)?.unwrap_or_default())
}

/// Keeps the work whose last attempt ended in `record`, unless it has no retries and its share is full. Notes which in
/// `record`. If the work was a step, returns the records of its enclosing flows.
pub fn keep(
    state: &mut impl State,
    now_ms: u64,
    retry: &RetryState,
    record: &mut Activation,
) -> Result<Vec<Activation>, StoreError> {
    let id = record.activation_id;
    let terms = payloads::work(state, &id)?.and_then(|work| RetryTerms::of(&work));
    let unretried = terms.filter(|terms| terms.keeps_input() && terms.policy.is_none());
    let kind = if unretried.is_some() { LetterKind::Unretried } else { LetterKind::Retried };
    let share = Share { function: name_of(&called(state, &id)?), kind };
    if let Some(RetryTerms { limit, .. }) = unretried
        && letter_shares::exceeded(state, &record.namespace, &share, limit)?.is_some()
    {
        let dropped = letter_shares::count_dropped(state, &record.namespace, share)?;
        record.annotations.set(annotation::DROPPED_LETTERS, dropped);
        return accepted::discard_payload(state, &id);
    }
    record.annotations.set(annotation::DEAD_LETTER, RawJson::string(&retry.first.to_string()));
    let has_share = unretried.is_some() || rules(state)?.shares_letters;
    insert(state, now_ms, retry, record, has_share.then_some(share))
}

/// The record of the function whose share the stored work `id` counts against, as [`refusal`] saw it.
pub fn called(state: &impl ReadState, id: &ActivationId) -> Result<Activation, StoreError> {
    let called = match apply::get::<Parents>(state, id)? {
        Some(Parent::Flows(mut enclosing)) if !enclosing.is_empty() => enclosing.pop(),
        _ => payloads::if_lost(state, id)?,
    };
    called.ok_or_else(|| accepted::broken(id, "a payload"))
}

fn insert(
    state: &mut impl State,
    now_ms: u64,
    retry: &RetryState,
    record: &Activation,
    share: Option<Share>,
) -> Result<Vec<Activation>, StoreError> {
    let (id, namespace) = (record.activation_id, &record.namespace);
    let (fire, enclosing) = match apply::get::<Parents>(state, &id)? {
        Some(Parent::Fire(fire)) => (Some(fire), Vec::new()),
        Some(Parent::Flows(enclosing)) => {
            apply::delete::<Parents>(state, &id);
            lookups::remove_step(state, &enclosing, id)?;
            (None, enclosing)
        }
        None => (None, Vec::new()),
    };
    let mut bytes = payloads::size(state, &id)?;
    if let Some(fire) = &fire {
        bytes += state.get(&FireInputs::key(fire))?.map_or(0, |value| value.len() as u64);
    }
    let path = record.annotations.get("path").and_then(|path| path.read().ok());
    let cause = super::error_cause(state, record)?;
    let letter = DeadLetter {
        id: retry.first,
        last_attempt: id,
        attempts: retry.number,
        policy: retry.policy,
        action: path.unwrap_or_else(|| record.name.to_string()),
        cause: record.cause,
        fire,
        redrive_of: retry.redrive_of,
        failed_ms: now_ms,
        status: record.response.status,
        error: record.response.result.as_ref().map(|result| error_text(result, cause)).unwrap_or_default(),
        bytes,
    };
    apply::put::<DeadLetters>(state, &(namespace.clone(), letter.id), &letter);
    if let Some(entry) = apply::get::<OrderEntries>(state, &id)? {
        apply::put::<DeadLetterOrdering>(state, &id, &entry.terms);
    }
    letter_shares::add(state, namespace, &letter, share)?;
    Ok(enclosing)
}

/// Accepts the work of a dead letter again, with its policy and all its attempts.
pub fn redrive(
    state: &mut impl State,
    now_ms: u64,
    redrive: &Redrive,
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    let Redrive { namespace, id, new_id, replacement, backlog_limit } = redrive;
    if accepted::is_known(state, new_id)? {
        return Ok(ShardReply::Duplicate);
    }
    let Some(letter) = apply::get::<DeadLetters>(state, &(namespace.clone(), *id))? else {
        return Ok(ShardReply::Retry(RetryReply::NoDeadLetter));
    };
    let stored = &letter.last_attempt;
    let record = payloads::if_lost(state, stored)?.ok_or_else(|| accepted::broken(stored, "a dead letter"))?;
    let record = Activation { activation_id: *new_id, ..record };
    if let Some(refusal) = accepted::refusal(state, now_ms, &record, *backlog_limit, batch)? {
        return Ok(refusal);
    }
    let schedule = Schedule::of_redrive(state, &record)?;
    let terms = match &schedule {
        Some(schedule) => Some(schedule.ordering_terms(*backlog_limit)?),
        None => apply::get::<DeadLetterOrdering>(state, stored)?,
    };
    if let Some(refusal) = ordering::refusal(state, namespace, terms.as_ref())? {
        return Ok(refusal);
    }
    if let (Some(schedule), Some(terms)) = (&schedule, &terms)
        && let Some(refusal) = schedule.order_unfinished_run(state, terms)?
    {
        return Ok(refusal);
    }
    unlist(state, namespace, &letter)?;
    if let Some(replacement) = replacement {
        payloads::replace(state, stored, &replacement.work, &record)?;
        // The activation of a rule keeps its fire as its parent.
        if !replacement.enclosing.is_empty() {
            apply::put::<Parents>(state, stored, &Parent::Flows(replacement.enclosing.clone()));
        }
    }
    let retry = RetryState { redrive_of: Some(*id), ..RetryState::first(*new_id, letter.policy) };
    retries::schedule(state, stored, *new_id, &retry, terms, batch)?;
    Ok(ShardReply::Accepted)
}

/// Deletes those of `ids` that are dead letters of `namespace`.
pub fn purge(state: &mut impl State, namespace: &EntityName, ids: &[ActivationId]) -> Result<ShardReply, StoreError> {
    for id in ids {
        if let Some(letter) = apply::get::<DeadLetters>(state, &(namespace.clone(), *id))? {
            unlist(state, namespace, &letter)?;
            accepted::discard_payload(state, &letter.last_attempt)?;
        }
    }
    Ok(ShardReply::Retry(RetryReply::Purged))
}

fn unlist(state: &mut impl State, namespace: &EntityName, letter: &DeadLetter) -> Result<(), StoreError> {
    apply::delete::<DeadLetters>(state, &(namespace.clone(), letter.id));
    retries::take::<DeadLetterOrdering>(state, &letter.last_attempt)?;
    letter_shares::remove(state, namespace, letter)
}

/// The member `error` of `result`, or else all of it, as text of a bounded length. `cause` follows if the text lacks it.
fn error_text(result: &RawJson, cause: Option<String>) -> String {
    let members = Members::parse(result.as_str()).ok();
    let error = members.as_ref().and_then(|members| members.get("error")).map_or_else(|| result.clone(), RawJson::from);
    let mut text: String = error.read().unwrap_or_else(|_| error.as_str().to_owned());
    if let Some(cause) = cause.filter(|cause| !text.contains(protocol::error_cause::headline(cause))) {
        text = format!("{text}\n{cause}");
    }
    text.truncate(text.floor_char_boundary(DeadLetter::MAX_ERROR_BYTES));
    text
}
