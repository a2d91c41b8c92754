//! Entities and users: validation, name resolution and parameter merging.
//!
//! [`Entities`] is the entry point.
//!
//! - `actions`, `packages`, `triggers`, `rules`: operations on a collection. Each write is one conditional transaction
//!   (`transactions`), to which a client can add a `precondition`.
//! - `versions`: earlier versions of actions, rollback and canaries.
//! - `last_deployments`: what each project's last deployment has replaced.
//! - `holds`: the versions that maps retain.
//! - `rollouts`: how a version of an app enters service.
//! - `sequences`, `references`: validation of the names by which entities refer to each other.
//! - `requirements`: what a node must have to run an action.
//! - `resolve`, `resolved`, `reach`: name resolution and package access control.
//! - `arguments`, `own_arguments`, `encryption`: parameter merging, its inverse, and encryption at rest.
//! - `credentials`: where the built-in actions may send the credentials that are bound to them.
//! - `secrets`: write-only values, and the actions that get them.
//! - `cache`, `limits`: the read cache and effective namespace limits.
//! - `quotas`: how much a namespace may store.
//! - `scales`: how many workers each app runs.
//! - `ingress`: who may reach each app.
//! - `incarnation`: what distinguishes an app from a deleted one of the same name.
//! - `lists`: pagination.
//! - `stored_kinds`: the kinds that actions may have, and do have.
//! - `uploads`: the chunks of large files, and which namespace has them.
//! - `collect`: garbage collection of code blobs.
//! - `auth`: users, their keys and their limits.
//! - `retry_policy`, `rule_ordering`: the annotations `retry` and `ordered`.

pub mod actions;
pub mod arguments;
pub mod auth;
mod cache;
pub mod collect;
pub mod credentials;
pub mod encryption;
mod environment_hash;
pub mod holds;
pub mod incarnation;
mod ingress;
pub mod last_deployments;
mod limits;
mod lists;
mod own_arguments;
pub mod packages;
pub mod precondition;
pub mod quotas;
mod reach;
mod references;
pub mod requirements;
pub mod resolve;
pub mod resolved;
pub mod rollouts;
mod rule_ordering;
mod rules;
pub mod scales;
pub mod secrets;
mod sequences;
mod stored_kinds;
mod transactions;
mod triggers;
pub mod uploads;
pub mod versions;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use protocol::{
    FullyQualifiedName, Revision, codec,
    command::{MetaCommand, MetaKey, MetaReply, MetaTxn},
    document::Table,
    entity::Entity,
    hold::HoldKey,
    limits::SystemLimits,
};
use raft_store::{MetaChange, MetaReader, Stored};
use whisp_base::{live::LiveSetting, task, thread_safe::ThreadSafe};
pub use whisp_cluster::entities::EntityError;
use whisp_cluster::{
    blobs::SharedBlobs,
    data_key::DataKey,
    entities::decode,
    raft::{Groups, PROPOSE_TIMEOUT},
};
use whisp_containers::kinds::Kinds;
pub use whisp_public_api::settings::retry as retry_policy;
use whisp_transport::liveness::Members;

use self::{
    encryption::Keyring,
    limits::LimitsCache,
    resolve::ActionCache,
    rule_ordering::RuleOrderingCache,
    stored_kinds::StoredKinds,
    versions::{FactsCache, PinnedCache},
};
pub use self::{limits::check_action_limits, sequences::component_missing};

/// Bytes that one removal may write below half of `min_free_disk`. Deleting a rule rewrites its trigger, so deleting
/// the rules of a large trigger could use up the reserve.
const MAX_REMOVAL_ON_FULL_DISK: u64 = 128 << 10;

/// The entity caches. Created before the Raft groups, which notify them of applied changes.
#[derive(Debug, Default)]
pub struct EntityCaches {
    actions: ActionCache,
    pinned: PinnedCache,
    recent_holds: holds::RecentHolds,
    version_facts: FactsCache,
    limits: LimitsCache,
    rule_ordering: RuleOrderingCache,
    used_bytes: quotas::UsedBytesCache,
    /// Incremented whenever an entity or an upload may have changed.
    entity_changes: AtomicU64,
}

impl EntityCaches {
    /// Drops what was derived from [`Setup::limits`].
    pub fn system_limits_changed(&self) {
        self.limits.0.clear();
    }

    /// Invalidates entries affected by `changes`. Called after the changes are readable and before they are
    /// acknowledged.
    pub fn meta_applied(&self, changes: &[MetaChange]) {
        for change in changes {
            self.used_bytes.meta_applied(change);
            match change {
                MetaChange::Put { key, .. } | MetaChange::Deleted(key) => match key {
                    MetaKey::Entity(name) => {
                        self.invalidate(name);
                        self.rule_ordering.0.invalidate(name);
                        self.entity_changes.fetch_add(1, Ordering::SeqCst);
                    }
                    MetaKey::Limits(namespace) | MetaKey::EnforcedRates(namespace) => {
                        self.limits.0.invalidate(namespace)
                    }
                    MetaKey::Setting(name) if name == protocol::throttle::SETTING => self.limits.0.clear(),
                    // Code changes with the revision of its action only.
                    MetaKey::Code(_) | MetaKey::Subject(_) | MetaKey::AuthKey(_) | MetaKey::Setting(_) => {}
                    MetaKey::Document(Table::ACTION_HISTORIES | Table::APP_ROLLOUTS | Table::APP_INGRESS, name) => {
                        if let Ok(name) = FullyQualifiedName::parse(name) {
                            self.invalidate(&name);
                        }
                        self.entity_changes.fetch_add(1, Ordering::SeqCst);
                    }
                    MetaKey::Document(Table::VERSION_HOLDS, key) => {
                        if let Some(hold) = HoldKey::parse(key) {
                            self.pinned.0.invalidate(&(hold.action, None));
                        }
                        self.entity_changes.fetch_add(1, Ordering::SeqCst);
                    }
                    MetaKey::Document(Table::SECRETS, key) => {
                        secrets::dependency(key).iter().for_each(|name| self.invalidate(name))
                    }
                    MetaKey::Document(Table::UPLOADS, _) => _ = self.entity_changes.fetch_add(1, Ordering::SeqCst),
                    MetaKey::Document(..) => {}
                },
                MetaChange::Reset => {
                    self.actions.0.clear();
                    self.pinned.0.clear();
                    self.recent_holds.0.clear();
                    self.rule_ordering.0.clear();
                    self.entity_changes.fetch_add(1, Ordering::SeqCst);
                    self.limits.0.clear();
                }
                MetaChange::SessionOpened(_) | MetaChange::SessionExpired(_) => {}
            }
        }
    }

    fn invalidate(&self, name: &FullyQualifiedName) {
        self.actions.0.invalidate(name);
        self.pinned.0.invalidate(&(name.clone(), None));
        self.recent_holds.0.invalidate(&(name.clone(), None));
    }
}

/// The entities of the cluster. Cheap to clone.
#[derive(Clone)]
pub struct Entities(Arc<ThreadSafe<Inner>>);

struct Inner {
    groups: Groups,
    meta: MetaReader,
    caches: Arc<EntityCaches>,
    kinds: Kinds,
    limits: LiveSetting<SystemLimits>,
    blobs: SharedBlobs,
    keyring: LiveSetting<Keyring>,
    data_key: Option<DataKey>,
    kept_versions: LiveSetting<Option<u8>>,
    members: Members,
    quota_locks: quotas::WriteLocks,
    /// Taken before the quota's lock.
    upload_locks: quotas::WriteLocks,
    /// The last scan, with the value of `entity_changes` before it.
    stored_kinds: Mutex<Option<(u64, Arc<StoredKinds>)>>,
}

/// What [`Entities`] is built from.
pub struct Setup {
    pub groups: Groups,
    /// [`EntityCaches::meta_applied`] must be called on it for every change that `groups` apply.
    pub caches: Arc<EntityCaches>,
    /// The kinds of this node. Actions may also have those that the live `members` run.
    pub kinds: Kinds,
    pub members: Members,
    pub limits: LiveSetting<SystemLimits>,
    pub blobs: SharedBlobs,
    pub keyring: LiveSetting<Keyring>,
    /// Encrypts secrets. Without it, none can be set.
    pub data_key: Option<DataKey>,
    /// The setting `versions.keep`.
    pub kept_versions: LiveSetting<Option<u8>>,
}

impl Entities {
    pub fn open(setup: Setup) -> Self {
        let Setup { groups, caches, kinds, members, limits, blobs, keyring, data_key, kept_versions } = setup;
        Self(Arc::new(ThreadSafe::new(Inner {
            meta: groups.store().meta(),
            stored_kinds: Mutex::default(),
            quota_locks: Default::default(),
            upload_locks: Default::default(),
            groups,
            caches,
            kinds,
            limits,
            blobs,
            keyring,
            data_key,
            kept_versions,
            members,
        })))
    }

    /// The kinds of this node.
    pub fn kinds(&self) -> &Kinds {
        &self.0.kinds
    }

    pub fn system_limits(&self) -> &SystemLimits {
        &self.0.limits
    }

    /// The parameter encryption keys.
    pub fn keyring(&self) -> &Keyring {
        &self.0.keyring
    }

    /// Rejects entity writes while the disk is almost full. Removals are exempt, and so are users and limits: they are
    /// few, and blocking a key must always be possible.
    fn check_disk_space(&self) -> Result<(), EntityError> {
        if self.0.groups.store().space().is_short() { Err(EntityError::NoSpace) } else { Ok(()) }
    }

    /// Commits `txn` if its conditions hold. The inner `Err` is the index of the failed condition.
    async fn write(&self, txn: MetaTxn, disk_use: DiskUse) -> Result<Result<Revision, u32>, EntityError> {
        let is_small = || codec::encoded_len(&txn) <= MAX_REMOVAL_ON_FULL_DISK;
        match disk_use {
            DiskUse::Shrinks if !self.0.groups.store().space().is_full() || is_small() => {}
            DiskUse::Shrinks | DiskUse::Grows | DiskUse::GrowsWithinQuota => self.check_disk_space()?,
        }
        let _guard = match disk_use {
            DiskUse::Grows => self.check_quota(&txn).await?,
            DiskUse::GrowsWithinQuota | DiskUse::Shrinks => None,
        };
        match self.0.groups.propose_meta(MetaCommand::Write(txn)).await? {
            MetaReply::Written { revision } => Ok(Ok(revision)),
            MetaReply::ConditionFailed { index } => Ok(Err(index)),
            other => Err(EntityError::Internal(format!("unexpected reply to an entity write: {other:?}"))),
        }
    }

    /// Waits until this node has applied every write that any client may have observed. Write requests start with only
    /// the acknowledged writes, so they call this before rejecting a request based on stored state.
    ///
    /// # Errors
    /// If no leader confirms in time.
    pub async fn up_to_date(&self) -> Result<(), EntityError> {
        Ok(self.0.groups.up_to_date(PROPOSE_TIMEOUT).await?)
    }

    /// Like [`Self::reading`], but if `read` rejects the request, catches up with the leader and retries once.
    async fn reading_twice<T: Send + 'static>(
        &self,
        read: impl Fn(&Self) -> Result<T, EntityError> + Clone + Send + 'static,
    ) -> Result<T, EntityError> {
        match self.reading(read.clone()).await {
            Err(EntityError::Refused(..)) => {
                self.up_to_date().await?;
                self.reading(read).await
            }
            outcome => outcome,
        }
    }

    /// Runs `read` on the blocking pool.
    async fn reading<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Self) -> Result<T, EntityError> + Send + 'static,
    ) -> Result<T, EntityError> {
        let entities = self.clone();
        match task::blocking(move || read(&entities)).await {
            Ok(outcome) => outcome,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => Err(EntityError::Unavailable("the node is stopping".into())),
        }
    }
}

/// What a transaction does to disk usage.
#[derive(Debug, Clone, Copy)]
enum DiskUse {
    Grows,
    /// It prepares a transaction that has passed the quota.
    GrowsWithinQuota,
    /// It removes data, so it is accepted on a short disk.
    Shrinks,
}

/// Where entities are read. Reads may wait for the disk.
trait Source {
    fn stored(&self, key: &MetaKey) -> Result<Option<Stored>, EntityError>;

    fn entity(&self, name: &FullyQualifiedName) -> Result<Option<(Revision, Entity)>, EntityError> {
        match self.stored(&MetaKey::Entity(name.clone()))? {
            None => Ok(None),
            Some(stored) => Ok(Some((stored.revision, decode(name, &stored.value)?))),
        }
    }

    /// The inline code of an action.
    fn inline_code(&self, name: &FullyQualifiedName) -> Result<Option<Vec<u8>>, EntityError> {
        Ok(self.stored(&MetaKey::Code(name.clone()))?.map(|stored| stored.value))
    }
}

impl Source for MetaReader {
    fn stored(&self, key: &MetaKey) -> Result<Option<Stored>, EntityError> {
        Ok(self.get(key)?)
    }
}

/// Reads only small values that need no disk I/O, and fails for all others.
struct CachedSource<'a>(&'a MetaReader);

impl Source for CachedSource<'_> {
    fn stored(&self, key: &MetaKey) -> Result<Option<Stored>, EntityError> {
        Ok(self.0.get_at_hand(key)?)
    }
}
