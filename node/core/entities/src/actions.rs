//! Action operations: create, update, get, delete, list. `actions/put.rs` plans a `PUT`.
//!
//! Writes use optimistic concurrency: each is conditional on the revision it read, and the loser of a race plans
//! again.

mod apps;
mod blobs;
pub mod build;
pub mod candidate;
pub mod large_files;
mod published;
mod put;

use std::sync::Arc;

use bytes::Bytes;
use protocol::{
    EntityName, FullyQualifiedName,
    annotations::SECRETS,
    built::BuildRecord,
    command::{Condition, MetaKey, MetaOp, MetaTxn},
    entity::{Action, Collection, Entity, Exec, Parameters},
    level::FeatureLevel,
    limits::EffectiveLimits,
    messages,
};
use whisp_cluster::audit::current_actor;
use whisp_public_api::settings::key_rate;

pub(super) use self::apps::check_app;
pub use self::put::PutAction;
pub(super) use self::put::{ENTRY_FOR_DATA, PlannedCode, check_kind_allowed, plan_write};
use self::put::{Planned, PutWithOutput, Replaced};
use super::{
    CachedSource, DiskUse, Entities, EntityError, Source,
    lists::Page,
    precondition::{self, IfMatch},
    reach::{Reached, reach},
    resolve::{entity_with_code, reference::Reference, stored_action},
    rollouts::Delivery,
    transactions::{lost_race, retry_lost_races},
    uploads::versions::split_layer,
    versions::HistoryEdit,
};

/// The parameter in which a sequence shows its components.
pub(crate) const COMPONENTS_PARAMETER: &str = "_actions";

/// Maximum attempts for a write whose package, or the voter set that stored its code, changes before it is applied.
const TRIES: usize = 5;

/// An action with its code as stored, if it has any.
#[derive(Debug, Clone)]
pub struct ActionWithCode {
    pub action: Action,
    pub code: Option<Bytes>,
    /// Parameters including inherited ones; `None` shows only the action's own.
    pub merged: Option<Parameters>,
    pub binding: Option<FullyQualifiedName>,
}

/// What a build adds to a `PUT`.
#[derive(Default, Clone)]
struct BuildParts {
    /// Replaces the bytes of the request's code.
    code: Option<Bytes>,
    /// The dependency layer that the build record names, unless the cluster has it.
    layer: Option<Bytes>,
    /// Holds while the namespace belongs to those who started the build.
    same_owner: Option<Condition>,
}

impl Entities {
    /// Checks that `caller` may write to the namespace and package of `name`. Called before the body is read.
    ///
    /// # Errors
    /// Not the caller's (403); its package is missing (404), a binding (400), no package (409).
    pub async fn check_home(&self, caller: &EntityName, name: &FullyQualifiedName) -> Result<(), EntityError> {
        if name.path.namespace != *caller {
            return Err(EntityError::forbidden(name));
        }
        let Some(package) = name.package() else { return Ok(()) };
        self.reading_twice(move |entities| entities.home(package.clone())).await.map(drop)
    }

    /// Checks that `package` can hold actions and returns the condition that it is unchanged.
    fn home(&self, package: FullyQualifiedName) -> Result<Condition, EntityError> {
        match self.0.meta.entity(&package)? {
            Some((_, Entity::Package(package))) if package.binding.is_some() => {
                Err(EntityError::bad_request(messages::NOT_ON_BINDING))
            }
            Some((revision, Entity::Package(_))) => Ok(Condition::At(MetaKey::Entity(package), revision)),
            Some(_) => Err(EntityError::conflict(messages::WRONG_COLLECTION)),
            None => Err(EntityError::missing()),
        }
    }

    /// The size of the action's code blob in bytes. Inline code is small and counts as 0.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn code_size(&self, name: &FullyQualifiedName) -> Result<u64, EntityError> {
        let name = name.clone();
        self.reading(move |entities| match entities.0.meta.entity(&name)? {
            Some((_, Entity::Action(action))) => {
                Ok(action.exec.code().filter(|code| !code.inline).map_or(0, |code| code.size))
            }
            _ => Ok(0),
        })
        .await
    }

    /// Creates or updates `name`, whose home [`Entities::check_home`] has passed.
    ///
    /// # Errors
    /// What `PUT` refuses after its body was decoded.
    pub async fn put_action(&self, name: FullyQualifiedName, put: PutAction) -> Result<ActionWithCode, EntityError> {
        self.put_version(name, put, Delivery::Direct, None).await
    }

    /// [`Self::put_action`], with a choice of how the new version enters service.
    pub async fn put_version(
        &self,
        name: FullyQualifiedName,
        put: PutAction,
        delivery: Delivery,
        if_match: Option<IfMatch>,
    ) -> Result<ActionWithCode, EntityError> {
        self.put_built(name, put, delivery, if_match, BuildParts::default()).await
    }

    async fn put_built(
        &self,
        name: FullyQualifiedName,
        mut put: PutAction,
        delivery: Delivery,
        if_match: Option<IfMatch>,
        mut parts: BuildParts,
    ) -> Result<ActionWithCode, EntityError> {
        // Check early: large code is stored before the transaction.
        self.check_disk_space()?;
        let limits = self.limits(&name.path.namespace).await?;
        put::check_content(&put, &limits, &self.0.limits)?;
        if put.content.annotations.as_ref().and_then(key_rate::interval_ms).is_some() {
            self.0.groups.require_level(FeatureLevel::V8, "The annotation 'key-rate' needs")?;
        }
        if let (Some(annotations), Some(zip)) = (&mut put.content.annotations, &parts.layer) {
            split_layer(annotations, zip.clone()).await;
        }
        put.resolve_components(&name.path.namespace);
        if let Some(components) = put.components() {
            self.check_component_access(&name.path.namespace, components).await?;
        }
        parts.code = parts.code.or_else(|| put.take_large_code());
        let attempt = || self.try_put(name.clone(), put.clone(), &delivery, if_match, parts.clone(), limits.clone());
        retry_lost_races(self, attempt).await
    }

    /// Plans the checked `put` on the stored action, and writes it unless that has changed meanwhile.
    async fn try_put(
        &self,
        name: FullyQualifiedName,
        put: PutAction,
        delivery: &Delivery,
        if_match: Option<IfMatch>,
        parts: BuildParts,
        limits: Arc<EffectiveLimits>,
    ) -> Result<ActionWithCode, EntityError> {
        let canary = delivery.canary_weight();
        // Read and plan small requests on this thread, which saves two thread wakeups.
        let cached = if put.is_brief() && parts.code.is_none() && canary.is_none() {
            self.read_replaced(&CachedSource(&self.0.meta), &name).ok().filter(|replaced| replaced.is_at_hand(self))
        } else {
            None
        };
        let is_brief = cached.is_some();
        let mut replaced = match cached {
            Some(replaced) => replaced,
            None => self.replaced(&name).await?,
        };
        let has_canary = |replaced: &Replaced| replaced.history.as_ref().is_some_and(HistoryEdit::has_canary);
        let is_conditional = has_canary(&replaced) || replaced.is_app() || canary.is_some() || if_match.is_some();
        if !put.suits(replaced.known.is_some()) || is_conditional {
            // Catch up with the leader before rejecting the request.
            self.up_to_date().await?;
            replaced = self.replaced(&name).await?;
        }
        replaced.check_no_rollout()?;
        precondition::check(if_match, replaced.known.as_ref().map(|(_, it)| (it.version, it.updated_ms)))?;
        if replaced.known.is_some() && !put.overwrite {
            return Err(EntityError::conflict(messages::ALREADY_EXISTS));
        }
        if replaced.known.is_none() && canary.is_some() {
            return Err(EntityError::bad_request("A canary needs an existing action as its stable version."));
        }
        if has_canary(&replaced) && canary.is_none() && put.content.exec.is_none() {
            return Err(EntityError::conflict(
                "The action has a canary, and an update without code would send all invocations to its candidate's \
                 code. Include the code, give a canary weight, or first run `whisp action canary promote` or `abort`.",
            ));
        }
        if let Some(components) = put.components() {
            self.check_sequence(&name, components).await?;
        }
        if let (None, Some((revision, Action { exec: Exec::Sequence { components }, .. }))) =
            (&put.content.exec, &replaced.known)
        {
            for kept in components {
                Reference { name: kept, user: &name.path.namespace, written_at: *revision }.check(self).await?;
            }
        }
        let package = name.package();
        let replaced_build =
            replaced.known.as_ref().and_then(|(_, action)| BuildRecord::of(action)).unwrap_or_default();
        let actor = current_actor();
        let planned_delivery = delivery.clone();
        let plan = move |entities: &Self| {
            entities.plan_put(
                name,
                PutWithOutput { put, output: parts.code },
                replaced,
                &planned_delivery,
                actor,
                &limits,
            )
        };
        let Planned { action, code, mut txn } = if is_brief { plan(self)? } else { self.reading(plan).await? };
        if action.annotations.get(SECRETS).is_some() {
            let action = action.clone();
            self.reading_twice(move |entities| entities.check_named_secrets(&action)).await?;
        }
        if let Some(package) = package.clone().filter(|_| published::is_open(&action)) {
            self.reading_twice(move |entities| published::check_package(&entities.0.meta, &package)).await?;
        }
        let mut blobs = self.new_blobs(&action, delivery, replaced_build, parts.layer).await?;
        let code = match code {
            PlannedCode::None => None,
            PlannedCode::Inline(code) => Some(code),
            PlannedCode::New(named, code) => {
                blobs.contents.push((named.sha256, code.clone()));
                Some(code)
            }
            // Read first, so that the action stays unchanged if the response cannot be built.
            PlannedCode::Stored(named) => Some(self.0.blobs.read(&named).await?),
        };
        let owner_index = parts.same_owner.is_some().then_some(txn.conditions.len());
        txn.conditions.extend(parts.same_owner);
        let own_conditions = txn.conditions.len();
        for _ in 0..TRIES {
            // The package may be updated concurrently, as long as it remains a package.
            txn.conditions.truncate(own_conditions);
            if let Some(package) = package.clone() {
                let home = self.reading_twice(move |entities| entities.home(package.clone()));
                txn.conditions.push(home.await?);
            }
            match self.write_with_blobs(&blobs, txn.clone()).await? {
                Ok(_) => return Ok(ActionWithCode { action, code, merged: None, binding: None }),
                Err(failed) if Some(failed as usize) == owner_index => {
                    return Err(EntityError::conflict("The namespace's last user was deleted during the build."));
                }
                Err(failed) if (failed as usize) < own_conditions => break,
                Err(_) => {}
            }
        }
        Err(lost_race())
    }

    /// [`Self::read_replaced`], from disk if necessary.
    async fn replaced(&self, name: &FullyQualifiedName) -> Result<Replaced, EntityError> {
        let name = name.clone();
        self.reading_twice(move |entities| entities.read_replaced(&entities.0.meta, &name)).await
    }

    /// Reads what a `PUT` of `name` would replace. The write is conditional on both the action and its history.
    fn read_replaced(&self, source: &impl Source, name: &FullyQualifiedName) -> Result<Replaced, EntityError> {
        match entity_with_code(source, name)? {
            None => Ok(Replaced::default()),
            Some((revision, Entity::Action(action), inline_code)) => {
                let mut history = HistoryEdit::read(source, name)?;
                history.log = self.rollout_log(source, &action)?;
                Ok(Replaced { known: Some((revision, action)), inline_code, history: Some(history) })
            }
            Some(_) => Err(EntityError::conflict(messages::WRONG_COLLECTION)),
        }
    }

    /// Deletes `name` with its history. [`Entities::check_home`] must have passed. Returns what it was.
    ///
    /// # Errors
    /// Not there (404), or no action (409).
    pub async fn delete_action(&self, name: FullyQualifiedName) -> Result<ActionWithCode, EntityError> {
        retry_lost_races(self, || self.try_delete(name.clone())).await
    }

    async fn try_delete(&self, name: FullyQualifiedName) -> Result<ActionWithCode, EntityError> {
        let read = name.clone();
        let (revision, action, code) =
            self.reading_twice(move |entities| stored_action(&entities.0.meta, &read)).await?;
        let code = match (code, action.exec.code()) {
            (None, Some(file)) => match self.0.blobs.read(file).await {
                Ok(code) => Some(code),
                // An action with unreadable code must still be deletable.
                Err(error) => {
                    tracing::warn!(
                        action = %name,
                        %error,
                        "failed to read code of the action being deleted"
                    );
                    None
                }
            },
            (code, _) => code,
        };
        let key = MetaKey::Entity(name.clone());
        let txn = MetaTxn {
            conditions: vec![Condition::At(key.clone(), revision)],
            ops: vec![MetaOp::Delete(key), MetaOp::Delete(MetaKey::Code(name))],
        };
        match self.write(txn, DiskUse::Shrinks).await? {
            Ok(_) => Ok(ActionWithCode { action, code, merged: None, binding: None }),
            Err(_) => Err(lost_race()),
        }
    }

    /// The actions of a namespace, those in packages included, or of one package; newest first.
    ///
    /// # Errors
    /// As for the package, if one is asked for.
    pub async fn list_actions(
        &self,
        caller: &EntityName,
        home: ActionsHome,
        skip: usize,
        limit: usize,
    ) -> Result<Vec<FullyQualifiedName>, EntityError> {
        let caller = caller.clone();
        self.reading(move |entities| {
            let (namespace, package) = home.reach(&entities.0.meta, &caller)?;
            entities.actions_of(&namespace, package.as_ref(), Page::new(skip, limit))
        })
        .await
    }

    /// How many [`Entities::list_actions`] would list.
    ///
    /// # Errors
    /// As for [`Entities::list_actions`].
    pub async fn count_actions(&self, caller: &EntityName, home: ActionsHome) -> Result<u64, EntityError> {
        let caller = caller.clone();
        self.reading(move |entities| {
            let (namespace, package) = home.reach(&entities.0.meta, &caller)?;
            Ok(entities.0.meta.count(&namespace, Collection::Actions, package.as_ref())?)
        })
        .await
    }

    pub(super) fn actions_of(
        &self,
        namespace: &EntityName,
        package: Option<&EntityName>,
        mut page: Page,
    ) -> Result<Vec<FullyQualifiedName>, EntityError> {
        self.0.meta.visit_names(namespace, Collection::Actions, package, &mut |name| page.next(name))?;
        Ok(page.names())
    }
}

/// Whose actions are listed.
#[derive(Debug, Clone)]
pub enum ActionsHome {
    /// The caller's namespace.
    Namespace(EntityName),
    /// A package or binding.
    Package(FullyQualifiedName),
}

impl ActionsHome {
    fn reach(
        &self,
        source: &impl Source,
        caller: &EntityName,
    ) -> Result<(EntityName, Option<EntityName>), EntityError> {
        match self {
            Self::Namespace(namespace) if namespace == caller => Ok((namespace.clone(), None)),
            Self::Namespace(namespace) => Err(EntityError::forbidden(namespace)),
            Self::Package(name) => {
                let reached: Reached = reach(source, caller, name).map_err(|error| error.for_action(name))?;
                let home = reached.home();
                Ok((home.namespace.clone(), Some(home.name.clone())))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
        time::Duration,
    };

    use protocol::NodeId;
    use whisp_cluster::blobs::Voters;

    use super::*;
    use crate::collect::tests::{entities, put};

    /// Says for a while that the voters are others than `meta` has applied.
    #[derive(Default)]
    struct LateNews(AtomicUsize);

    impl Voters for LateNews {
        fn voters(&self) -> Vec<NodeId> {
            vec![self.here()]
        }

        fn nodes(&self) -> Vec<NodeId> {
            self.voters()
        }

        fn here(&self) -> NodeId {
            NodeId(if self.0.fetch_add(1, Ordering::SeqCst) < 20 { 7 } else { 1 })
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn code_is_stored_again_if_the_voters_are_others() {
        let dir = tempfile::tempdir().expect("a folder");
        let news = Arc::new(LateNews::default());
        let (entities, groups) = entities(dir.path(), Some(Arc::clone(&news) as Arc<dyn Voters>)).await;
        let code = "x".repeat(100 << 10);
        tokio::time::timeout(Duration::from_secs(20), put(&entities, "large", &code)).await.expect("it is written");
        assert!(news.0.load(Ordering::SeqCst) > 20, "it was written by whom the state knows");
        let (guest, name) = (EntityName::new("guest").expect("a name"), FullyQualifiedName::parse("guest/large"));
        let stored = entities.resolve(&guest, &name.expect("a name")).await.expect("it is there");
        assert_eq!(entities.code(&stored).await.expect("it can be read").expect("it has code"), code.as_bytes());
        groups.shutdown().await;
    }
}
