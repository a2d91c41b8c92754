//! The message of an incident about work. Only the node that ran the work knows which secrets it had, because they can
//! change before the notice, so that node marks them in the record.

use std::sync::Arc;

use super::{MAX_MESSAGE_BYTES, shorten};
use crate::{
    Activation, RawJson, error_cause,
    json::Members,
    map::FAILED_TO_START,
    retry::annotation::{DROPPED_LETTERS, FINAL_ERROR, RETRY_AFTER},
};

/// A record's annotation: the start and end of each secret in its [`unmasked`] text, in bytes and ordered by start.
pub const SECRETS_IN_ERROR: &str = "secretsInError";
pub const MASK: &str = "***";

/// A conductor can end its composition with an error in `params`.
pub fn unmasked(record: &Activation) -> Option<String> {
    of_result(record.response.result.as_ref()?.as_str())
}

/// The text of the error in a `result`, or in the arguments that a flow has made from it.
pub fn of_result(result: &str) -> Option<String> {
    let error = member(result, "error").or_else(|| member(member(result, "params")?, "error"))?;
    let json = member(error, "message").unwrap_or(error);
    Some(RawJson::checked(json).read().unwrap_or_else(|_| json.to_owned()))
}

fn member<'a>(object: &'a str, name: &str) -> Option<&'a str> {
    Some(Members::parse(object).ok()?.get(name)?.get())
}

/// `None` if the record has no error, or marks that do not fit it.
pub fn masked(record: &Activation) -> Option<String> {
    let text = unmasked(record)?;
    match record.annotations.get(SECRETS_IN_ERROR) {
        Some(secrets) => without(&text, &secrets.read::<Vec<[usize; 2]>>().ok()?),
        None => Some(text),
    }
}

/// Copies the marks and the cause of `step` to the record of a flow that has ended with its error.
pub fn inherit_marks(flow: &mut Arc<Activation>, step: &Activation) {
    for name in [SECRETS_IN_ERROR, error_cause::ANNOTATION, FAILED_TO_START, DROPPED_LETTERS, FINAL_ERROR, RETRY_AFTER]
    {
        if let Some(value) = step.annotations.get(name).filter(|_| unmasked(flow) == unmasked(step)) {
            Arc::make_mut(flow).annotations.set(name, value.clone());
        }
    }
}

/// Ends after [`MAX_MESSAGE_BYTES`] of `text`, because later secrets are not marked.
fn without(text: &str, secrets: &[[usize; 2]]) -> Option<String> {
    let mut shown = String::new();
    let mut position = 0;
    for &[start, end] in secrets {
        shown.push_str(text.get(position..start)?);
        shown.push_str(MASK);
        position = end;
    }
    Some(shown + &shorten(text.get(position..)?, MAX_MESSAGE_BYTES.saturating_sub(position)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_text_that_was_searched_for_secrets_is_shown() {
        assert_eq!(without("a key, a key", &[[2, 5], [9, 12]]).unwrap(), "a ***, a ***");
        let long = format!("bad {} unmarked", "k".repeat(2000));
        assert_eq!(without(&long, &[[4, 2004]]).unwrap(), "bad ***…");
        assert_eq!(without("short", &[[2, 9]]), None);
    }
}
