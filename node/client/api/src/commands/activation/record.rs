//! An activation record, and its JSON as `wsk` prints it.

use serde::{Deserialize, Serialize};
use serde_json::{Value, value::RawValue};

use crate::{
    Client, Collection, DEFAULT_NAMESPACE, Error, Route,
    output::{self, Layout},
};

/// Short names of the status codes.
const STATUSES: [&str; 4] = ["success", "application error", "developer error", "internal error"];
const RESPONSE: Layout = Layout::Fields(&[
    ("status", Layout::Always),
    ("statusCode", Layout::Always),
    ("success", Layout::Always),
    ("result", Layout::Sorted),
]);
const FIELDS: &[(&str, Layout)] = &[
    ("namespace", Layout::Always),
    ("name", Layout::Always),
    ("version", Layout::Always),
    ("subject", Layout::Always),
    ("activationId", Layout::Always),
    ("cause", Layout::Sorted),
    ("start", Layout::Always),
    ("end", Layout::Always),
    ("duration", Layout::Always),
    ("statusCode", Layout::Always),
    ("response", RESPONSE),
    ("logs", Layout::Always),
    ("annotations", Layout::Always),
    ("publish", Layout::Sorted),
];

/// A record, or the summary of one in a listing. Absent members are zero or empty, and `wsk` prints them so.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Activation {
    pub namespace: String,
    /// Without the package; see [`Self::path`].
    pub name: String,
    pub version: String,
    pub subject: String,
    pub activation_id: String,
    pub cause: String,
    /// Milliseconds since the epoch.
    pub start: u64,
    /// 0 for a trigger.
    pub end: u64,
    pub duration: u64,
    /// 0 for success. Hosts send it only in summaries.
    pub status_code: usize,
    pub response: Response,
    pub logs: Vec<String>,
    annotations: Vec<Annotation>,
    publish: Option<bool>,
    /// The record as the host sent it.
    #[serde(skip)]
    pub(crate) json: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Response {
    pub status: String,
    status_code: usize,
    pub success: bool,
    pub result: Option<Box<RawValue>>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Annotation {
    key: String,
    #[serde(default)]
    value: Value,
}

/// The activations of the key's namespace, the only ones that a host shows.
pub(crate) fn route() -> Route {
    Collection::Activations.route(DEFAULT_NAMESPACE)
}

impl Activation {
    /// The name of the process, if this is the record of an app's task.
    pub(crate) fn task_process(&self) -> Option<&str> {
        self.annotations.iter().find(|annotation| annotation.key == "task")?.value["process"].as_str()
    }

    pub(crate) fn fetch(client: &Client, id: &str) -> Result<Self, Error> {
        let activation = Self::parse(&client.get_as::<Box<RawValue>>(&route().join(id))?)?;
        let status_code = match activation.response.status.as_str() {
            "application error" => 1,
            "action developer error" => 2,
            "whisk internal error" => 3,
            _ => 0,
        };
        Ok(Self { status_code, ..activation })
    }

    pub(crate) fn parse(json: &RawValue) -> Result<Self, Error> {
        let invalid = || Error::Failed("The response is not an activation record; check the API host".to_owned());
        let parsed = serde_json::from_str::<Self>(json.get()).ok().filter(|it| !it.activation_id.is_empty());
        Ok(Self { json: json.get().to_owned(), ..parsed.ok_or_else(invalid)? })
    }

    pub fn annotation(&self, key: &str) -> Option<&Value> {
        self.annotations.iter().find(|annotation| annotation.key == key).map(|annotation| &annotation.value)
    }

    /// Whether it is the record of a request that an app has answered itself.
    pub fn is_response_of_app(&self) -> bool {
        let has_answered = self.response.success || self.response.status == "application error";
        has_answered && self.annotation(protocol::call_stats::APP_REQUEST).is_some()
    }

    /// Why it has failed, if the host knows more than its result says.
    pub(crate) fn error_cause(&self) -> Option<&str> {
        self.annotation(protocol::error_cause::ANNOTATION)?.as_str()
    }

    /// What the visitor of a web action or app got. Before 0.6.0, only apps recorded it, with their request.
    pub(crate) fn http_status(&self) -> Option<u64> {
        let of_request = || self.annotation("request")?.get("statusCode");
        self.annotation(protocol::call_stats::HTTP_STATUS).or_else(of_request)?.as_u64()
    }

    /// Its number, if it is an attempt of work with retries.
    pub(crate) fn attempt(&self) -> Option<u64> {
        self.annotation(protocol::retry::annotation::ATTEMPT)?.as_u64()
    }

    /// Such as `nodejs:20` or `sequence`; `None` for a trigger.
    pub fn kind(&self) -> Option<&str> {
        self.annotation("kind")?.as_str()
    }

    /// The activation IDs of the steps that have run, if this is a sequence.
    pub(crate) fn steps(&self) -> &[String] {
        if self.kind() == Some("sequence") { &self.logs } else { &[] }
    }

    /// `[package/]name`.
    pub fn path(&self) -> &str {
        let path = self.annotation("path").and_then(Value::as_str).and_then(|path| path.split_once('/'));
        path.map_or(&self.name, |(_namespace, path)| path)
    }

    pub(crate) fn short_status(&self) -> &'static str {
        STATUSES.get(self.status_code).unwrap_or(&STATUSES[0])
    }

    pub(crate) fn result_json(&self) -> &str {
        self.response.result.as_deref().map_or("null", RawValue::get)
    }

    /// The whole record, indented.
    pub(crate) fn pretty(&self) -> String {
        output::pretty_with(&self.to_json(), Layout::Fields(FIELDS))
    }

    /// The member `name`, in any letter case, indented. `None` if records have no such member.
    pub(crate) fn pretty_field(&self, name: &str) -> Option<String> {
        let (key, layout) = FIELDS.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
        let json = self.to_json();
        let members: std::collections::BTreeMap<&str, &RawValue> = serde_json::from_str(&json).ok()?;
        Some(output::pretty_with(members.get(key)?.get(), *layout))
    }

    fn to_json(&self) -> String {
        serde_json::to_string(self).expect("all keys are strings")
    }
}

/// A log line without its `TIMESTAMP stdout: ` prefix. Other lines, such as those of sequences, are returned whole.
pub(crate) fn strip_prefix(line: &str) -> &str {
    let stripped = line.split_once(' ').filter(|(time, _)| time.parse::<jiff::Timestamp>().is_ok());
    let Some((_, rest)) = stripped else { return line };
    let text = ["stdout:", "stderr:"].iter().find_map(|stream| rest.trim_start().strip_prefix(stream));
    text.map_or(rest, |text| text.strip_prefix(' ').unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_prefix_of_a_log_line_is_stripped() {
        for (line, text) in [
            ("2026-01-02T03:04:05.123456789Z stdout: a  b", "a  b"),
            ("2026-01-02T03:04:05.123Z       stderr:   indented", "  indented"),
            ("2026-01-02T03:04:05.123Z stdout: ", ""),
            ("2026-01-02T03:04:05.123Z no stream", "no stream"),
            ("at 2026-01-02T03:04:05.123Z stdout: x", "at 2026-01-02T03:04:05.123Z stdout: x"),
            ("", ""),
        ] {
            assert_eq!(strip_prefix(line), text);
        }
    }
}
