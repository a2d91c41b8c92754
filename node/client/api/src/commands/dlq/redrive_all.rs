//! The order of `dlq redrive --all`. A full ordering key delays only the letters that could otherwise overtake its own.

use std::time::Duration;

use whisp_public_api::bodies::dead_letters::DeadLetterDocument;

use crate::{Error, host_messages};

/// How long the host may refuse all remaining letters. It outlasts a limit per minute.
const MAX_THROTTLED_WAIT: Duration = Duration::from_secs(90);
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

/// A step has the keys of its flow.
fn may_share_key(letter: &DeadLetterDocument, other: &DeadLetterDocument) -> bool {
    let may_share_action = letter.action == other.action || letter.cause.is_some() || other.cause.is_some();
    may_share_action
        && match (&letter.ordering_keys, &other.ordering_keys) {
            (Some(own), Some(others)) => own.iter().any(|a| others.iter().any(|b| covers(a, b) || covers(b, a))),
            (Some(known), None) | (None, Some(known)) => !known.is_empty(),
            (None, None) => true,
        }
}

/// A key covers itself, and that of a table covers its rows.
fn covers(key: &str, other: &str) -> bool {
    other.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Repeats the letters that get 429 with exponential backoff, until none was accepted for [`MAX_THROTTLED_WAIT`].
pub(super) fn redrive_all(
    letters: &[DeadLetterDocument],
    mut redrive: impl FnMut(&str) -> Result<(), Error>,
    mut wait: impl FnMut(&Error, Duration),
) -> Result<(), Error> {
    let mut pending = Vec::from_iter(letters);
    // The work of an ordering key fails in its order, whereas the IDs of one millisecond are in random order.
    pending.sort_by_key(|letter| letter.failed);
    let (mut delay, mut remaining) = (FIRST_RETRY_DELAY, MAX_THROTTLED_WAIT);
    loop {
        let before = pending.len();
        let Some(refusal) = pass(&mut pending, &mut redrive)? else { return Ok(()) };
        if pending.len() < before {
            (delay, remaining) = (FIRST_RETRY_DELAY, MAX_THROTTLED_WAIT);
        }
        if remaining.is_zero() {
            let (seconds, left, all) = (MAX_THROTTLED_WAIT.as_secs(), pending.len(), letters.len());
            return Err(refusal.context(format!("Gave up after {seconds} s, with {left} of {all} dead letters left")));
        }
        wait(&refusal, delay);
        remaining -= delay;
        delay = (delay * 2).min(MAX_RETRY_DELAY).min(remaining);
    }
}

/// Redrives what the host accepts now, and leaves the rest in `pending`. Returns the last refusal.
fn pass(
    pending: &mut Vec<&DeadLetterDocument>,
    redrive: &mut impl FnMut(&str) -> Result<(), Error>,
) -> Result<Option<Error>, Error> {
    let mut refusal: Option<Error> = None;
    for letter in std::mem::take(pending) {
        let is_namespace_limited =
            refusal.as_ref().and_then(Error::api).is_some_and(|it| !host_messages::is_key_refusal(it));
        if is_namespace_limited || pending.iter().any(|earlier| may_share_key(letter, earlier)) {
            pending.push(letter);
            continue;
        }
        match redrive(&letter.activation_id) {
            Err(error) if error.status() == Some(429) => {
                pending.push(letter);
                refusal = Some(error);
            }
            outcome => outcome?,
        }
    }
    Ok(refusal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ApiError;

    fn letter(id: &str, action: &str, keys: Option<&[&str]>) -> DeadLetterDocument {
        let ordering_keys = keys.map(|keys| keys.iter().map(ToString::to_string).collect());
        DeadLetterDocument {
            activation_id: id.to_owned(),
            action: action.to_owned(),
            ordering_keys,
            ..DeadLetterDocument::default()
        }
    }

    fn refusal(status: u16, message: &str) -> Error {
        ApiError { status, message: message.into(), code: None, hint: None }.into()
    }

    #[test]
    fn a_full_key_delays_only_the_letters_that_may_share_it() {
        let letters = [
            letter("full", "copy", Some(&["t/1"])),
            letter("same", "copy", Some(&["t/1"])),
            letter("row", "copy", Some(&["t/10"])),
            letter("table", "copy", Some(&["t"])),
            letter("unknown", "copy", None),
            letter("unordered", "copy", Some(&[])),
            letter("mail", "mail", None),
        ];
        for (message, expected) in [
            (
                "The ordering key \"t/1\" of the action 'copy' is full.",
                "full row unordered mail full same table unknown",
            ),
            ("Too many requests.", "full full same row table unknown unordered mail"),
        ] {
            let mut sent = Vec::new();
            let redrive = |id: &str| {
                sent.push(id.to_owned());
                if sent.len() == 1 { Err(refusal(429, message)) } else { Ok(()) }
            };
            redrive_all(&letters, redrive, |_, _| {}).unwrap();
            assert_eq!(sent.join(" "), expected);
        }
    }

    #[test]
    fn only_a_429_is_retried_and_not_forever() {
        for (status, expected) in [(429, MAX_THROTTLED_WAIT), (503, Duration::ZERO)] {
            let mut waited = Duration::ZERO;
            let outcome = redrive_all(
                &[DeadLetterDocument::default()],
                |_| Err(refusal(status, "No.")),
                |_, delay| waited += delay,
            );
            assert_eq!((outcome.unwrap_err().status(), waited), (Some(status), expected));
        }
    }
}
