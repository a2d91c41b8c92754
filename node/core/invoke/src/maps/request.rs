//! Reads and validates the bodies of requests about maps.

use std::ops::{Range, RangeInclusive};

use protocol::{
    ByteSize, EntityName, ErrorCode, FullyQualifiedName, RawJson,
    json::{Members, compact, non_finite_number},
    map::MapOptions,
    messages,
    retry::RetryPolicy,
};
use serde::de::DeserializeOwned;
use whisp_entities::{EntityError, auth::Authenticator};
use whisp_public_api::bodies::maps::{MapRerun, MapStart, MapUpload, NewMap};

use crate::flow::action_name;

/// The inputs of one request fit into a log entry, even if each is wrapped in an object.
pub const MAX_REQUEST: ByteSize = ByteSize(3 << 19);
pub(super) const MAX_REQUEST_INPUTS: usize = 10_000;
pub(super) const MAX_BATCH: u32 = 1000;
pub(super) const MAX_PARALLEL: u32 = 10_000;
/// So many fit into the request line that proxies allow.
pub(super) const MAX_RANGES: usize = 200;

/// A request for a new map.
#[derive(Debug)]
pub struct MapRequest {
    pub action: FullyQualifiedName,
    pub then: Option<FullyQualifiedName>,
    /// `None` if they will be uploaded.
    pub(super) inputs: Option<SentInputs>,
    pub(super) parameters: Option<RawJson>,
    pub(super) settings: RunSettings,
}

/// A part of a map's inputs, whose first has the index `from`.
#[derive(Debug)]
pub struct Upload {
    pub(super) from: u32,
    pub(super) inputs: SentInputs,
}

/// Inputs as a client has sent them. Only their admission gives them out.
#[derive(Debug)]
pub(super) struct SentInputs(Vec<RawJson>);

impl SentInputs {
    pub fn admit(self, keys: &Authenticator) -> Vec<RawJson> {
        self.0.into_iter().map(|input| keys.admit_json(input).into_inner()).collect()
    }
}

/// A request for a further run. What it does not set stays as it was.
#[derive(Debug)]
pub struct RerunRequest {
    /// The number of the run. It makes the request repeatable.
    pub(super) run: Option<u32>,
    pub then: Option<FullyQualifiedName>,
    /// They replace the parameters of the same names.
    pub(super) parameters: Option<RawJson>,
    pub(super) settings: RunSettings,
}

/// The numbers that each run may set.
#[derive(Debug, Clone, Copy)]
pub(super) struct RunSettings {
    parallel: Option<u32>,
    retries: Option<u32>,
    max_failures: Option<u32>,
    batch: Option<u32>,
}

impl MapRequest {
    /// Names are relative to `namespace`.
    pub fn parse(text: &str, namespace: &EntityName) -> Result<Self, EntityError> {
        let NewMap { action, inputs, parameters, parallel, retries, max_failures, batch, then } = parse(text)?;
        Ok(Self {
            action: parse_name("action", &action, namespace)?,
            then: then.map(|then| parse_name("then", &then, namespace)).transpose()?,
            inputs: inputs.map(|inputs| as_objects(0, &inputs)).transpose()?,
            parameters: parameters.map_or(Ok(None), |parameters| shared_parameters(&parameters))?,
            settings: RunSettings { parallel, retries, max_failures, batch }.checked()?,
        })
    }
}

impl RerunRequest {
    /// A name is relative to `namespace`.
    pub fn parse(text: &str, namespace: &EntityName) -> Result<Self, EntityError> {
        let body = if text.is_empty() { MapRerun::default() } else { parse(text)? };
        let MapRerun { run, parameters, parallel, retries, max_failures, batch, then } = body;
        Ok(Self {
            run,
            then: then.map(|then| parse_name("then", &then, namespace)).transpose()?,
            parameters: parameters.map_or(Ok(None), |parameters| shared_parameters(&parameters))?,
            settings: RunSettings { parallel, retries, max_failures, batch }.checked()?,
        })
    }
}

impl RunSettings {
    fn checked(self) -> Result<Self, EntityError> {
        check_range("batch", self.batch, 1..=MAX_BATCH)?;
        check_range("parallel", self.parallel, 1..=MAX_PARALLEL)?;
        check_range("retries", self.retries, 0..=RetryPolicy::MAX_RETRIES)?;
        Ok(self)
    }

    pub(super) fn over(self, defaults: MapOptions) -> MapOptions {
        MapOptions {
            parallel: self.parallel.unwrap_or(defaults.parallel),
            retry: RetryPolicy { max: self.retries.unwrap_or(defaults.retry.max), ..defaults.retry },
            max_failures: self.max_failures.or(defaults.max_failures),
            batch: self.batch.or(defaults.batch),
            then: defaults.then,
        }
    }
}

pub fn upload(text: &str) -> Result<Upload, EntityError> {
    let MapUpload::<Vec<RawJson>> { from, inputs } = parse(text)?;
    Ok(Upload { from, inputs: as_objects(from, &inputs)? })
}

/// Returns the total of the inputs.
pub fn start(text: &str) -> Result<u32, EntityError> {
    parse(text).map(|MapStart { total }| total)
}

/// Reads ranges of indexes, such as `3,10-19,50-`. `Err` says what is expected.
pub fn ranges(text: &str) -> Result<Vec<Range<u32>>, String> {
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let end = if last.is_empty() { u32::MAX } else { last.parse::<u32>().ok()?.saturating_add(1) };
        Some(first.parse().ok()?..end).filter(|range| !range.is_empty())
    };
    let ranges: Option<Vec<Range<u32>>> = text.split(',').map(range).collect();
    let is_valid =
        |ranges: &Vec<Range<u32>>| ranges.len() <= MAX_RANGES && ranges.is_sorted_by(|a, b| a.end <= b.start);
    ranges
        .filter(is_valid)
        .ok_or_else(|| format!("it must be up to {MAX_RANGES} ascending ranges, such as 3,10-19,50-"))
}

fn parse_name(member: &str, text: &str, namespace: &EntityName) -> Result<FullyQualifiedName, EntityError> {
    action_name(text, namespace).ok_or_else(|| malformed(format!("'{member}' must be [/NAMESPACE/][PACKAGE/]ACTION")))
}

fn parse<T: DeserializeOwned>(text: &str) -> Result<T, EntityError> {
    // serde would take an array for the fields in their order.
    if !text.trim_start().starts_with('{') {
        return Err(malformed("expected a JSON object"));
    }
    serde_json::from_str(text).map_err(|error| match non_finite_number(text, &error) {
        Some(problem) => malformed(format!("{problem} at line {} column {}", error.line(), error.column())),
        None => malformed(error),
    })
}

/// `inputs`, whose first has the index `from`, as compact objects.
fn as_objects(from: u32, inputs: &[RawJson]) -> Result<SentInputs, EntityError> {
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
    Ok(SentInputs(objects))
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
        let inputs: Vec<&str> = request.inputs.iter().flat_map(|inputs| &inputs.0).map(RawJson::as_str).collect();
        assert_eq!(inputs, [r#"{"a":1.10}"#, r#"{"value":null}"#, r#"{"value":[1,2]}"#, r#"{"value":"{"}"#]);
        assert_eq!(request.action.to_string(), "ns/p/a");
    }

    #[test]
    fn ranges_must_ascend() {
        assert_eq!(ranges("3,4-19,50-"), Ok(vec![3..4, 4..20, 50..u32::MAX]));
        for wrong in ["", "-3", "4-3", "1,1", "5-,9", "a", "1-2-3", "1,"] {
            assert!(ranges(wrong).is_err(), "{wrong}");
        }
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
