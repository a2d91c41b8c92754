//! Finds the record for `activation get`, `logs` and `result`, and says what else became of its job.
//!
//! Scripts rely on the output and the exit codes of these commands, so the notes go to standard error.

use protocol::retry::annotation::NEXT_ATTEMPT;
use whisp_public_api::bodies::lookup::{LookupKind, NO_RECORD_YET};

use super::record::Activation;
use crate::{
    ApiError, Client, Error,
    commands::{
        lookup::{
            job::{Job, is_unknown_id},
            progress,
        },
        map::items,
    },
    output, platform,
};

/// The record `id`, or else that of the request `id`.
pub(super) fn fetch(client: &Client, id: &str) -> Result<Activation, Error> {
    let mut error = match Activation::fetch(client, id) {
        Ok(record) => {
            note_later_attempts(client, &record);
            return Ok(record);
        }
        Err(error) => error,
    };
    let Error::Api(refusal @ ApiError { status: 400 | 404, .. }) = &mut error else { return Err(error) };
    let job: Option<Result<Job, Error>> = (!platform::is_wsk()).then(|| Job::find(client, id));
    if let Some(Ok(job)) = &job {
        let is_unfinished = job.state().is_some_and(|state| !state.is_final());
        refusal.message = if is_unfinished { "it has no record yet" } else { "it has no record" }.to_owned();
        refusal.code = None;
    }
    refusal.hint = match job {
        Some(Ok(job)) => match (job.outcome(), job.kind) {
            (Some(outcome), _) => return Activation::fetch(client, &outcome.activation_id),
            (None, LookupKind::Map | LookupKind::Item) => Some(map_hint(id, &job.id)),
            (None, _) => Some(match items::map_of(client, id) {
                Some(map) => map_hint(id, &map),
                None => format!("{} {} Add --wait to wait for its outcome", job.name, progress::describe(&job)),
            }),
        },
        Some(Err(unknown)) if is_unknown_id(&unknown) => Some(format!(
            "nothing delayed, queued or running has this ID either; `whisp lookup {id}` says what is not kept"
        )),
        _ if refusal.message.ends_with(NO_RECORD_YET) => None,
        // The host has no lookup.
        _ if refusal.status == 404 => Some(items::map_of(client, id).map_or_else(
            || "it may still be running; `whisp activation active` lists the unfinished ones".to_owned(),
            |map| map_hint(id, &map),
        )),
        _ => refusal.hint.take(),
    };
    Err(error)
}

/// The record of the last attempt of the job `id`, once that has ended.
pub(super) fn await_outcome(client: &Client, id: &str) -> Result<Activation, Error> {
    let job = Job::await_end(client, id)?;
    match job.outcome() {
        Some(outcome) => Activation::fetch(client, &outcome.activation_id),
        None if job.state().is_none() => Err(Error::Failed(map_hint(id, &job.id))),
        None => Err(Error::Failed(format!("{} {}", job.name, progress::describe(&job)))),
    }
}

fn note_later_attempts(client: &Client, record: &Activation) {
    let next = record.annotation(NEXT_ATTEMPT).and_then(|next| next.as_str()).filter(|_| !platform::is_wsk());
    let Some(next) = next else { return };
    let this = format!("This is attempt {}, which was retried.", record.attempt().unwrap_or(1));
    // A host without a lookup, or one that fails now, has still named the next attempt.
    let note: String = match Job::find(client, &record.activation_id) {
        Ok(job) => format!("{this} {} {} Add --wait for the last attempt.", job.name, progress::describe(&job)),
        Err(_) => format!("{this} The next attempt is {next}."),
    };
    output::stderr_line(&output::clean(&note));
}

fn map_hint(id: &str, map: &str) -> String {
    match id == map {
        true => format!("this is the ID of a map; see `whisp map status {map}`"),
        false => format!("it is an item of a map, and only some that fail have records; see `whisp map status {map}`"),
    }
}
