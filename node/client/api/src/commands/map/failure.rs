//! What the summary of a map says about its first failed input.

use protocol::incident::shorten;
use serde::Deserialize;
use serde_json::Value;
use whisp_public_api::bodies::maps::MapResult;

use crate::{host_messages, output};

const MAX_SHOWN_BYTES: usize = 300;

/// The API's entry for a failed input.
#[derive(Deserialize)]
pub(super) struct Failure(MapResult);

impl Failure {
    /// The error, and the next steps. The lines are safe for a terminal.
    pub fn lines(&self) -> Vec<String> {
        let Self(entry) = self;
        let result: Value = entry.result.read().unwrap_or_default();
        // A JavaScript exception is an object.
        let error = &result["error"];
        let message = error["message"].as_str().or(error.as_str()).map_or_else(|| error.to_string(), str::to_owned);
        let shown = |text: &str| output::clean(&shorten(text, MAX_SHOWN_BYTES)).into_owned();
        let cause = shown(entry.error_cause.as_ref().unwrap_or(&message));
        let mut lines = vec![format!("first failure, at index {}: {cause}", entry.index)];
        lines.extend(entry.input.as_ref().map(|input| format!("its input: {}", shown(input.as_str()))));
        if host_messages::is_result_too_large(&message) {
            lines.push("store large output elsewhere and return its URL, or rerun with a lower --batch".to_owned());
        }
        if let Some(id) = &entry.activation_id {
            lines.push(output::advice(format_args!("its logs and stack trace: `whisp activation logs {id}`")));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_failure_leads_to_its_logs_or_its_remedy() {
        let lines = |mut entry: Value| {
            (entry["success"], entry["status"]) = (json!(false), json!("application error"));
            serde_json::from_str::<Failure>(&entry.to_string()).unwrap().lines()
        };
        let thrown = lines(json!({"index": 3, "result": {"error": {"message": "a\nb"}}, "activationId": "abc"}));
        assert_eq!(
            thrown,
            ["first failure, at index 3: a\\nb", "its logs and stack trace: `whisp activation logs abc`"]
        );
        let error = "The action produced a response that exceeded the allowed length: 9 > 8 bytes.";
        assert!(lines(json!({"index": 0, "result": {"error": error}}))[1].starts_with("store large output"));
    }
}
