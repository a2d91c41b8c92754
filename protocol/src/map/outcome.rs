//! What an item is given, and how its response becomes the outcomes of its inputs. `apply` stores the texts here.

use serde::{Deserialize, Serialize};

use super::ROW_OVERHEAD_BYTES;
use crate::{ActivationId, ActivationStatus, RawJson, activation::Response, incident::shorten, json::Members};

/// A longer failure is shortened, because every input of a batch gets a copy.
const MAX_FAILURE_BYTES: usize = 4096;

/// How one input has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputOutcome {
    pub run: u32,
    pub status: ActivationStatus,
    /// A failure may have its [cause attached](crate::error_cause::attach).
    pub result: RawJson,
    /// Set if the item has a record.
    pub activation: Option<ActivationId>,
}

impl InputOutcome {
    pub fn is_success(&self) -> bool {
        self.status == ActivationStatus::Success
    }
}

/// What an input or a result counts against the quota.
pub fn charged_bytes(json: &RawJson) -> u64 {
    json.as_str().len() as u64 + ROW_OVERHEAD_BYTES
}

/// The arguments of an item with a batch.
pub fn batch_arguments(inputs: &[RawJson]) -> String {
    let inputs: Vec<&str> = inputs.iter().map(RawJson::as_str).collect();
    format!(r#"{{"items":[{}]}}"#, inputs.join(","))
}

/// The status and result of each input of an item. `batch` is the number of its inputs, if the map has batches.
pub fn split(response: &Response, batch: Option<usize>) -> Vec<(ActivationStatus, RawJson)> {
    let result = response.result.clone().unwrap_or_else(RawJson::empty_object);
    if response.status != ActivationStatus::Success {
        return vec![(response.status, shortened(result)); batch.unwrap_or(1)];
    }
    let Some(count) = batch else { return vec![(ActivationStatus::Success, result)] };
    match elements(&result) {
        Some(elements) if elements.len() == count => elements.into_iter().map(classify).collect(),
        _ => {
            let text = format!(
                r#"The action got {count} items, and must return {{"results": [...]}} with one result for each."#
            );
            vec![(ActivationStatus::DeveloperError, error(&text)); count]
        }
    }
}

/// `{"error": text}`.
pub fn error(text: &str) -> RawJson {
    RawJson::object([("error", &RawJson::string(text))])
}

fn elements(result: &RawJson) -> Option<Vec<RawJson>> {
    let array = match Members::parse(result.as_str()) {
        Ok(members) => members.get("results")?.get(),
        Err(_) => result.as_str(),
    };
    serde_json::from_str(array).ok()
}

fn classify(element: RawJson) -> (ActivationStatus, RawJson) {
    match error_member(&element) {
        Some(_) => (ActivationStatus::ApplicationError, shortened(element)),
        None => (ActivationStatus::Success, element),
    }
}

fn error_member(result: &RawJson) -> Option<&str> {
    Some(Members::parse(result.as_str()).ok()?.get("error")?.get())
}

fn shortened(failure: RawJson) -> RawJson {
    if failure.as_str().len() <= MAX_FAILURE_BYTES {
        return failure;
    }
    let json = error_member(&failure).unwrap_or(failure.as_str());
    let text: String = serde_json::from_str(json).unwrap_or_else(|_| json.to_owned());
    error(&shorten(&text, MAX_FAILURE_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statuses(result: &str, batch: usize) -> Vec<u8> {
        let response =
            Response { status: ActivationStatus::Success, result: Some(RawJson::checked(result)), size: None };
        split(&response, Some(batch)).into_iter().map(|(status, _)| status.code()).collect()
    }

    #[test]
    fn a_batch_needs_one_result_for_each_input() {
        assert_eq!(statuses(r#"{"results": [null, {"error": "no"}, {"a": 1}]}"#, 3), [0, 1, 0]);
        assert_eq!(statuses("[1, [2]]", 2), [0, 0]);
        for wrong in ["{}", "[1]", r#"{"results": [1, 2, 3]}"#, r#"{"results": 2}"#] {
            assert_eq!(statuses(wrong, 2), [2, 2], "{wrong}");
        }
    }

    #[test]
    fn a_long_failure_keeps_its_beginning() {
        let response = Response::failure(ActivationStatus::ApplicationError, &"é".repeat(MAX_FAILURE_BYTES));
        assert_eq!(split(&response, None)[0].1, error(&format!("{}…", "é".repeat(MAX_FAILURE_BYTES / 2))));
    }
}
