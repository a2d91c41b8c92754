//! What an operator should know after changing the limits of a namespace.

use std::ops::ControlFlow;

use protocol::{
    EntityName, FullyQualifiedName,
    command::MetaKey,
    entity::{Collection, Entity, Exec},
    identity::NamespaceLimits,
    limits::{EffectiveLimits, SystemLimits},
};
use raft_store::MetaReader;

use super::{
    UserError,
    users::{Users, namespace_name, read},
};
use crate::check_action_limits;

const MAX_NAMED_ACTIONS: usize = 10;

/// The change is already stored, so a failed review is a warning too.
pub struct LimitReview<'a> {
    pub users: &'a Users,
    pub namespace: &'a str,
}

impl LimitReview<'_> {
    /// A warning if nobody can use the namespace, whose name may then be misspelled.
    pub async fn missing_user(&self) -> Option<String> {
        match self.users.list(self.namespace, Some(1)).await {
            Ok(_) => None,
            Err(UserError::NoIdentities(name)) => {
                Some(format!("the namespace \"{name}\" has no active user; this applies once it has one"))
            }
            Err(error) => Some(format!("the change is stored, but the namespace's users could not be read: {error}")),
        }
    }

    /// Warnings for the stored actions that the namespace's limits keep from running.
    pub async fn excluded_actions(&self, system: SystemLimits) -> Vec<String> {
        let namespace = self.namespace.to_owned();
        let review = move |reader: MetaReader| excluded_actions(&reader, &namespace_name(&namespace)?, &system);
        self.users.blocking(review).await.unwrap_or_else(|error| {
            vec![format!("the change is stored, but the namespace's actions could not be read: {error}")]
        })
    }
}

fn excluded_actions(
    reader: &MetaReader,
    namespace: &EntityName,
    system: &SystemLimits,
) -> Result<Vec<String>, UserError> {
    let stored = reader.get(&MetaKey::Limits(namespace.clone()))?;
    let own = stored.map(|stored| read::<NamespaceLimits>("limits", &stored.value)).transpose()?;
    let limits = EffectiveLimits::of(system, own.as_ref());
    let mut names = Vec::new();
    reader.visit_names(namespace, Collection::Actions, None, &mut |name| {
        names.push(name);
        ControlFlow::Continue(())
    })?;

    let mut warnings = Vec::new();
    for name in names {
        if let Some(cause) = exclusion(reader, &name, &limits)? {
            warnings.push(format!("/{name} cannot run with its own limits: {cause}"));
        }
    }
    let unnamed = warnings.len().saturating_sub(MAX_NAMED_ACTIONS);
    if unnamed > 0 {
        warnings.truncate(MAX_NAMED_ACTIONS);
        warnings.push(format!("the limits also exclude {unnamed} more of the namespace's actions"));
    }
    Ok(warnings)
}

fn exclusion(
    reader: &MetaReader,
    name: &FullyQualifiedName,
    limits: &EffectiveLimits,
) -> Result<Option<String>, UserError> {
    let Some(stored) = reader.get(&MetaKey::Entity(name.clone()))? else { return Ok(None) };
    let Entity::Action(action) = read("action", &stored.value)? else { return Ok(None) };
    let is_limited = !matches!(action.exec, Exec::Sequence { .. });
    Ok(check_action_limits(&action, limits).err().filter(|_| is_limited))
}
