//! What keys with a low role do not see: values of parameters and the keys that callers have passed below
//! deployer, and results below invoker.
//! Towards another namespace's annotations, every key is a viewer.
//! No key sees an encrypted value, but a deployer can compare it by its digest.

use std::borrow::Cow;

use protocol::{
    Activation, EntityName, RawJson,
    annotations::REQUIRE_WHISK_AUTH,
    entity::{Entity, Parameters},
};
use serde_json::Value;
use sha2::{Digest, Sha256};
use whisp_entities::{
    auth::{Role, passed_keys},
    encryption::Keyring,
};

/// It is no valid token, so that a copy of a web action does not get one that everybody knows.
pub(crate) const HIDDEN: &str = "(hidden)";
/// The annotation of `whisp deploy`.
const PROJECT: &str = protocol::deployment::ANNOTATION;

/// What a key with `role` in the namespace `caller` may see of the annotations of `owner`.
pub(crate) fn role_towards(role: Role, caller: &EntityName, owner: &EntityName) -> Role {
    if caller == owner { role } else { Role::Viewer }
}

pub(crate) fn hide_values(role: Role, parameters: &mut Parameters) {
    if role < Role::Deployer {
        for parameter in &mut parameters.0 {
            (parameter.value, parameter.encryption) = (RawJson::string(HIDDEN), None);
        }
    }
}

/// Replaces each ciphertext by the SHA-256 of its value's JSON text, or by null if it cannot be decrypted. A deployer
/// learns nothing that an action could not tell it; for other roles, [`hide_values`] must follow.
pub(crate) fn digest_encrypted(keyring: &Keyring, parameters: &mut Parameters) {
    for parameter in parameters.0.iter_mut().filter(|parameter| parameter.encryption.is_some()) {
        parameter.value = match keyring.unlock(parameter) {
            Ok(value) => RawJson::string(&hex::encode(Sha256::digest(value.as_str()))),
            Err(_) => RawJson::null(),
        };
        parameter.encryption = Some("sha256".to_owned());
    }
}

/// Hides the secret of a web action, and a project's digests of inputs, with which a password could be guessed.
pub(crate) fn hide_annotations(role: Role, annotations: &mut Parameters) {
    if role >= Role::Deployer {
        return;
    }
    for annotation in &mut annotations.0 {
        if annotation.key == REQUIRE_WHISK_AUTH && !matches!(annotation.value.as_str(), "true" | "false") {
            annotation.value = RawJson::string(HIDDEN);
        } else if annotation.key == PROJECT
            && let Ok(mut marker) = annotation.value.read::<Value>()
        {
            marker.get_mut("digest").into_iter().for_each(|digest| *digest = HIDDEN.into());
            let fingerprints = marker.get_mut("written").and_then(Value::as_object_mut);
            fingerprints.into_iter().flat_map(|all| all.values_mut()).for_each(|it| *it = HIDDEN.into());
            annotation.value = marker.into();
        }
    }
}

/// `entity` for a list, which shows annotations but no parameters.
pub(crate) fn listed<'a>(role: Role, caller: &EntityName, entity: &'a Entity) -> Cow<'a, Entity> {
    let role = match entity {
        Entity::Action(action) => role_towards(role, caller, &action.path.namespace),
        Entity::Package(package) => role_towards(role, caller, &package.namespace),
        Entity::Trigger(_) | Entity::Rule(_) => role,
    };
    if role >= Role::Deployer {
        return Cow::Borrowed(entity);
    }
    let mut entity = entity.clone();
    match &mut entity {
        Entity::Action(action) => hide_annotations(role, &mut action.annotations),
        Entity::Package(package) => hide_annotations(role, &mut package.annotations),
        Entity::Trigger(trigger) => hide_annotations(role, &mut trigger.annotations),
        Entity::Rule(_) => {}
    }
    Cow::Owned(entity)
}

/// A stored input or result without the keys in it, if it has any that `role` may not see. Another caller has passed
/// them, so they can be a deployer's.
pub(crate) fn without_keys(role: Role, json: &RawJson) -> Option<RawJson> {
    if role >= Role::Deployer {
        return None;
    }
    let (text, mut shown, mut position) = (json.as_str(), String::new(), 0);
    for key in passed_keys(text) {
        shown.extend([&text[position..key.start], HIDDEN]);
        position = key.end;
    }
    (position > 0).then(|| RawJson::checked(&(shown + &text[position..])))
}

/// Results repeat parameters: that of a trigger is its payload, and that of a feed action has a webhook's URL.
pub(crate) fn record(role: Role, record: &Activation) -> Cow<'_, Activation> {
    let replacement = match role {
        Role::Viewer => Some(RawJson::object([("hidden", &RawJson::string("Results need the role 'invoker'."))])),
        _ => record.response.result.as_ref().and_then(|result| without_keys(role, result)),
    };
    let Some(result) = replacement else { return Cow::Borrowed(record) };
    let mut record = record.clone();
    record.response.result = Some(result);
    Cow::Owned(record)
}
