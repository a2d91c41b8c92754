//! Keeps a web request or a webhook's event from overriding final parameters inside a flow.
//!
//! The names that the sender used follow the input through nested sequences and through conductors that pass them on,
//! until the first component has run. Later steps trust their predecessor, as in OpenWhisk.

use std::collections::{BTreeSet, HashMap};

use protocol::{RawJson, flow::Flow, json::Members};
use serde_json::json;
use whisp_entities::resolved::ResolvedAction;

use crate::{job::HEADERS, web::CONTEXT_ARGUMENTS};

/// Holds the number of a step and its names in the innermost frame while that step is current. The number is needed
/// because a node of release 0.4.0 passes the annotation on to later steps.
pub(super) const ANNOTATION: &str = "outsideNames";

/// The members of a step's input that came from outside. Empty for a caller with a key.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct OutsideNames(BTreeSet<String>);

impl OutsideNames {
    /// The names of a web request's query and body.
    pub fn of_request(input: &str) -> Self {
        let members = Members::parse(input);
        Self::without_context(members.iter().flat_map(Members::iter).map(|(name, _)| name))
    }

    /// The names in the `input` of a rule that do not have the value of the trigger's `parameters`.
    pub fn of_fire(input: &str, parameters: &RawJson) -> Self {
        let Some(members) = Members::parse(input).ok().filter(is_from_outside) else { return Self::default() };
        let parameters = Members::parse(parameters.as_str());
        let stored: HashMap<&str, &str> =
            parameters.iter().flat_map(Members::iter).map(|(name, value)| (name, value.get())).collect();
        let sent = members.iter().filter(|(name, value)| stored.get(name) != Some(&value.get()));
        Self::without_context(sent.map(|(name, _)| name))
    }

    /// The names of the current step of `flow`.
    pub fn of_step(flow: &Flow) -> Self {
        let saved = flow.top.record.annotations.get(ANNOTATION);
        match saved.and_then(|saved| saved.read::<(u32, BTreeSet<String>)>().ok()) {
            Some((step, names)) if step == flow.steps => Self(names),
            _ => Self::default(),
        }
    }

    /// Like [`Self::of_step`], for a step that is no longer current afterwards.
    pub(super) fn take(flow: &mut Flow) -> Self {
        let names = Self::of_step(flow);
        flow.top.record.annotations.remove(ANNOTATION);
        names
    }

    /// Stores the names with the current step of `flow`.
    pub(super) fn save(&self, flow: &mut Flow) {
        if !self.0.is_empty() {
            flow.top.record.annotations.set(ANNOTATION, json!([flow.steps, self.0]));
        }
    }

    /// Forgets the names that a conductor has not passed on in `input`.
    pub(super) fn retain_members_of(&mut self, input: &RawJson) {
        if self.0.is_empty() {
            return;
        }
        let members = Members::parse(input.as_str());
        let passed = members.iter().flat_map(Members::iter).filter_map(|(name, _)| self.0.take(name)).collect();
        self.0 = passed;
    }

    pub fn override_final(&self, action: &ResolvedAction) -> bool {
        self.0.iter().any(|name| action.is_final_parameter(name))
    }

    fn without_context<'a>(names: impl Iterator<Item = &'a str>) -> Self {
        Self(names.filter(|name| !CONTEXT_ARGUMENTS.contains(name)).map(str::to_owned).collect())
    }
}

/// Whether a fire came over HTTP and passes on no key. A webhook never passes on `authorization`, and its event has
/// members only if it has a `content-type`. Other feeds have no headers, and their senders choose no names.
fn is_from_outside(input: &Members<'_>) -> bool {
    let headers = input.get(HEADERS).and_then(|headers| Members::parse(headers.get()).ok());
    headers.is_some_and(|headers| !headers.is_empty() && headers.get("authorization").is_none())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        flow::frame,
        job::fixtures::{sequence, work},
    };

    fn listed(names: OutsideNames) -> String {
        Vec::from_iter(names.0).join(" ")
    }

    #[test]
    fn only_what_a_keyless_sender_chose_in_a_fire_is_from_outside() {
        let parameters = RawJson::checked(r#"{"kept":1,"replaced":1}"#);
        for (headers, expected) in [
            (r#"{"content-type":"application/json"}"#, "new replaced"),
            (r#"{"content-type":"application/json","authorization":"Basic a"}"#, ""),
            ("{}", ""),
        ] {
            let input = format!(r#"{{"kept":1,"replaced":1,"replaced":2,"n\u0065w":3,"__ow_headers":{headers}}}"#);
            assert_eq!(listed(OutsideNames::of_fire(&input, &parameters)), expected, "{headers}");
        }
    }

    #[test]
    fn saved_names_belong_to_one_step() {
        let mut flow = Flow { top: frame::open(&work(), &sequence()), outer: Vec::new(), steps: 1, blocking: false };
        OutsideNames::of_request(r#"{"a":1,"__ow_method":"get"}"#).save(&mut flow);
        assert_eq!(listed(OutsideNames::of_step(&flow)), "a");
        flow.steps += 1;
        assert_eq!(OutsideNames::of_step(&flow), OutsideNames::default());
    }
}
