//! Whether an earlier version may return to service: it must still be runnable, and must not silently change who can
//! call the action.

use protocol::{
    RawJson,
    annotations::{self, FINAL, PROVIDE_API_KEY, REQUIRE_WHISK_AUTH, WEB_CUSTOM_OPTIONS, WEB_EXPORT},
    app,
    entity::{Action, Exec},
    messages,
};
use whisp_containers::kinds::BUILTIN;
use whisp_public_api::settings::PROTECT_PARAMETERS;

use crate::{Entities, EntityError, actions::check_kind_allowed, check_action_limits, sequences::Missing};

impl Entities {
    /// Repeats the checks of an update, because limits, kinds, keys and components may have changed since `action`
    /// was current. Blocks on the store.
    pub(crate) fn check_servable(&self, action: &Action) -> Result<(), EntityError> {
        check_kind_allowed(action.exec.kind(), &self.limits_in_effect(&action.path.namespace), &self.0.limits)?;
        self.check_runnable(action, Missing::Refuse)
    }

    /// Refuses a version whose every invocation would fail. Blocks on the store.
    pub(super) fn check_runnable(&self, action: &Action, missing: Missing) -> Result<(), EntityError> {
        let refuse = |cause: &str| EntityError::bad_request(format!("Version {} cannot run: {cause}", action.version));
        let (kind, limits) = (action.exec.kind(), self.limits_in_effect(&action.path.namespace));
        match &action.exec {
            Exec::Sequence { components } => self.check_components(&action.fqn(), components, missing)?,
            _ if self.kinds().is_deprecated(kind) => return Err(refuse(&messages::runtime_deprecated(kind))),
            Exec::Managed { .. } if kind != BUILTIN && !self.has_node_for(action) => {
                return Err(refuse(&format!("no node has the kind {kind}.")));
            }
            Exec::Managed { .. } | Exec::Blackbox { .. } => {}
        }
        check_action_limits(action, &limits).map_err(|cause| refuse(&cause))?;
        for parameter in &action.parameters.0 {
            self.0.keyring.unlock(parameter).map_err(|error| refuse(&error.to_string()))?;
        }
        self.check_named_secrets(action).map_err(|error| match error {
            EntityError::Refused(_, cause) => refuse(&cause),
            other => other,
        })
    }
}

/// The annotations that decide what callers and code may do, as the web routes and the invoker interpret them.
pub(super) struct Access<'a> {
    is_app: bool,
    is_exported: bool,
    required_auth: Option<&'a str>,
    has_custom_options: bool,
    is_final: bool,
    protects_parameters: bool,
    /// Whether an annotation that is `false` turns off a route's protection of parameters.
    declines_protection: bool,
    provides_api_key: bool,
}

impl<'a> Access<'a> {
    pub fn of(action: &'a Action) -> Self {
        let given = &action.annotations;
        Self {
            is_app: given.get(app::ANNOTATION).is_some(),
            is_exported: annotations::is_web_exported(given),
            required_auth: annotations::required_web_auth(given).map(RawJson::as_str),
            has_custom_options: annotations::has_web_custom_options(given),
            is_final: annotations::is_final(given),
            protects_parameters: PROTECT_PARAMETERS.is_on(given),
            declines_protection: !PROTECT_PARAMETERS.is_on(given)
                && !annotations::is_final(given)
                && [PROTECT_PARAMETERS.name, FINAL].into_iter().any(|name| given.get(name).is_some()),
            provides_api_key: annotations::provides_api_key(given),
        }
    }

    /// The annotations by which `self` allows something that `current` does not.
    pub fn wider_than(&self, current: &Self) -> Vec<&'static str> {
        let changes_auth = current.required_auth.is_some() && self.required_auth != current.required_auth;
        let drops_protection = current.protects_parameters && !self.protects_parameters
            || self.declines_protection && !current.declines_protection && !current.is_final;
        // Exporting an action makes it final, so undoing the export undoes that too.
        let ends_export = current.is_exported && !self.is_exported;
        names([
            (app::ANNOTATION, self.is_app && !current.is_app),
            (WEB_EXPORT, self.is_exported && !current.is_exported),
            (REQUIRE_WHISK_AUTH, self.is_exported && changes_auth),
            (WEB_CUSTOM_OPTIONS, self.is_exported && current.has_custom_options && !self.has_custom_options),
            (FINAL, current.is_final && !self.is_final && !ends_export),
            (PROTECT_PARAMETERS.name, self.is_exported && drops_protection),
            (PROVIDE_API_KEY, self.provides_api_key && !current.provides_api_key),
        ])
    }

    /// The annotations by which callers would be treated differently. A caller can repeat a request until it reaches
    /// the more permissive version of a canary, so both must agree on these.
    pub fn differences_for_callers(&self, other: &Self) -> Vec<&'static str> {
        let differs_in_protection = self.protects_parameters != other.protects_parameters
            || self.declines_protection != other.declines_protection && self.is_final == other.is_final;
        names([
            (app::ANNOTATION, self.is_app != other.is_app),
            (WEB_EXPORT, self.is_exported != other.is_exported),
            (REQUIRE_WHISK_AUTH, self.required_auth != other.required_auth),
            (WEB_CUSTOM_OPTIONS, self.has_custom_options != other.has_custom_options),
            (FINAL, self.is_final != other.is_final),
            (PROTECT_PARAMETERS.name, differs_in_protection),
        ])
    }
}

fn names(annotations: impl IntoIterator<Item = (&'static str, bool)>) -> Vec<&'static str> {
    annotations.into_iter().filter_map(|(name, applies)| applies.then_some(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRIVATE: Access<'static> = Access {
        is_app: false,
        is_exported: false,
        required_auth: None,
        has_custom_options: false,
        is_final: false,
        protects_parameters: false,
        declines_protection: false,
        provides_api_key: false,
    };
    const PUBLIC: Access<'static> = Access { is_exported: true, ..PRIVATE };
    const SECURED: Access<'static> = Access { required_auth: Some("1"), ..PUBLIC };

    #[test]
    fn only_a_change_that_allows_more_is_wider() {
        for (restored, current, expected) in [
            (PUBLIC, PRIVATE, vec![WEB_EXPORT]),
            (PUBLIC, SECURED, vec![REQUIRE_WHISK_AUTH]),
            (Access { required_auth: Some("2"), ..PUBLIC }, SECURED, vec![REQUIRE_WHISK_AUTH]),
            (PUBLIC, Access { has_custom_options: true, ..PUBLIC }, vec![WEB_CUSTOM_OPTIONS]),
            (PRIVATE, Access { is_final: true, ..PRIVATE }, vec![FINAL]),
            (PUBLIC, Access { protects_parameters: true, ..PUBLIC }, vec![PROTECT_PARAMETERS.name]),
            (Access { provides_api_key: true, ..PRIVATE }, PRIVATE, vec![PROVIDE_API_KEY]),
            (Access { is_app: true, ..PRIVATE }, PRIVATE, vec![app::ANNOTATION]),
            (Access { declines_protection: true, ..PUBLIC }, PUBLIC, vec![PROTECT_PARAMETERS.name]),
            (PUBLIC, Access { is_final: true, ..PUBLIC }, vec![FINAL]),
            (PRIVATE, Access { is_final: true, ..PUBLIC }, vec![]),
            (PRIVATE, SECURED, vec![]),
            (SECURED, PUBLIC, vec![]),
            (SECURED, SECURED, vec![]),
        ] {
            assert_eq!(restored.wider_than(&current), expected);
        }
    }

    #[test]
    fn the_api_key_may_differ_within_a_canary() {
        assert!(Access { provides_api_key: true, ..SECURED }.differences_for_callers(&SECURED).is_empty());
        assert_eq!(PRIVATE.differences_for_callers(&SECURED), [WEB_EXPORT, REQUIRE_WHISK_AUTH]);
    }
}
