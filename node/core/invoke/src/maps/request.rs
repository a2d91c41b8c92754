//! Reads and validates the bodies of requests about maps.

use std::ops::RangeInclusive;

use protocol::{
    ByteSize, EntityName, ErrorCode, FullyQualifiedName, RawJson,
    json::{Members, compact},
    map::{MapChange, MapOptions},
    messages,
    retry::RetryPolicy,
};
use serde::{Deserialize, de::DeserializeOwned};
use whisp_entities::EntityError;

use crate::flow::action_name;

/// The inputs of one request fit into a log entry, even if each is wrapped in an object.
pub const MAX_REQUEST: ByteSize = ByteSize(3 << 19);
pub(super) const MAX_REQUEST_INPUTS: usize = 10_000;
pub(super) const MAX_BATCH: u32 = 1000;
pub(super) const MAX_PARALLEL: u32 = 10_000;

/// A request for a new map.
#[derive(Debug)]
pub struct MapRequest {
    pub action: FullyQualifiedName,
    pub then: Option<FullyQualifiedName>,
    /// `None` if they will be uploaded.
    pub(super) inputs: Option<Vec<RawJson>>,
    pub(super) parameters: Option<RawJson>,
    pub(super) batch: Option<u32>,
    pub(super) settings: RunSettings,
}

/// The options that each run may set.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RunSettings {
    /// The number of a rerun. It makes the request repeatable.
    pub run: Option<u32>,
    parallel: Option<u32>,
    retries: Option<u32>,
    max_failures: Option<u32>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct CreateBody {
    action: String,
    inputs: Option<Vec<RawJson>>,
    parameters: Option<RawJson>,
    parallel: Option<u32>,
    retries: Option<u32>,
    max_failures: Option<u32>,
    batch: Option<u32>,
    then: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UploadBody {
    from: u32,
    inputs: Vec<RawJson>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StartBody {
    total: u32,
}

impl MapRequest {
    /// Names are relative to `namespace`.
    pub fn parse(text: &str, namespace: &EntityName) -> Result<Self, EntityError> {
        let CreateBody { action, inputs, parameters, parallel, retries, max_failures, batch, then } = parse(text)?;
        let name = |member: &str, text: &str| {
            action_name(text, namespace)
                .ok_or_else(|| malformed(format!("'{member}' must be [/NAMESPACE/][PACKAGE/]ACTION")))
        };
        check_range("batch", batch, 1..=MAX_BATCH)?;
        Ok(Self {
            action: name("action", &action)?,
            then: then.map(|then| name("then", &then)).transpose()?,
            inputs: inputs.map(|inputs| as_objects(0, &inputs)).transpose()?,
            parameters: parameters.map_or(Ok(None), |parameters| shared_parameters(&parameters))?,
            batch,
            settings: RunSettings { run: None, parallel, retries, max_failures }.checked()?,
        })
    }
}

impl RunSettings {
    pub fn parse(text: &str) -> Result<Self, EntityError> {
        if text.is_empty() { Ok(Self::default()) } else { parse::<Self>(text)?.checked() }
    }

    fn checked(self) -> Result<Self, EntityError> {
        check_range("parallel", self.parallel, 1..=MAX_PARALLEL)?;
        check_range("retries", self.retries, 0..=RetryPolicy::MAX_RETRIES)?;
        Ok(self)
    }

    pub(super) fn over(self, defaults: MapOptions) -> MapOptions {
        MapOptions {
            parallel: self.parallel.unwrap_or(defaults.parallel),
            retry: RetryPolicy { max: self.retries.unwrap_or(defaults.retry.max), ..defaults.retry },
            max_failures: self.max_failures.or(defaults.max_failures),
            ..defaults
        }
    }
}

pub fn upload(text: &str) -> Result<MapChange, EntityError> {
    let UploadBody { from, inputs } = parse(text)?;
    Ok(MapChange::Append { from, inputs: as_objects(from, &inputs)? })
}

pub fn start(text: &str) -> Result<MapChange, EntityError> {
    parse(text).map(|StartBody { total }| MapChange::Start { total })
}

fn parse<T: DeserializeOwned>(text: &str) -> Result<T, EntityError> {
    // serde would take an array for the fields in their order.
    if !text.trim_start().starts_with('{') {
        return Err(malformed("expected a JSON object"));
    }
    serde_json::from_str(text).map_err(malformed)
}

/// `inputs`, whose first has the index `from`, as compact objects.
fn as_objects(from: u32, inputs: &[RawJson]) -> Result<Vec<RawJson>, EntityError> {
    if inputs.len() > MAX_REQUEST_INPUTS {
        let text = format!("A request can have at most {MAX_REQUEST_INPUTS} inputs. Upload them in parts.");
        return Err(EntityError::refused(ErrorCode::TooLarge, text));
    }
    let mut objects = Vec::with_capacity(inputs.len());
    for (index, input) in (u64::from(from)..).zip(inputs) {
        let input = RawJson::checked(&compact(input.as_str()));
        let object = if input.as_str().starts_with('{') { input } else { RawJson::object([("value", &input)]) };
        Members::parse(object.as_str()).map_err(|error| malformed(format!("input {index}: {error}")))?;
        objects.push(object);
    }
    Ok(objects)
}

/// `None` if there are none.
fn shared_parameters(parameters: &RawJson) -> Result<Option<RawJson>, EntityError> {
    let members = Members::parse(parameters.as_str()).map_err(|error| malformed(format!("'parameters': {error}")))?;
    Ok((!members.is_empty()).then(|| RawJson::checked(&compact(parameters.as_str()))))
}

fn check_range(member: &str, value: Option<u32>, allowed: RangeInclusive<u32>) -> Result<(), EntityError> {
    if value.is_none_or(|value| allowed.contains(&value)) {
        return Ok(());
    }
    Err(malformed(format!("'{member}' must be from {} to {}", allowed.start(), allowed.end())))
}

fn malformed(reason: impl std::fmt::Display) -> EntityError {
    EntityError::bad_request(messages::malformed_content(reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(members: &str) -> Result<MapRequest, EntityError> {
        MapRequest::parse(&format!(r#"{{"action": "p/a", {members}}}"#), &EntityName::new("ns").unwrap())
    }

    #[test]
    fn inputs_become_compact_objects_and_keep_their_numbers() {
        let request = request(r#""inputs": [{"a": 1.10}, null, [1, 2], "{"]"#).unwrap();
        let inputs: Vec<&str> = request.inputs.iter().flatten().map(RawJson::as_str).collect();
        assert_eq!(inputs, [r#"{"a":1.10}"#, r#"{"value":null}"#, r#"{"value":[1,2]}"#, r#"{"value":"{"}"#]);
        assert_eq!(request.action.to_string(), "ns/p/a");
    }

    #[test]
    fn a_refusal_names_its_member() {
        let wrong = [
            ("parallel", "0"),
            ("batch", "1001"),
            ("retries", "101"),
            ("parameters", "[]"),
            ("then", r#""a//b""#),
            ("paralel", "1"),
        ];
        for (member, value) in wrong {
            let error = request(&format!(r#""{member}": {value}"#)).unwrap_err();
            assert!(error.text().contains(member), "{error}");
        }
    }
}
