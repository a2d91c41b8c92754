//! Masks the secrets in an error that a runtime has made from an exception, before anything else reads the answer.
//!
//! Under OpenWhisk's contract, such an error can look like one that the action has returned, which must stay as it is.
//! A runtime can tell the two apart: it answers `/init` with the member `"marksExceptions": true`, and begins the
//! result of an exception with the member `"__whisp_exception": true`. Of any other runtime, every error is masked.
//!
//! In place of `true`, the mark may have the [cause](protocol::error_cause) of the error. A launcher shortens
//! each message in it to 300 characters and an ellipsis, so that the positions and the nested causes fit.

mod json;

use std::sync::Arc;

use protocol::{error_cause, incident::shorten};
use serde::Deserialize;

use super::proxy_client::{Answer, AnswerBody, CallOutcome, Observed};
use crate::logs::LogMask;

const MARK: &[u8] = br#""__whisp_exception""#;
const ERROR: &[u8] = br#""error""#;

/// What the errors of one container must not show.
#[derive(Debug)]
pub struct ErrorMask {
    mask: Arc<LogMask>,
    marks_exceptions: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Initialized {
    marks_exceptions: bool,
}

/// What a runtime says about the error in an answer, if that has one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ErrorOrigin {
    #[default]
    Returned,
    Thrown,
    /// The runtime does not mark its exceptions.
    Unknown,
}

impl ErrorMask {
    /// `mask` is that of the container's logs, and `init` the outcome of its `/init`.
    pub fn new(mask: Arc<LogMask>, init: &CallOutcome) -> Self {
        let marks_exceptions = match &init.observed {
            Observed::Answer(Answer { body: AnswerBody::Whole(body), .. }) => {
                serde_json::from_slice::<Initialized>(body).is_ok_and(|answer| answer.marks_exceptions)
            }
            _ => false,
        };
        Self { mask, marks_exceptions }
    }

    pub fn log_mask(&self) -> &Arc<LogMask> {
        &self.mask
    }

    /// Reads the mark, so it must precede [`Self::apply`].
    pub fn origin(&self, outcome: &CallOutcome) -> ErrorOrigin {
        let Observed::Answer(Answer { body, .. }) = &outcome.observed else { return ErrorOrigin::Returned };
        let (AnswerBody::Whole(bytes) | AnswerBody::TooLong { prefix: bytes, .. }) = body;
        match after_first_key(bytes, MARK) {
            Some(_) => ErrorOrigin::Thrown,
            None if self.marks_exceptions => ErrorOrigin::Returned,
            None => ErrorOrigin::Unknown,
        }
    }

    /// Masks the answer if it may come from an exception, and removes its mark. Of any other, it reads only the first key.
    /// Returns the masked cause in the mark.
    pub fn apply(&self, outcome: &mut CallOutcome) -> Option<String> {
        let Observed::Answer(Answer { status, body }) = &mut outcome.observed else { return None };
        let (AnswerBody::Whole(bytes) | AnswerBody::TooLong { prefix: bytes, .. }) = body;
        let mark = remove_mark(bytes);
        let may_be_exception =
            mark.is_some() || *status != 200 || !self.marks_exceptions && after_first_key(bytes, ERROR).is_some();
        if !may_be_exception {
            return None;
        }
        match body {
            AnswerBody::Whole(bytes) => *bytes = json::masked(&self.mask, &String::from_utf8_lossy(bytes)).into_bytes(),
            AnswerBody::TooLong { prefix, .. } => *prefix = self.mask.apply_to_prefix(prefix),
        }
        Some(self.mask.apply_to_shortened(&shorten(&mark.flatten()?, error_cause::MAX_BYTES)))
    }
}

/// `None` if `body` has no mark, and otherwise the cause in it.
fn remove_mark(body: &mut Vec<u8>) -> Option<Option<String>> {
    let rest = after(after_first_key(body, MARK)?, b":")?;
    // A raw value may have half of a surrogate pair, as a JavaScript string can.
    let mut values = serde_json::Deserializer::from_slice(rest).into_iter::<&serde_json::value::RawValue>();
    let value = values.next()?.ok().filter(|value| value.get() == "true" || value.get().starts_with('"'))?;
    let cause = serde_json::from_str(value.get()).ok();
    let rest = &rest[values.byte_offset()..];
    let members = after(rest, b",").unwrap_or(rest).trim_ascii_start();
    *body = [b"{", members].concat();
    Some(cause)
}

fn after_first_key<'a>(body: &'a [u8], key: &[u8]) -> Option<&'a [u8]> {
    after(after(body, b"{")?, key)
}

/// What follows `token`, if that is the next one in `json`.
fn after<'a>(json: &'a [u8], token: &[u8]) -> Option<&'a [u8]> {
    json.trim_ascii_start().strip_prefix(token)
}

#[cfg(test)]
mod tests;
