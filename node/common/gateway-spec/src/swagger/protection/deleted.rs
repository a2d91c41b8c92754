//! Keeps the own policies of deleted operations, because deleting an operation and creating it again is a usual way to
//! change its action.

use serde_json::{Map, Value};

use super::{
    dropped::{implies, inherited},
    list, members, operation_name, operations, requires_credentials,
};
use crate::{
    policy::LIMIT_FIELDS,
    router::Segment,
    swagger::{ANY, OWN_URL, OwnUrl, PROTECT_PARAMETERS, edit::Endpoint, paths},
};

/// A member of a document: the policies by names such as `GET /books`. It counts towards the document's size.
pub(super) const DELETED: &str = "x-whisp-deleted-operations";

/// Keeps in `after` the own policies of the operations that only `before` has. Returns the notice for the caller.
pub fn keep_deleted(before: &Value, after: &mut Value) -> Option<String> {
    let (mut entries, mut names) = (take_entries(after), Vec::new());
    let remaining = operations(after);
    for (name, operation) in operations(before).into_iter().filter(|(name, _)| !remaining.contains_key(name)) {
        let route = Route::of(&name);
        entries.retain(|other, _| Route::of(other) != route);
        let policies = own_policies(after, operation);
        if !policies.is_empty() {
            entries.insert(name.clone(), policies.into());
            names.push(name);
        }
    }
    put_entries(after, entries);
    Some(format!(
        "The own policies of {} apply again if you create the same operation. To end them, remove '{DELETED}' from the \
         API's document.",
        list(&names)?
    ))
}

/// The policies that `endpoint` had when it was deleted. Those of the same method leave `swagger`. `ANY` stands for
/// every method, so it shares the policies of the others.
///
/// # Errors
/// If `endpoint` replaces several operations with different policies.
pub(super) fn take_policies(swagger: &mut Value, endpoint: &Endpoint) -> Result<Map<String, Value>, String> {
    let name = operation_name(&endpoint.path, endpoint.method);
    let Some(route) = Route::of(&name) else { return Ok(Map::new()) };
    let mut entries = take_entries(swagger);
    let same = entries.keys().find(|other| Route::of(other).as_ref() == Some(&route)).cloned();
    let same = same.and_then(|name| entries.remove(&name));
    let exists = operations(swagger).keys().any(|other| Route::of(other).as_ref() == Some(&route));
    let overlapping = entries.iter().filter(|(other, _)| Route::of(other).is_some_and(|other| other.overlaps(&route)));
    let earlier: Vec<&Value> = match &same {
        _ if exists => Vec::new(),
        Some(policies) => vec![policies],
        None => overlapping.map(|(_, policies)| policies).collect(),
    };
    if earlier.windows(2).any(|pair| pair[0] != pair[1]) {
        return Err(format!(
            "{name} would replace deleted operations that had different policies. Create each method on its own, or \
             remove '{DELETED}' from the API's document."
        ));
    }
    let policies = earlier.first().map(|policies| own_policies(swagger, policies)).unwrap_or_default();
    put_entries(swagger, entries);
    Ok(policies)
}

/// The members of `operation` that protect it more than the document `swagger` would.
fn own_policies(swagger: &Value, operation: &Value) -> Map<String, Value> {
    let protects = |name: &str, value: &Value| match name {
        "security" => {
            requires_credentials(value) && value.as_array().is_some_and(|own| !implies(&inherited(swagger), own))
        }
        OWN_URL => *value == OwnUrl::Closed.as_str() && swagger[name] == OwnUrl::Open.as_str(),
        PROTECT_PARAMETERS => *value == true && swagger[name] == false,
        _ => LIMIT_FIELDS.contains(&name) && value.as_array().is_some_and(|limits| !limits.is_empty()),
    };
    let own = members(operation).filter(|(name, value)| protects(name, value));
    own.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn take_entries(swagger: &mut Value) -> Map<String, Value> {
    match swagger.as_object_mut().and_then(|members| members.remove(DELETED)) {
        Some(Value::Object(entries)) => entries,
        _ => Map::new(),
    }
}

fn put_entries(swagger: &mut Value, entries: Map<String, Value>) {
    if !entries.is_empty() {
        swagger[DELETED] = entries.into();
    }
}

/// The requests that an operation's name stands for.
#[derive(PartialEq)]
pub(super) struct Route<'a> {
    method: &'a str,
    /// `None` is a parameter of any name.
    segments: Vec<Option<String>>,
}

impl<'a> Route<'a> {
    pub fn of(name: &'a str) -> Option<Self> {
        let (method, path) = name.split_once(' ')?;
        let literal = |segment| if let Segment::Literal(text) = segment { Some(text) } else { None };
        Some(Self { method, segments: paths::template(path).ok()?.into_iter().map(literal).collect() })
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        self.segments == other.segments && [self.method, other.method].contains(&ANY)
    }
}
