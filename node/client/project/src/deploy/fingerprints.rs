//! Short digests of the parts of an entity, by which a deployment recognizes what the previous one has written.
//!
//! A part has the name that a change's details give it, such as `code` or `input KEY`.

use std::collections::BTreeMap;

use protocol::annotations::SECRETS;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use whisp_client::{Name, build::PLAN_ANNOTATION, scalars};

use super::{compare, plan::Planner};
use crate::{
    host::{self, Parameter, Stored},
    project::{Action, Entity, Inputs, LIMITS, Spec, secrets_in},
};

pub(super) const INPUT: &str = "input ";
pub(super) const ANNOTATION: &str = "annotation ";
/// Only an app's secrets are parts of their own, because it keeps those that the manifest lacks.
pub(super) const SECRET: &str = "secret ";
/// Whether a rule is active.
pub(super) const STATUS: &str = "status";
/// The fingerprint of an input, annotation or secret that the entity lacks.
const ABSENT: &str = "";
const HEX_DIGITS: usize = 12;

pub(super) type Fingerprints = BTreeMap<String, String>;

/// Of the parts that the manifest gives `entity`.
pub(super) fn of_declared(planner: &Planner<'_>, entity: &Entity) -> Fingerprints {
    let mut parts = of_inputs(&entity.parameters);
    let is_app = entity.app().is_some();
    let mut annotations = entity.annotations.clone();
    annotations.remove(protocol::large_file::ANNOTATION);
    if is_app {
        annotations.remove(SECRETS);
        // `entity` may have the kept secrets too.
        let declared = planner.declared.get(&entity.id()).into_iter().flat_map(|app| secrets_in(&app.annotations));
        parts.extend(declared.map(|name| (format!("{SECRET}{name}"), of(&json!(true)))));
    }
    let mut add = |part: &str, value: Value| _ = parts.insert(part.to_owned(), of(&value));
    let resolved = |reference| planner.resolve(reference).to_string();
    match &entity.spec {
        Spec::Package { public } => add("public", json!(public)),
        Spec::Binding(provider) => add("location", json!(resolved(provider))),
        Spec::Sequence(components) => add("actions", components.iter().map(resolved).collect()),
        Spec::Rule { trigger, action, active } => {
            add("trigger", json!(resolved(trigger)));
            add("action", json!(resolved(action)));
            add(STATUS, json!(active.unwrap_or(true)));
        }
        Spec::Action(Action { kind, code, image, main, limits, app, .. }) => {
            limits.iter().for_each(|limit| add(limit.kind.key, json!(limit.value)));
            // If the host cannot build it, the client stores another executable than this one.
            if app.as_ref().and_then(|app| app.bundle.as_ref()).is_some_and(|bundle| bundle.can_compile_here()) {
                annotations.remove(PLAN_ANNOTATION);
            } else {
                add("runtime", json!(planner.runtimes.resolve(kind)));
                add("image", json!(image));
                add("main", json!(main));
                parts.insert("code".to_owned(), of_code(code.as_deref().unwrap_or_default()));
            }
        }
        Spec::Trigger(_) | Spec::Route(_) | Spec::Api(_) => {}
    }
    parts.extend(annotations.iter().map(|(key, value)| (format!("{ANNOTATION}{key}"), of(value))));
    parts
}

pub(super) fn of_inputs(inputs: &Inputs) -> Fingerprints {
    inputs.iter().map(|(key, input)| (format!("{INPUT}{key}"), of(&input.value))).collect()
}

/// `None` if the host does not show `part` as it was written.
pub(super) fn of_stored(stored: &Stored, part: &str) -> Option<String> {
    let among = |all: &[Parameter], key: &str| {
        all.iter().find(|it| it.key == key).map_or_else(|| Some(ABSENT.to_owned()), of_parameter)
    };
    if let Some(key) = part.strip_prefix(INPUT) {
        return among(&stored.parameters, key);
    }
    if let Some(key) = part.strip_prefix(ANNOTATION) {
        return among(&stored.annotations, key);
    }
    if let Some(name) = part.strip_prefix(SECRET) {
        let has_it = secrets_in(&stored.annotation_map()).any(|secret| secret == name);
        return Some(if has_it { of(&json!(true)) } else { ABSENT.to_owned() });
    }
    let qualified = |name: Option<Name>| json!(name.map(|name| name.to_string()));
    let value = match part {
        "public" => json!(stored.publish),
        "location" => qualified(stored.provider()),
        "actions" => stored.exec["components"].clone(),
        "trigger" => qualified(host::rule_target(&stored.trigger)),
        "action" => qualified(host::rule_target(&stored.action)),
        STATUS => json!(stored.status == "active"),
        "runtime" if stored.has_chosen_toolchain() => return None,
        "runtime" => stored.exec["kind"].clone(),
        "image" | "main" => stored.exec[part].clone(),
        // Code that the host has lost is absent.
        "code" => return stored.exec["code"].as_str().map(of_code),
        _ => json!(stored.limits[LIMITS.iter().find(|limit| limit.key == part)?.member].as_u64().unwrap_or(0)),
    };
    Some(of(&value))
}

fn of_parameter(parameter: &Parameter) -> Option<String> {
    match parameter.encryption.as_deref() {
        None => Some(of(&parameter.json())),
        Some(compare::DIGEST) => Some(parameter.json().as_str()?.get(..HEX_DIGITS)?.to_owned()),
        Some(_) => None,
    }
}

/// The beginning of the digest that a host gives for an encrypted value.
fn of(value: &Value) -> String {
    of_text(&scalars::to_string(value))
}

/// Hosts drop the whitespace in base64.
fn of_code(code: &str) -> String {
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || byte.is_ascii_whitespace() || b"+/=".contains(&byte);
    if code.bytes().all(is_base64) {
        of_text(&code.split_ascii_whitespace().collect::<String>())
    } else {
        of_text(code)
    }
}

fn of_text(text: &str) -> String {
    format!("{:x}", Sha256::digest(text))[..HEX_DIGITS].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Markers store them.
    #[test]
    fn fingerprints_are_frozen_and_equal_for_an_encrypted_value() {
        let digest = "ac8d8342bbb2362d13f0a559a3621bb407011368895164b628a54f7fc33fc43c";
        let parameters = json!([{ "key": "a", "value": "a" }, { "key": "b", "value": digest, "encryption": "sha256" }]);
        let stored: Stored = serde_json::from_str(&json!({ "parameters": parameters }).to_string()).unwrap();
        let found = ["input a", "input b", "input c"].map(|part| of_stored(&stored, part).unwrap());
        assert_eq!(found, ["ac8d8342bbb2", "ac8d8342bbb2", ABSENT]);
        assert_eq!(of_stored(&stored, "code"), None);
    }

    #[test]
    fn whitespace_counts_in_source_code_but_not_in_base64() {
        assert_eq!(of_code("UEsD\nBAoA\n"), of_code("UEsDBAoA"));
        assert_ne!(of_code("if a:\n  b()\nc()"), of_code("if a:\n  b()\n  c()"));
    }
}
