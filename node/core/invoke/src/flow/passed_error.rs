//! Keeps an error readable, and masked, while a composition passes it on.
//!
//! A conductor gets the error of a failed component as its input, and usually repeats it. Like any argument, that would
//! be masked as a whole, and an incident would say nothing. So the flow tells the next step that its input has the error
//! of the step before it, and carries that step's [marks](SECRETS_IN_ERROR). Only the marked parts are then masked.

use protocol::{
    Activation, RawJson,
    flow::Flow,
    incident::error_text::{self, SECRETS_IN_ERROR},
};

/// Holds the marks in the innermost frame while the step that has got the error is current.
pub(super) const ANNOTATION: &str = "secretsInInput";

/// An error that the next step may get.
#[derive(Default)]
pub(crate) struct PassedError {
    text: Option<String>,
    marks: Vec<[usize; 2]>,
}

impl PassedError {
    /// The error with which a step has ended in `record`.
    pub(super) fn of_record(record: &Activation) -> Self {
        let marks = record.annotations.get(SECRETS_IN_ERROR).and_then(|marks| marks.read().ok());
        Self { text: error_text::unmasked(record), marks: marks.unwrap_or_default() }
    }

    /// An error that the flow itself gives to a conductor in `result`.
    pub(super) fn of_flow(result: &RawJson) -> Self {
        Self { text: error_text::of_result(result.as_str()), marks: Vec::new() }
    }

    /// The error in the `arguments` of the current step of `flow`, if they have the one of the step before it.
    pub fn of_step(flow: &Flow, arguments: &str) -> Option<Self> {
        let marks = flow.top.record.annotations.get(ANNOTATION)?.read().ok()?;
        Some(Self { text: error_text::of_result(arguments), marks })
    }

    /// Stores the marks with the current step of `flow`, if its `arguments` have this error.
    pub(super) fn save(self, flow: &mut Flow, arguments: &str) {
        let annotations = &mut flow.top.record.annotations;
        if self.text.is_some() && self.text == error_text::of_result(arguments) {
            annotations.set(ANNOTATION, serde_json::json!(self.marks));
        } else {
            annotations.remove(ANNOTATION);
        }
    }

    pub fn marked_values(&self) -> impl Iterator<Item = String> {
        let value = |&[start, end]: &[usize; 2]| Some(self.text.as_ref()?.get(start..end)?.to_owned());
        self.marks.iter().filter_map(value)
    }
}
