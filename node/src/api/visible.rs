//! What keys with a low role do not see: values of parameters below deployer, and results below invoker.

use std::borrow::Cow;

use protocol::{
    Activation, RawJson,
    annotations::REQUIRE_WHISK_AUTH,
    entity::{Entity, Parameters},
};
use whisp_entities::auth::Role;

const HIDDEN: &str = "(hidden)";

pub(super) fn hide_values(role: Role, parameters: &mut Parameters) {
    if role < Role::Deployer {
        for parameter in &mut parameters.0 {
            (parameter.value, parameter.encryption) = (RawJson::string(HIDDEN), None);
        }
    }
}

/// Hides the secret of a web action.
pub(super) fn hide_annotations(role: Role, annotations: &mut Parameters) {
    if role < Role::Deployer {
        for annotation in annotations.0.iter_mut().filter(|annotation| annotation.key == REQUIRE_WHISK_AUTH) {
            if !matches!(annotation.value.as_str(), "true" | "false") {
                annotation.value = RawJson::string(HIDDEN);
            }
        }
    }
}

/// `entity` for a list, which shows annotations but no parameters.
pub(super) fn listed(role: Role, entity: &Entity) -> Cow<'_, Entity> {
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

/// Results repeat parameters: that of a trigger is its payload, and that of a feed action has a webhook's URL.
pub(super) fn record(role: Role, record: &Activation) -> Cow<'_, Activation> {
    if role >= Role::Invoker {
        return Cow::Borrowed(record);
    }
    let mut record = record.clone();
    record.response.result = Some(RawJson::object([("hidden", &RawJson::string("Results need the role 'invoker'."))]));
    Cow::Owned(record)
}
