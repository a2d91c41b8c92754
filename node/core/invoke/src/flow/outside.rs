//! Keeps a web request or an event from setting what the owner has set.
//!
//! Its names may never be those of variables, nor those of the final parameters of an action that gets it unchanged. With
//! `protect-parameters`, they may not be those of any parameter of any step.
//!
//! The [known steps](super::known_steps) are checked before the input is acknowledged. A conductor chooses its components
//! later, and any action may change while work waits, so the names also travel with the flow. Without
//! `protect-parameters` they do so only as far as conductors pass them on, and until the first component has run.
//!
//! A conductor begins only with its [inputs](ConductorInputs). That holds for all names that an earlier step gives it,
//! because the step can take them from any part of its own input.

use std::collections::{BTreeSet, HashMap};

use protocol::{
    RawJson,
    call::{ActionCall, Sender},
    flow::Flow,
    json::Members,
    messages,
};
use serde_json::json;
use whisp_entities::resolved::{ActionType, ResolvedAction};
use whisp_public_api::settings::conductor::ConductorInputs;

use super::KnownStep;
use whisp_records::web::CONTEXT_ARGUMENTS;

/// Holds the number of a step and its names in the innermost frame while that step is current. The number is needed
/// because a node of release 0.4.0 passes the annotation on to later steps.
pub(super) const ANNOTATION: &str = "outsideNames";
/// Holds the names that a trigger has given to the first step, while that step is current.
const TRIGGER_ANNOTATION: &str = "triggerNames";

/// The names that a sender without a key has chosen. Empty for a caller with a key.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct OutsideNames {
    names: BTreeSet<String>,
    protects_parameters: bool,
    /// The names that no sender has chosen, because they have the value of the trigger's parameter.
    of_trigger: BTreeSet<String>,
}

impl OutsideNames {
    /// The names of a web request's query and body, or of an event.
    pub fn of_input(input: &str, sender: Sender) -> Self {
        Self::of_fire(input, &RawJson::empty_object(), sender)
    }

    /// The names in the `input` of a rule that do not have the value of the trigger's `parameters`.
    pub fn of_fire(input: &str, parameters: &RawJson, sender: Sender) -> Self {
        if sender == Sender::Member {
            return Self::default();
        }
        let (members, parameters) = (Members::parse(input), Members::parse(parameters.as_str()));
        let stored: HashMap<&str, &str> =
            parameters.iter().flat_map(Members::iter).map(|(name, value)| (name, value.get())).collect();
        let sent =
            members.iter().flat_map(Members::iter).filter(|(name, value)| stored.get(name) != Some(&value.get()));
        let names = sent.map(|(name, _)| name).filter(|name| !CONTEXT_ARGUMENTS.contains(name));
        let protects_parameters = sender == Sender::Restricted;
        Self { names: names.map(str::to_owned).collect(), protects_parameters, ..Self::default() }
    }

    /// Like [`Self::of_fire`], for a rule that begins a flow, whose steps do not have the trigger's `parameters`.
    pub fn of_fired_flow(input: &str, parameters: &RawJson, sender: Sender) -> Self {
        let sent = Self::of_fire(input, parameters, Sender::Outsider).names;
        let members = Members::parse(parameters.as_str());
        let kept = members.iter().flat_map(Members::iter).map(|(name, _)| name).filter(|name| !sent.contains(*name));
        Self { of_trigger: kept.map(str::to_owned).collect(), ..Self::of_fire(input, parameters, sender) }
    }

    /// The names of `work`, the current step of `flow`.
    pub fn of_step(work: &ActionCall, flow: &Flow) -> Self {
        let saved = flow.top.record.annotations.get(ANNOTATION);
        let of_trigger = flow.top.record.annotations.get(TRIGGER_ANNOTATION).filter(|_| flow.steps == 1);
        let of_trigger = of_trigger.and_then(|saved| saved.read().ok()).unwrap_or_default();
        match saved.and_then(|saved| saved.read::<(u32, BTreeSet<String>)>().ok()) {
            Some((step, names)) if step == flow.steps => {
                Self { names, protects_parameters: work.sender() == Sender::Restricted, of_trigger }
            }
            _ => Self { of_trigger, ..Self::default() },
        }
    }

    /// Like [`Self::of_step`], for a step that is no longer current afterwards.
    pub(super) fn take(work: &ActionCall, flow: &mut Flow) -> Self {
        let names = Self::of_step(work, flow);
        flow.top.record.annotations.remove(ANNOTATION);
        flow.top.record.annotations.remove(TRIGGER_ANNOTATION);
        names
    }

    /// Stores the names with the current step of `flow`.
    pub(super) fn save(&self, flow: &mut Flow) {
        if !self.is_empty() {
            flow.top.record.annotations.set(ANNOTATION, json!([flow.steps, self.names]));
        }
        if flow.steps == 1 && !self.of_trigger.is_empty() {
            flow.top.record.annotations.set(TRIGGER_ANNOTATION, json!(self.of_trigger));
        }
    }

    /// Whether the value of `name` is the trigger's.
    pub fn is_of_trigger(&self, name: &str) -> bool {
        self.of_trigger.contains(name)
    }

    /// The names that still count once a component has run.
    pub(super) fn after_component(self) -> Self {
        if self.protects_parameters { self } else { Self::default() }
    }

    /// Forgets the names that no longer count because a conductor has not passed them on in `input`.
    pub(super) fn pass_on(&mut self, input: &RawJson) {
        if self.is_empty() || self.protects_parameters {
            return;
        }
        let members = Members::parse(input.as_str());
        let passed = members.iter().flat_map(Members::iter).filter_map(|(name, _)| self.names.take(name)).collect();
        self.names = passed;
    }

    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Whether a component may have run before the next step of `flow`, while the names still count.
    pub(super) fn may_follow_component(&self, flow: &Flow) -> bool {
        self.protects_parameters && flow.steps > 1
    }

    /// Whether `action` must not run with these names.
    pub fn override_action(&self, action: &ResolvedAction) -> bool {
        self.override_with(action, action.is_final)
    }

    /// Why one of `steps` must not run with these names.
    pub fn refusal_by(&self, steps: &[KnownStep]) -> Option<&'static str> {
        if steps.iter().any(|step| self.override_with(&step.action, step.is_first && step.action.is_final)) {
            return Some(messages::FINAL_PARAMETERS);
        }
        let names = || self.names.iter().map(String::as_str);
        let mut first_steps = steps.iter().filter(|step| step.is_first);
        first_steps.find_map(|step| refusal_by_conductor(&step.action, names(), self.protects_parameters))
    }

    /// Why the nested flow `action` must not begin with `input`, as the next step of `flow`.
    pub(super) fn refusal_by_nested(
        &self,
        action: &ResolvedAction,
        input: &RawJson,
        flow: &Flow,
        sender: Sender,
    ) -> Option<&'static str> {
        if sender == Sender::Member || action.action_type != ActionType::Conductor {
            return None;
        }
        let members = Members::parse(input.as_str()).ok()?;
        let is_sent = |name: &&str| !(CONTEXT_ARGUMENTS.contains(name) || flow.steps == 0 && self.is_of_trigger(name));
        refusal_by_conductor(action, members.iter().map(|(name, _)| name).filter(is_sent), sender == Sender::Restricted)
    }

    /// Whether the names include a protected one among the `parameters` of a trigger.
    pub fn override_trigger(&self, parameters: &RawJson) -> bool {
        let is_named = |members: Members<'_>| {
            members.iter().any(|(name, value)| value.get() != "null" && self.names.contains(name))
        };
        self.protects_parameters && Members::parse(parameters.as_str()).is_ok_and(is_named)
    }

    fn override_with(&self, action: &ResolvedAction, is_final: bool) -> bool {
        self.names.iter().any(|name| action.reserves(name, is_final || self.protects_parameters))
    }
}

/// Why `action` must not begin with `names`, if it is a conductor.
fn refusal_by_conductor<'a>(
    action: &ResolvedAction,
    mut names: impl Iterator<Item = &'a str>,
    protects_parameters: bool,
) -> Option<&'static str> {
    if action.action_type != ActionType::Conductor {
        return None;
    }
    let inputs = ConductorInputs::of(&action.action.annotations, protects_parameters);
    names.find_map(|name| inputs.refusal(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        flow::frame,
        job::fixtures::{action, sequence, work},
    };

    fn listed(outside: OutsideNames) -> String {
        Vec::from_iter(outside.names).join(" ")
    }

    #[test]
    fn only_what_a_keyless_sender_chose_in_a_fire_is_from_outside() {
        let parameters = RawJson::checked(r#"{"kept":1,"replaced":1}"#);
        let input = r#"{"kept":1,"replaced":1,"replaced":2,"n\u0065w":3,"__ow_headers":{}}"#;
        for (sender, expected) in [(Sender::Outsider, "new replaced"), (Sender::Member, "")] {
            assert_eq!(listed(OutsideNames::of_fire(input, &parameters, sender)), expected);
        }
    }

    #[test]
    fn variables_are_always_reserved_and_parameters_on_request() {
        let action = action(r#"[{"key":"V","value":null,"init":true},{"key":"p","value":1},{"key":"n","value":null}]"#);
        let refused = |sender| {
            let is_refused =
                |name: &&str| OutsideNames::of_input(&json!({ *name: 2 }).to_string(), sender).override_action(&action);
            Vec::from_iter(["V", "p", "n", "other"].into_iter().filter(is_refused)).join(" ")
        };
        assert_eq!([Sender::Member, Sender::Outsider, Sender::Restricted].map(refused), ["", "V", "V p"]);
    }

    #[test]
    fn saved_names_belong_to_one_step() {
        let mut flow = Flow { top: frame::open(&work(), &sequence()), outer: Vec::new(), steps: 1, blocking: false };
        OutsideNames::of_input(r#"{"a":1,"__ow_method":"get"}"#, Sender::Outsider).save(&mut flow);
        assert_eq!(listed(OutsideNames::of_step(&work(), &flow)), "a");
        flow.steps += 1;
        assert_eq!(OutsideNames::of_step(&work(), &flow), OutsideNames::default());
    }
}
