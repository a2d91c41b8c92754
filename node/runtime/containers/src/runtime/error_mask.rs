//! Masks the secrets in an error that a runtime has made from an exception, before anything else reads the answer.
//!
//! Under OpenWhisk's contract, such an error can look like one that the action has returned, which must stay as it is.
//! A runtime can tell the two apart: it answers `/init` with the member `"marksExceptions": true`, and begins the
//! result of an exception with the member `"__whisp_exception": true`. Of any other runtime, every error is masked.

mod json;

use std::sync::Arc;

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

    /// Masks the answer if it may come from an exception, and removes its mark. Of any other, it reads only the first key.
    pub fn apply(&self, outcome: &mut CallOutcome) {
        let Observed::Answer(Answer { status, body }) = &mut outcome.observed else { return };
        let (AnswerBody::Whole(bytes) | AnswerBody::TooLong { prefix: bytes, .. }) = body;
        let may_be_exception =
            remove_mark(bytes) || *status != 200 || !self.marks_exceptions && after_first_key(bytes, ERROR).is_some();
        if !may_be_exception {
            return;
        }
        match body {
            AnswerBody::Whole(bytes) => *bytes = json::masked(&self.mask, &String::from_utf8_lossy(bytes)).into_bytes(),
            AnswerBody::TooLong { prefix, .. } => *prefix = self.mask.apply_to_prefix(prefix),
        }
    }
}

/// Returns whether `body` had the mark.
fn remove_mark(body: &mut Vec<u8>) -> bool {
    let after_mark = after_first_key(body, MARK).and_then(|rest| after(after(rest, b":")?, b"true"));
    let Some(rest) = after_mark else { return false };
    let members = after(rest, b",").unwrap_or(rest).trim_ascii_start();
    *body = [b"{", members].concat();
    true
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
