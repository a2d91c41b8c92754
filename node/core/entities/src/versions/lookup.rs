//! Decides which version of an action an activation runs.
//!
//! The node that receives an invocation chooses once, and the choice travels as the revision of the work.
//!
//! | The work's revision | What runs |
//! | --- | --- |
//! | Is [pinned](protocol::Revision::pinned) | That version, or nothing if it has been deleted and has no [hold](crate::holds) |
//! | Is that of the current version | The current version, unless it is a candidate with weight 0 |
//! | Any other, during a canary | The stable version |
//! | Any other | The current version, as in OpenWhisk |

use std::sync::Arc;

use protocol::{
    Activation, EntityName, ErrorCode, FullyQualifiedName, RawJson, Revision,
    call::{ActionCall, Version},
    command::MetaKey,
    entity::{Parameter, history::VersionId},
};
use raft_store::mistakes::{self, Mistake};
use whisp_base::clock;

use super::{
    Retention, Selector,
    assets::read_retired,
    index::{archived, consistently},
    with_history_hint,
};
use crate::{
    Entities, EntityError, Source,
    cache::ReadCache,
    credentials::CredentialGuard,
    holds,
    resolve::{Location, locate, stored_action},
    resolved::ResolvedAction,
    rollouts::{RolloutLog, is_app},
};

/// The record annotation that names an activation's side of a canary: `candidate` or `stable`.
pub const CANARY_ANNOTATION: &str = "canary";
/// The record annotation of an activation whose caller chose the version.
pub const PINNED_ANNOTATION: &str = "pinnedRevision";
/// Bytes of pinned versions that are kept in memory.
const CACHE_BYTES: usize = 8 << 20;

/// Why a resolved action is the version that it is.
#[derive(Debug, Clone, Default)]
pub(crate) enum Role {
    /// The current version, without a canary.
    #[default]
    Current,
    Candidate(Split),
    Stable,
    Pinned,
}

#[derive(Debug, Clone)]
pub(crate) struct Split {
    stable: Arc<ResolvedAction>,
    /// The candidate's percentage.
    weight: u8,
}

/// Pinned versions by the name and selector that they were asked for. Dependencies have no selector.
#[derive(Debug)]
pub(crate) struct PinnedCache(pub ReadCache<(FullyQualifiedName, Option<Selector>), Arc<ResolvedAction>>);

impl Default for PinnedCache {
    fn default() -> Self {
        Self(ReadCache::new(CACHE_BYTES))
    }
}

impl ResolvedAction {
    /// The version for one new invocation: this one, or with the canary's probability the stable one.
    pub fn routed(self: Arc<Self>) -> Arc<Self> {
        self.routed_by(|| rand::random_range(0..100))
    }

    /// The version for a caller in one of 100 buckets. `bucket` is called only if both versions of a canary have a share.
    /// A higher weight keeps the candidate's buckets, and each candidate begins with other ones.
    pub fn routed_by(self: Arc<Self>, bucket: impl FnOnce() -> u8) -> Arc<Self> {
        let Some(weight @ ..100) = self.canary_weight() else { return self };
        self.or_stable(|candidate| (u64::from(bucket()) + candidate.action.updated_ms) % 100 < u64::from(weight))
    }

    /// The percentage that this version gets, if it is the candidate of a canary.
    pub fn canary_weight(&self) -> Option<u8> {
        match &self.role {
            Role::Candidate(split) => Some(split.weight),
            Role::Current | Role::Stable | Role::Pinned => None,
        }
    }

    /// The other version in service, if this is the candidate of a canary.
    pub fn stable_version(&self) -> Option<&Arc<Self>> {
        match &self.role {
            Role::Candidate(split) => Some(&split.stable),
            Role::Current | Role::Stable | Role::Pinned => None,
        }
    }

    /// Whether this is the candidate of an unfinished rollout, in which only its release command and its probe may run.
    /// Always false for a pinned version.
    pub fn is_in_rollout(&self) -> bool {
        self.is_in_rollout
    }

    /// The last version that was promoted: this one, the stable one, or none during a first rollout.
    pub fn serving(self: Arc<Self>) -> Option<Arc<Self>> {
        if mistakes::makes(Mistake::ServesNewestVersion) {
            return Some(self);
        }
        Some(self.or_stable(|_| false)).filter(|version| !version.is_in_rollout)
    }

    /// Whether a key that cannot deploy may choose the `pinned` version of this action. Replaced code may hold a password
    /// or lack a check, so only a history that somebody has asked for offers such a key versions that are out of service.
    pub fn offers_to_every_role(&self, pinned: &Self, entities: &Entities) -> bool {
        let mut in_service = self.stable_version().map(Arc::as_ref).into_iter().chain([self]);
        in_service.any(|version| version.revision == pinned.revision)
            || matches!(Retention::of(entities, &self.action), Retention::Requested(_))
    }

    /// The version that `min-warm` applies to. An app's candidate without requests may still await its release command.
    pub fn kept_warm(self: Arc<Self>) -> Option<Arc<Self>> {
        let version = if self.app.is_some() { self.or_stable(|_| true) } else { self };
        (!version.is_in_rollout).then_some(version)
    }

    pub(crate) fn stable_version_mut(&mut self) -> Option<&mut Self> {
        match &mut self.role {
            Role::Candidate(split) => Some(Arc::make_mut(&mut split.stable)),
            Role::Current | Role::Stable | Role::Pinned => None,
        }
    }

    /// The annotation that tells a record's reader how this version was chosen, unless it is simply the current one.
    pub fn version_annotation(&self) -> Option<Parameter> {
        match self.role {
            Role::Current => None,
            Role::Candidate(_) => Some(Parameter::new(CANARY_ANNOTATION, RawJson::string("candidate"))),
            Role::Stable => Some(Parameter::new(CANARY_ANNOTATION, RawJson::string("stable"))),
            Role::Pinned => Some(Parameter::new(PINNED_ANNOTATION, self.revision.0)),
        }
    }

    /// The version for work that was routed earlier. `chose_this`: it was routed to this version.
    fn or_stable(self: Arc<Self>, chose_this: impl FnOnce(&Self) -> bool) -> Arc<Self> {
        match &self.role {
            Role::Candidate(Split { stable, weight }) if *weight == 0 || !chose_this(&self) => Arc::clone(stable),
            _ => self,
        }
    }
}

impl Entities {
    /// Like [`Self::resolve`], but with a `pin` it gives exactly that version, and only to the action's own namespace.
    pub async fn resolve_version(
        &self,
        caller: &EntityName,
        name: &FullyQualifiedName,
        pin: Option<Selector>,
    ) -> Result<Arc<ResolvedAction>, EntityError> {
        match pin {
            None => self.resolve(caller, name).await,
            // Boxed to keep this rare path out of every request's future.
            Some(selector) => Box::pin(self.resolve_pinned(caller, name, selector)).await,
        }
    }

    /// The version that `work` runs now; `None` if it or the action was deleted, or the caller has lost access.
    pub async fn action_for(&self, work: &ActionCall) -> Result<Option<Arc<ResolvedAction>>, EntityError> {
        let (caller, binding) = (&work.namespace, work.binding.as_ref());
        if let Version::Pinned(revision) = work.version {
            return Box::pin(self.pinned_action(caller, &work.action, binding, revision)).await;
        }
        let action = self.action_at(caller, &work.action, binding, None).await?;
        // The flow of an unresolved step checks its name.
        let routed = work.version.revision();
        let is_meant = |action: &Arc<ResolvedAction>| {
            routed.is_none_or(|revision| action.check_reference(caller, &work.action, revision).is_ok())
        };
        Ok(action.filter(is_meant).map(|action| action.or_stable(|action| Some(action.revision) == routed)))
    }

    /// Exactly `revision` of the action `provider`. Another namespace gets it only while it is in service.
    pub(crate) async fn pinned_action(
        &self,
        caller: &EntityName,
        provider: &FullyQualifiedName,
        binding: Option<&FullyQualifiedName>,
        revision: Revision,
    ) -> Result<Option<Arc<ResolvedAction>>, EntityError> {
        if binding.into_iter().chain([provider]).all(|name| name.path.namespace == *caller) {
            return self.action_at(caller, provider, binding, Some(Selector::Revision(revision))).await;
        }
        let Some(newest) = self.action_at(caller, provider, binding, None).await? else { return Ok(None) };
        let action = newest.or_stable(|newest| newest.revision == revision);
        if action.revision != revision {
            return Ok(None);
        }
        // The pin must reach a peer that runs the work.
        Ok(Some(Arc::new(ResolvedAction { is_pinned: true, ..Arc::unwrap_or_clone(action) })))
    }

    /// The conductor `name` for the next step of the composition with this `record`. The composition keeps its pin or its
    /// side of a canary.
    pub async fn resolve_conductor(
        &self,
        caller: &EntityName,
        name: &FullyQualifiedName,
        record: &Activation,
    ) -> Result<Arc<ResolvedAction>, EntityError> {
        let pin = record.annotations.get(PINNED_ANNOTATION).and_then(|revision| revision.read().ok());
        let action = self.resolve_version(caller, name, pin.map(|index| Selector::Revision(Revision(index)))).await?;
        Ok(action.or_stable(|action| action.action.version == record.version))
    }

    async fn resolve_pinned(
        &self,
        caller: &EntityName,
        name: &FullyQualifiedName,
        selector: Selector,
    ) -> Result<Arc<ResolvedAction>, EntityError> {
        if name.path.namespace != *caller {
            return Err(EntityError::forbidden(name));
        }
        let (caller, key) = (caller.clone(), (name.clone(), Some(selector)));
        if let Some(action) = self.0.caches.pinned.0.get(&key) {
            return Ok(action);
        }
        self.reading(move |entities| {
            let cache = &entities.0.caches.pinned.0;
            let ticket = cache.begin();
            let mut location = locate(&entities.0.meta, &caller, &key.0)?;
            if location.home.path.namespace != caller {
                // A binding shares the current version of another namespace's action, and no other.
                return Err(EntityError::forbidden(&location.home));
            }
            let mut action = read_pinned(entities, &location, selector)?;
            entities.bind_secrets(&mut action, &mut location.made_of)?;
            CredentialGuard::install(&mut action, entities.keyring());
            let action = Arc::new(action);
            let made_of = location.made_of.into_iter().map(|name| (name, None)).collect();
            cache.insert(ticket, key, Arc::clone(&action), made_of, action.weight());
            Ok(action)
        })
        .await
    }
}

/// Reads the current version at `location`, with the stable version of its canary.
pub(crate) fn read_live(source: &impl Source, location: &Location) -> Result<ResolvedAction, EntityError> {
    consistently(source, &location.home, |edit| {
        let (revision, action, code) = stored_action(source, &location.home)?;
        let role = match edit.history.canary {
            None => Role::Current,
            Some(canary) => {
                let (action, code) = archived(source, &location.home, canary.stable)?;
                let stable = Arc::new(location.resolved(action, canary.stable.revision, code, Role::Stable));
                Role::Candidate(Split { stable, weight: canary.weight })
            }
        };
        let mut newest = location.resolved(action, revision, code, role);
        if is_app(&newest.action) || edit.history.canary.is_some() {
            newest.ingress = crate::ingress::of_existing(source, &location.home)?;
        }
        if is_app(&newest.action) {
            let log = read_log(source, &location.home)?;
            newest.is_in_rollout = log.withholds(&newest.action);
            newest.set_asset_sources(read_retired(source, &location.home, &edit.history, &log, clock::unix_ms()));
        }
        Ok(newest)
    })
}

fn read_log(source: &impl Source, app: &FullyQualifiedName) -> Result<RolloutLog, EntityError> {
    let log = RolloutLog::read(source, app)?;
    // A deletion since the app was read has taken its log along.
    source.stored(&MetaKey::Entity(app.clone()))?.ok_or_else(EntityError::missing)?;
    Ok(log)
}

fn read_pinned(entities: &Entities, location: &Location, selector: Selector) -> Result<ResolvedAction, EntityError> {
    let source = &entities.0.meta;
    let pinned = |action, revision, code| ResolvedAction {
        is_pinned: true,
        ..location.resolved(action, revision, code, Role::Pinned)
    };
    let listed = consistently(source, &location.home, |edit| {
        let (revision, action, code) = stored_action(source, &location.home)?;
        let current = VersionId { revision, version: action.version };
        let found = selector.find(edit.history.versions.into_iter().chain([current]));
        let id = found.map_err(|error| with_history_hint(error, Retention::of(entities, &action).count()))?;
        let (action, code) = if id == current { (action, code) } else { archived(source, &location.home, id)? };
        Ok(pinned(action, id.revision, code))
    });
    // The history comes first, because an update encrypts only that copy with the current key.
    if let (Err(EntityError::Refused(ErrorCode::NotFound, _)), Selector::Revision(revision)) = (&listed, selector)
        && let Some((action, code)) = holds::find(source, &location.home, revision)?
    {
        return Ok(pinned(action, revision, code));
    }
    listed
}
