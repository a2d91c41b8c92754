//! What a change of an API closes and opens: the refusal of a policy that could not hold, and the owner's warnings.

use std::collections::BTreeSet;

use protocol::{
    EntityName, FullyQualifiedName,
    annotations::{is_web_exported, required_web_auth},
    app,
    entity::{Action, Entity},
};
use whisp_api_spec::swagger::OWN_URL;

use super::{LEVEL, read_entity};
use crate::{Definition, Gateway, GatewayError};

const SECRET_HEADER: &str = "x-require-whisk-auth";

/// A write of the API `base_path` that is planned and not yet applied.
pub(crate) struct Change<'a> {
    pub gateway: &'a Gateway,
    pub namespace: &'a EntityName,
    pub base_path: &'a str,
    /// `None` if the API is deleted.
    pub after: Option<&'a Definition>,
}

impl Change<'_> {
    /// Returns the warnings about host names that close, and about actions that become public. Blocks.
    ///
    /// # Errors
    /// Below [`LEVEL`], if the change protects an action that stays reachable in another way.
    pub fn check(&self) -> Result<Vec<String>, GatewayError> {
        let Self { gateway, namespace, base_path, .. } = *self;
        let apis = gateway.apis(namespace);
        let before: BTreeSet<_> = apis.iter().flat_map(|api| api.definition.closed_targets(namespace)).collect();
        let others = apis.iter().map(|api| &api.definition).filter(|api| &*api.base_path != base_path);
        let after: BTreeSet<_> = others.chain(self.after).flat_map(|api| api.closed_targets(namespace)).collect();
        if !gateway.0.groups.has_level(LEVEL) {
            return self.require_level(&before).map(|()| Vec::new());
        }
        let closing = after.difference(&before).flat_map(|app| self.host_names(app)).map(|host| {
            format!(
                "The policy of the API {base_path} closes the host name {host}. To keep it open, set {OWN_URL} to 'open'."
            )
        });
        let opening = before
            .difference(&after)
            .filter(|target| self.is_public(target))
            .map(|target| format!("No policy closes /{target} any more, so its own URL is open again."));
        Ok(closing.chain(opening).collect())
    }

    /// An action with a secret, and an app without a host name, are closed without the level.
    fn require_level(&self, closed_before: &BTreeSet<&FullyQualifiedName>) -> Result<(), GatewayError> {
        let operations = self.after.into_iter().flat_map(|api| &api.operations);
        for backend in operations.filter_map(|operation| operation.closed_backend(self.namespace)) {
            let target = &backend.action;
            let has_secret = backend.headers.iter().any(|(name, _)| &**name == SECRET_HEADER);
            let is_reachable = || match self.action(target) {
                Some(action) if is_app(&action) => !self.host_names(target).is_empty(),
                Some(action) if is_web_exported(&action.annotations) => !(has_secret && has_secret_url(&action)),
                _ => !has_secret,
            };
            if !closed_before.contains(target) && is_reachable() {
                let what_needs = format!("Closing the own URL of /{target}, as a key or token policy does, needs");
                self.gateway.0.groups.require_level(LEVEL, &what_needs).map_err(|error| {
                    format!("{error} Until then, give the action a --web-secure secret, or set {OWN_URL} to 'open'.")
                })?;
            }
        }
        Ok(())
    }

    /// Whether `name` can be called without an API. An app's own access rule is not considered.
    fn is_public(&self, name: &FullyQualifiedName) -> bool {
        self.action(name).is_some_and(|action| match is_app(&action) {
            true => !self.host_names(name).is_empty(),
            false => is_web_exported(&action.annotations) && required_web_auth(&action.annotations).is_none(),
        })
    }

    /// `None` also if it cannot be read. Nobody can call it then.
    fn action(&self, name: &FullyQualifiedName) -> Option<Action> {
        let (reader, closed) = (self.gateway.0.groups.store().meta(), &self.gateway.0.table.closed);
        let provider = name.package().and_then(|package| closed.provider(&package));
        let home = FullyQualifiedName::new(provider.unwrap_or_else(|| name.path.clone()), name.name.clone());
        match read_entity(&reader, &home) {
            Ok(Some(Entity::Action(action))) => Some(action),
            _ => None,
        }
    }

    fn host_names(&self, app: &FullyQualifiedName) -> Vec<String> {
        let bound = self.gateway.hosts(self.namespace).into_iter().filter(|(_, action)| **action == *app);
        bound.map(|(host, _)| self.gateway.host_names().full_name(&host)).collect()
    }
}

fn is_app(action: &Action) -> bool {
    action.annotations.get(app::ANNOTATION).is_some()
}

/// With `require-whisk-auth: true`, the key of any namespace passes.
fn has_secret_url(action: &Action) -> bool {
    required_web_auth(&action.annotations).is_some_and(|required| required.as_str() != "true")
}
