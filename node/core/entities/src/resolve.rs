//! From the name in a request to the action that runs: binding, package, action.

pub mod purged;
pub mod reference;
pub(crate) mod sharing;

use std::sync::Arc;

use bytes::Bytes;
use protocol::{
    EntityName, EntityPath, ErrorCode, FullyQualifiedName, Revision,
    entity::{Action, Entity, Parameters, RuleLink},
    messages,
};

use self::sharing::Sharing;
use super::{
    Entities, EntityError, Source,
    cache::ReadCache,
    credentials::CredentialGuard,
    reach::reach,
    resolved::ResolvedAction,
    versions::{Role, Selector, read_live},
};

/// Bytes of resolved actions that are kept in memory.
const KEPT: usize = 48 << 20;

/// Resolved actions by the name they were asked for, made of the action, its package and the binding.
#[derive(Debug)]
pub(super) struct ActionCache(pub ReadCache<FullyQualifiedName, Resolved>);

impl Default for ActionCache {
    fn default() -> Self {
        Self(ReadCache::new(KEPT))
    }
}

/// A resolved name. Other namespaces may use it only if it is shared.
#[derive(Debug, Clone)]
pub(super) struct Resolved {
    action: Arc<ResolvedAction>,
    is_shared: bool,
}

impl Entities {
    /// Resolves `name` for `caller` to the current version. Uses the blocking pool only on a cache miss. An invocation
    /// then calls `routed`, which applies a canary.
    ///
    /// # Errors
    /// Not there (404), not the caller's to read (403), something else by that name (409).
    pub async fn resolve(
        &self,
        caller: &EntityName,
        name: &FullyQualifiedName,
    ) -> Result<Arc<ResolvedAction>, EntityError> {
        let own = name.path.namespace == *caller;
        if !own && name.path.package.is_none() {
            // Actions outside packages are never shared; do not reveal whether they exist.
            return Err(EntityError::forbidden(name));
        }
        if let Some(resolved) = self.0.caches.actions.0.get(name)
            && (own || resolved.is_shared)
        {
            return Ok(resolved.action);
        }
        let (caller, name) = (caller.clone(), name.clone());
        self.reading(move |entities| {
            let cache = &entities.0.caches.actions.0;
            let ticket = cache.begin();
            let (mut resolved, mut made_of) = read(&entities.0.meta, &caller, &name)?;
            let action = Arc::make_mut(&mut resolved.action);
            entities.bind_secrets(action, &mut made_of)?;
            CredentialGuard::install(action, entities.keyring());
            let weight = resolved.action.weight();
            cache.insert(ticket, name, resolved.clone(), made_of, weight);
            Ok(resolved.action)
        })
        .await
    }

    /// [`Self::resolve`] for the action of a rule of `caller`.
    ///
    /// # Errors
    /// Also 403 if the action's namespace was purged after the rule was written.
    pub async fn resolve_link(&self, caller: &EntityName, link: &RuleLink) -> Result<Arc<ResolvedAction>, EntityError> {
        let action = self.resolve(caller, &link.action).await?;
        if action.sharing.purged_at.is_some() && link.action.path.namespace != *caller {
            let link = link.clone();
            self.reading(move |entities| reference::check_rule(&entities.0.meta, &link)).await?;
        }
        Ok(action)
    }

    /// Whether `name` is an action that [`Self::resolve`] finds without reading the store.
    pub fn is_cached(&self, name: &FullyQualifiedName) -> bool {
        self.0.caches.actions.0.get(name).is_some()
    }

    /// Checks that `caller` may read `package`, for handlers that report this before other errors.
    ///
    /// # Errors
    /// Not there (404), not the caller's to read (403), no package (409), bound to itself (422).
    pub async fn check_reach(&self, caller: &EntityName, package: FullyQualifiedName) -> Result<(), EntityError> {
        let caller = caller.clone();
        self.reading(move |entities| {
            reach(&entities.0.meta, &caller, &package).map(drop).map_err(|error| error.for_action(&package))
        })
        .await
    }

    /// The current revision of an accepted activation's action, with the parameters of its `binding`. `None` if the
    /// action was deleted, or if the binding no longer leads to it.
    ///
    /// # Errors
    /// Something else has its name by now (409), or the store cannot be read.
    pub async fn action(
        &self,
        provider: &FullyQualifiedName,
        binding: Option<&FullyQualifiedName>,
    ) -> Result<Option<Arc<ResolvedAction>>, EntityError> {
        self.action_at(&binding.unwrap_or(provider).path.namespace, provider, binding, None).await
    }

    /// [`Self::action`], or the version `pin` of it, if `caller` may still invoke it.
    ///
    /// Parameters are read when work starts, so this must never resolve with the provider's rights: the caller would
    /// get values that its binding overrode, or that were set after its access ended.
    pub(super) async fn action_at(
        &self,
        caller: &EntityName,
        provider: &FullyQualifiedName,
        binding: Option<&FullyQualifiedName>,
        pin: Option<Selector>,
    ) -> Result<Option<Arc<ResolvedAction>>, EntityError> {
        match self.resolve_version(caller, &invoked_name(provider, binding), pin).await {
            Ok(action) => Ok((action.action.fqn() == *provider).then_some(action)),
            Err(EntityError::Refused(ErrorCode::NotFound | ErrorCode::Forbidden, _)) => Ok(None),
            Err(EntityError::Refused(..)) if binding.is_some() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The code of `action`, of this very revision; `None` for an image that brings its own.
    ///
    /// # Errors
    /// If no node has an intact copy.
    pub async fn code(&self, action: &ResolvedAction) -> Result<Option<Bytes>, EntityError> {
        match (action.action.exec.code(), &action.inline_code) {
            (None, _) => Ok(None),
            (Some(_), Some(inline)) => Ok(Some(inline.clone())),
            (Some(code), None) => Ok(Some(self.0.blobs.read(code).await?)),
        }
    }
}

/// The name that resolves to the action `provider` with the parameters of `binding`, if there is one.
pub fn invoked_name(provider: &FullyQualifiedName, binding: Option<&FullyQualifiedName>) -> FullyQualifiedName {
    let Some(binding) = binding else { return provider.clone() };
    let package = EntityPath::package(binding.path.namespace.clone(), binding.name.clone());
    FullyQualifiedName::new(package, provider.name.clone())
}

/// Resolves `name` from the store. Also returns the documents that the result depends on.
fn read(
    source: &impl Source,
    caller: &EntityName,
    name: &FullyQualifiedName,
) -> Result<(Resolved, Vec<FullyQualifiedName>), EntityError> {
    let location = locate(source, caller, name)?;
    let action = Arc::new(read_live(source, &location)?);
    Ok((Resolved { action, is_shared: location.is_shared }, location.made_of))
}

/// Where an action is stored, and what it inherits from the package or binding in its name.
pub(super) struct Location {
    pub home: FullyQualifiedName,
    /// The entities that the resolution depends on.
    pub made_of: Vec<FullyQualifiedName>,
    inherited: Option<Parameters>,
    sharing: Sharing,
    binding: Option<FullyQualifiedName>,
    binding_provides_state: Option<bool>,
    is_shared: bool,
}

impl Location {
    pub fn resolved(&self, action: Action, revision: Revision, code: Option<Bytes>, role: Role) -> ResolvedAction {
        let sharing = self.sharing.for_action(&action);
        let mut resolved = ResolvedAction::new(action, revision, code, self.inherited.as_ref(), self.binding.clone());
        resolved.bind_state(self.binding_provides_state);
        ResolvedAction { role, sharing, ..resolved }
    }
}

pub(super) fn locate(
    source: &impl Source,
    caller: &EntityName,
    name: &FullyQualifiedName,
) -> Result<Location, EntityError> {
    let mut made_of = vec![name.clone()];
    let reached = match name.package() {
        None => None,
        Some(package) => {
            made_of.push(package.clone());
            let reached = reach(source, caller, &package).map_err(|error| error.for_action(&package))?;
            made_of.extend(reached.provider.as_ref().map(|provider| provider.fqn()));
            Some(reached)
        }
    };
    let home = match &reached {
        None => name.clone(),
        Some(reached) => FullyQualifiedName::new(reached.home().path(), name.name.clone()),
    };
    made_of.push(home.clone());
    let inherited = reached.as_ref().map(|reached| reached.parameters());
    let binding = reached.as_ref().and_then(|reached| reached.binding());
    let binding_provides_state = reached.as_ref().and_then(|reached| reached.binding_provides_state());
    let is_shared = reached.as_ref().is_some_and(|reached| reached.is_shared());
    // A purge deletes the package before it writes its marker, so the result need not depend on the marker.
    let purged_at = if is_shared { reference::purged_at(source, &name.path.namespace)? } else { None };
    let sharing = reached.map(|reached| Sharing::of(&reached, purged_at)).unwrap_or_default();
    Ok(Location { home, made_of, inherited, sharing, binding, binding_provides_state, is_shared })
}

/// The current version of the action stored as `name`, with its inline code.
pub(super) fn stored_action(
    source: &impl Source,
    name: &FullyQualifiedName,
) -> Result<(Revision, Action, Option<Bytes>), EntityError> {
    match entity_with_code(source, name)? {
        Some((revision, Entity::Action(action), code)) => Ok((revision, action, code)),
        Some(_) => Err(EntityError::conflict(messages::WRONG_COLLECTION)),
        None => Err(EntityError::missing()),
    }
}

/// Maximum attempts to read an entity and its code without an update in between. Only deliberate writes should exhaust
/// them.
pub(super) const READ_ATTEMPTS: usize = 100;

/// Reads an entity and the inline code, if any, of the same revision.
pub(super) fn entity_with_code(
    source: &impl Source,
    name: &FullyQualifiedName,
) -> Result<Option<(Revision, Entity, Option<Bytes>)>, EntityError> {
    let mut before = None;
    for _ in 0..READ_ATTEMPTS {
        let Some((revision, entity)) = source.entity(name)? else { return Ok(None) };
        let sha256 = match &entity {
            Entity::Action(action) => action.exec.code().filter(|code| code.inline).map(|code| code.sha256),
            Entity::Package(_) | Entity::Trigger(_) | Entity::Rule(_) => None,
        };
        let Some(sha256) = sha256 else { return Ok(Some((revision, entity, None))) };
        let code = source.inline_code(name)?.unwrap_or_default();
        if whisp_cluster::blobs::files::sha256(&code) == sha256 {
            return Ok(Some((revision, entity, Some(code.into()))));
        }
        // An update may fall between the two reads. A second mismatch at the same revision means corruption.
        if before.replace(revision) == Some(revision) {
            return Err(EntityError::Corrupted(format!("code of {name}: checksum mismatch")));
        }
    }
    Err(EntityError::Unavailable(format!("{name} changes faster than it can be read")))
}

#[cfg(test)]
mod tests;
