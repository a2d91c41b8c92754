//! Finds the action behind a web URL and interprets its annotations.

use std::{borrow::Cow, sync::Arc};

use protocol::{
    EntityPath, ErrorCode, FullyQualifiedName, RawJson, annotations,
    command::MetaKey,
    entity::{Binding, Entity},
    identity::Identity,
};
use subtle::ConstantTimeEq;
use whisp_cluster::{blobs::files::sha256, entities::decode};
use whisp_entities::{
    EntityError,
    resolved::{ActionType, ResolvedAction},
};
use whisp_public_api::settings::PROTECT_PARAMETERS;
use whisp_records::web::Rules;

use crate::api::{
    ApiState,
    request::{body::blocking, error::ApiError, visible},
};

pub const SECRET_HEADER: &str = "x-require-whisk-auth";

/// An exported action. Annotations come from the action alone, never from its package or binding.
pub struct Target {
    /// The identity of the URL's namespace. The action runs as it, and is charged to it.
    pub owner: Arc<Identity>,
    pub action: Arc<ResolvedAction>,
    /// `raw-http`: the query and the body are passed unparsed.
    pub is_raw: bool,
    /// `web-custom-options`: the action handles OPTIONS and CORS.
    pub has_custom_options: bool,
    pub rules: Rules,
    /// Whether the request may name no parameter of any step.
    pub protects_parameters: bool,
}

impl Target {
    /// # Errors
    /// 404, the same for everything that is missing or not exported; 403 for an exported action behind a binding to
    /// another namespace's private package.
    pub async fn find(state: &ApiState, name: &FullyQualifiedName) -> Result<Self, ApiError> {
        let owner = state.keys.owner(&name.path.namespace)?.ok_or_else(ApiError::missing)?;
        match state.entities.resolve(&owner.namespace, name).await.map(ResolvedAction::routed) {
            Ok(action) if is_exported(&action) => Ok(Self {
                owner,
                is_raw: annotations::is_raw_http(&action.action.annotations),
                has_custom_options: annotations::has_web_custom_options(&action.action.annotations),
                rules: Rules::of(&action.action),
                protects_parameters: action.protects_parameters,
                action,
            }),
            Err(EntityError::Refused(ErrorCode::Forbidden, _)) => {
                // Boxed to keep this rare path out of every request's future.
                let exported = Box::pin(exported_by_provider(state, name)).await?;
                Err(exported.map_or_else(ApiError::missing, ApiError::forbidden))
            }
            Ok(_) | Err(EntityError::Refused(..)) => Err(ApiError::missing()),
            Err(error) => Err(error.into()),
        }
    }

    /// Protects the parameters for a route, unless the action's annotations decide. `final` decides only for a function,
    /// because it does not cover the steps of a sequence or composition.
    pub fn protect_unless_decided(&mut self) {
        let has = |name: &str| self.action.action.annotations.get(name).is_some();
        let is_function = self.action.action_type == ActionType::Primitive;
        let is_decided = has(PROTECT_PARAMETERS.name) || is_function && has(annotations::FINAL);
        self.protects_parameters |= !is_decided;
    }

    /// Whether `require-whisk-auth` lets a request through. `given` is its [`SECRET_HEADER`], and `caller` the identity
    /// of its key, if that is valid.
    pub fn admits(&self, given: Option<&[u8]>, caller: Option<&Identity>) -> bool {
        let Some(required) = annotations::required_web_auth(&self.action.action.annotations) else { return true };
        match required.as_str() {
            "true" => caller.is_some(),
            _ => match (secret(required), given) {
                // Comparing digests takes the same time whatever the lengths and contents are.
                (Some(secret), Some(given)) => sha256(secret.as_bytes()).ct_eq(&sha256(given)).into(),
                _ => false,
            },
        }
    }
}

fn is_exported(action: &ResolvedAction) -> bool {
    annotations::is_web_exported(&action.action.annotations)
}

/// The header value that a string or a number requires. `None` for other values, which admit nobody.
fn secret(annotation: &RawJson) -> Option<Cow<'_, str>> {
    let json = annotation.as_str();
    match json.as_bytes().first()? {
        b'"' => annotation.read::<String>().ok().filter(|text| text != visible::HIDDEN).map(Cow::Owned),
        b'-' | b'0'..=b'9' if json.contains(['e', 'E']) => {
            let number = json.parse::<f64>().ok().filter(|number| number.is_finite())?;
            Some(number.to_string().into())
        }
        // The text, as a float would round long integers.
        b'-' | b'0'..=b'9' => Some(json.into()),
        _ => None,
    }
}

/// The provider's name for the action `name` in a binding, if the provider exports it. Such an action is public under
/// that name, so a 403 reveals nothing about private ones.
async fn exported_by_provider(
    state: &ApiState,
    name: &FullyQualifiedName,
) -> Result<Option<FullyQualifiedName>, ApiError> {
    let Some(provider) = provider(state, name).await? else { return Ok(None) };
    let provided = FullyQualifiedName::new(EntityPath::package(provider.namespace, provider.name), name.name.clone());
    match state.entities.resolve(&provided.path.namespace, &provided).await {
        Ok(action) => Ok((action.binding.is_none() && is_exported(&action)).then_some(provided)),
        Err(EntityError::Refused(..)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The package that the package of `action` is bound to, read without access checks.
async fn provider(state: &ApiState, action: &FullyQualifiedName) -> Result<Option<Binding>, ApiError> {
    let Some(package) = action.package() else { return Ok(None) };
    let meta = state.groups.store().meta();
    let read = move || -> Result<Option<Binding>, EntityError> {
        let Some(stored) = meta.get(&MetaKey::Entity(package.clone()))? else { return Ok(None) };
        let Entity::Package(package) = decode(&package, &stored.value)? else { return Ok(None) };
        Ok(package.binding)
    };
    Ok(blocking(read).await??)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_and_numbers_are_secrets() {
        for (json, expected) in [
            (r#""a\"b""#, Some("a\"b")),
            ("9007199254740993", Some("9007199254740993")),
            ("-1.50", Some("-1.50")),
            ("1.5e+3", Some("1500")),
            ("1e999", None),
            ("null", None),
            ("[1]", None),
            ("{}", None),
        ] {
            assert_eq!(secret(&RawJson::checked(json)).as_deref(), expected, "{json}");
        }
    }
}
