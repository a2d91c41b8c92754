//! Waits for the action of `--then`, through its retries, and reports its outcome on stderr.

use std::{thread, time::Duration};

use protocol::retry::annotation::NEXT_ATTEMPT;
use serde_json::Value;
use whisp_base::backoff::Backoff;

use super::{FAILED, api::Maps, status::Status};
use crate::{Error, Name, commands::activation::record::Activation, output};

const MAX_RESULT_CHARS: usize = 1000;
const UNKNOWN: &str = "unknown: its record has expired or was not stored";

enum Outcome {
    Pending,
    /// By its last attempt.
    Recorded(Box<Activation>),
    Unrecorded,
}

/// `first` is the activation ID of the first attempt.
pub(super) fn follow(maps: &Maps, status: &Status, name: &str, first: &str) -> Result<(), Error> {
    let map = &*output::clean(&status.id);
    output::stderr_line(&format!("waiting for {name} with id {first}"));
    let mut poll = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
    loop {
        match outcome(maps, name, first).map_err(|error| error.context(format!("Unable to wait for {name}")))? {
            Outcome::Pending => thread::sleep(poll.next_delay()),
            Outcome::Recorded(record) => return report(map, name, &record),
            Outcome::Unrecorded if status.has_reducer_failed() => {
                return Err(failure(map, &format!("{name} has failed, and its record is gone")));
            }
            Outcome::Unrecorded => {
                output::warning(format_args!("the outcome of {name} is {UNKNOWN}"));
                return Ok(());
            }
        }
    }
}

/// The current outcome in a few words.
pub(super) fn describe(maps: &Maps, name: &str, first: &str) -> Result<String, Error> {
    Ok(match outcome(maps, name, first)? {
        Outcome::Pending => "pending".to_owned(),
        Outcome::Recorded(record) => {
            let (status, id) = (record.short_status(), &record.activation_id);
            output::advice(format_args!("{status}; see `whisp activation result {id}`"))
        }
        Outcome::Unrecorded => UNKNOWN.to_owned(),
    })
}

/// Reports that the reducer of `map` has failed.
pub(super) fn failure(map: &str, message: &str) -> Error {
    output::error(message);
    let advice = format!("to repeat it, once the cause is corrected: `whisp map rerun {map}`");
    output::stderr_line(&format!("  {}", output::advice(advice)));
    Error::Reported(FAILED)
}

fn report(map: &str, name: &str, record: &Activation) -> Result<(), Error> {
    let (id, result) = (&record.activation_id, protocol::json::compact(record.result_json()));
    let mut shown: String = output::clean(&result).chars().take(MAX_RESULT_CHARS).collect();
    if shown.len() < result.len() {
        shown += &output::advice(format_args!("...; `whisp activation result {id}` prints all of it"));
    }
    if !record.response.success {
        return Err(failure(map, &format!("{name} failed with id {id}: {shown}")));
    }
    output::stderr_line(&format!("ok: {name} returned {shown}"));
    Ok(())
}

fn outcome(maps: &Maps, name: &str, first: &str) -> Result<Outcome, Error> {
    // Asked first, because one commit ends an attempt and stores its record.
    if maps.is_active(&Name::parse(name)?, first)? {
        return Ok(Outcome::Pending);
    }
    let mut id = first.to_owned();
    while let Some(record) = maps.record(&id)? {
        match record.annotation(NEXT_ATTEMPT).and_then(Value::as_str) {
            Some(next) => id = next.to_owned(),
            None => return Ok(Outcome::Recorded(Box::new(record))),
        }
    }
    Ok(Outcome::Unrecorded)
}
