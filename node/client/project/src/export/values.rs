//! Writes inputs and annotations so that a manifest reads them back unchanged.

use protocol::annotations::{BINDING, EXEC, REQUIRE_WHISK_AUTH, SOURCE_FILE};
use serde_json::{Value, json};
use whisp_client::build::{self, BUILT_ANNOTATION, PLAN_ANNOTATION};

use super::{Exporter, Omission};
use crate::{
    host::{Parameter, Stored},
    manifest::{escape, is_ambiguous, is_secret},
    marker::{self, MARKER, WSKDEPLOY_MARKER},
    project::secrets_in,
    yaml::write::Mapping,
};

/// Allows for the levels of the manifest above a value.
const MAX_DEPTH: usize = 90;

impl Exporter<'_> {
    /// Adds the inputs and annotations of `stored`. `owner` names it in warnings, as in `action demo/hello`.
    pub(super) fn describe(&mut self, entity: &mut Mapping, owner: &str, stored: &Stored, inherited: &[Parameter]) {
        entity.section("inputs", self.inputs(owner, stored, inherited));
        entity.section("annotations", self.annotations(owner, stored));
    }

    /// Hosts merge the `inherited` parameters of a package into those of its actions and bindings.
    pub(super) fn inputs(&mut self, owner: &str, stored: &Stored, inherited: &[Parameter]) -> Mapping {
        let mut inputs = Mapping::default();
        for parameter in stored.parameters.iter().filter(|parameter| !inherited.contains(parameter)) {
            let value = match parameter.encryption {
                Some(_) => Some(self.encrypted(owner, &parameter.key)),
                None => self.value(owner, parameter),
            };
            if let Some(value) = value {
                set_input(&mut inputs, &parameter.key, value, parameter.init);
            }
        }
        inputs
    }

    pub(super) fn annotations(&mut self, owner: &str, stored: &Stored) -> Mapping {
        let is_automatic = |key: &str| match key {
            EXEC => !stored.exec.is_null(),
            BINDING => stored.provider().is_some(),
            _ => [
                protocol::large_file::ANNOTATION,
                whisp_client::image::CHOICE_ANNOTATION,
                crate::app::version_flags::ANNOTATION,
                MARKER,
                WSKDEPLOY_MARKER,
                BUILT_ANNOTATION,
                PLAN_ANNOTATION,
                SOURCE_FILE,
            ]
            .contains(&key),
        };
        self.note_names(stored);
        let mut annotations = Mapping::default();
        for annotation in stored.annotations.iter().filter(|annotation| !is_automatic(&annotation.key)) {
            // A manifest refuses such a secret, and leaving it out would open the action.
            if annotation.key == REQUIRE_WHISK_AUTH && !stored.exec.is_null() && !is_secret(&annotation.json()) {
                let (variable, text) =
                    self.new_variable(owner, "annotation", REQUIRE_WHISK_AUTH, "is empty or not a secret");
                self.warnings.push(text);
                annotations.set(REQUIRE_WHISK_AUTH, variable);
            } else if let Some(value) = self.value(owner, annotation) {
                annotations.set(&annotation.key, value);
            }
        }
        annotations
    }

    /// Records the project of an exported entity, and the secrets that it names.
    fn note_names(&mut self, stored: &Stored) {
        let annotations = stored.annotation_map();
        self.projects.extend(marker::owner(&annotations).map(str::to_owned));
        self.named.secrets.extend(secrets_in(&annotations).map(str::to_owned));
        self.named.secrets.extend(build::secrets_in(annotations.get(PLAN_ANNOTATION)).map(String::from));
        stored.parameters.iter().for_each(|parameter| self.note_secret(&parameter.json()));
    }

    /// A feed's credential may be `{"secret": NAME}`, also in a binding.
    pub(super) fn note_secret(&mut self, input: &Value) {
        self.named.secrets.extend(input["secret"].as_str().map(str::to_owned));
    }

    /// A variable in place of a feed's credential. Like a secret, it is named, and a deployment fails without it.
    pub(super) fn credential(&mut self, owner: &str, key: &str) -> Value {
        let (variable, text) = self.new_variable(owner, "input", key, "is not revealed by the feed");
        self.warnings.push(text);
        variable
    }

    /// A variable in place of an encrypted input. Hosts encrypt all inputs alike, so its user may not expect to lose it.
    pub(super) fn encrypted(&mut self, owner: &str, key: &str) -> Value {
        let (variable, text) = self.new_variable(owner, "input", key, "is encrypted");
        self.lose(Omission::Values, text);
        variable
    }

    /// A reference to a new variable, and the warning about it.
    fn new_variable(&mut self, owner: &str, noun: &str, key: &str, cause: &str) -> (Value, String) {
        let words = format!("{owner} {key}").to_ascii_uppercase();
        let mut name = words.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
        while !self.variables.insert(name.clone()) {
            name.push('_');
        }
        let text = format!("{owner}: the {noun} {key} {cause}; set the variable {name} before you deploy");
        (format!("${{{name}}}").into(), text)
    }

    fn value(&mut self, owner: &str, parameter: &Parameter) -> Option<Value> {
        let key = &parameter.key;
        let Some(value) =
            whisp_client::scalars::parse(parameter.value.as_str()).ok().filter(|value| depth(value) <= MAX_DEPTH)
        else {
            self.lose(
                Omission::Values,
                format!("{owner}: {key} was left out, because a manifest cannot hold its value"),
            );
            return None;
        };
        Some(escaped(value))
    }
}

pub(super) fn set_build_inputs(entity: &mut Mapping, stored: &Stored) {
    let names: Vec<Value> = build::secrets_in(stored.annotation_map().get(PLAN_ANNOTATION)).map(Value::from).collect();
    if !names.is_empty() {
        entity.set("build-secrets", names);
    }
    let programs = build::programs_in(stored.annotation_map().get(PLAN_ANNOTATION));
    if !programs.is_empty() {
        entity.set("programs", escaped(programs.into()));
    }
}

/// `value` must be [`escaped`].
pub(super) fn set_input(inputs: &mut Mapping, key: &str, value: Value, init: bool) {
    let mut long_form = match value {
        Value::Null => json!({ "type": "json", "value": "null" }),
        value if init || is_ambiguous(&value) => json!({ "value": value }),
        value => return inputs.set(key, value),
    };
    if init {
        long_form["init"] = true.into();
    }
    inputs.set(key, long_form);
}

/// `value` with nothing in it that a manifest takes for a variable.
pub(super) fn escaped(value: Value) -> Value {
    match value {
        Value::String(text) => escape(&text).into(),
        Value::Array(items) => items.into_iter().map(escaped).collect(),
        Value::Object(members) => members.into_iter().map(|(key, member)| (key, escaped(member))).collect(),
        other => other,
    }
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}
