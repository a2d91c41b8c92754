//! Waits for the action of `--then`, through its retries, and reports its outcome on stderr.

use std::{thread, time::Duration};

use protocol::retry::annotation::NEXT_ATTEMPT;
use serde_json::Value;
use whisp_base::backoff::Backoff;

use super::{FAILED, api::Maps};
use crate::{Error, Name, commands::activation::record::Activation, output};

const MAX_RESULT_CHARS: usize = 1000;

/// `first` is the activation ID of the first attempt.
pub(super) fn follow(maps: &Maps, name: &str, first: &str) -> Result<(), Error> {
    output::stderr_line(&format!("waiting for {name} with id {first}"));
    let record = last_attempt(maps, &Name::parse(name)?, first);
    let Some(record) = record.map_err(|error| error.context(format!("Unable to get the outcome of {name}")))? else {
        output::warning(format_args!("the outcome of {name} is unknown: its record has expired or was not stored"));
        return Ok(());
    };
    let (id, result) = (&record.activation_id, protocol::json::compact(record.result_json()));
    let mut shown: String = output::clean(&result).chars().take(MAX_RESULT_CHARS).collect();
    if shown.len() < result.len() {
        shown += &output::advice(format_args!("...; `whisp activation result {id}` prints all of it"));
    }
    if !record.response.success {
        output::error(format_args!("{name} failed with id {id}: {shown}"));
        return Err(Error::Reported(FAILED));
    }
    output::stderr_line(&format!("ok: {name} returned {shown}"));
    Ok(())
}

/// `None` if an attempt has ended and has no record.
fn last_attempt(maps: &Maps, action: &Name, first: &str) -> Result<Option<Activation>, Error> {
    let mut id = first.to_owned();
    let mut poll = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
    loop {
        // In this order, because one commit ends an attempt and stores its record.
        let is_active = maps.is_active(action, first)?;
        match maps.record(&id)? {
            Some(record) => match record.annotation(NEXT_ATTEMPT).and_then(Value::as_str) {
                Some(next) => id = next.to_owned(),
                None => return Ok(Some(record)),
            },
            None if is_active => thread::sleep(poll.next_delay()),
            None => return Ok(None),
        }
    }
}
