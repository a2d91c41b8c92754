//! Decides what an installation writes. No I/O or clock.
//!
//! [`Installed`] holds the hash of every entity as it was installed. An entity with another hash, or a missing one, was
//! changed or deleted by the operator and is left alone.

use std::collections::BTreeMap;

use protocol::{
    FullyQualifiedName, Revision, codec,
    command::{Condition, ListEntry, MetaKey, MetaOp, MetaTxn},
    document::{Document, Table},
    entity::{Collection, Entity, SemVer},
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use whisp_cluster::documents::Versioned;

use crate::{definition::Package, entities};

/// The key of the only document.
pub(super) const KEY: &str = "installed";
/// How many different builds of one release are remembered.
const MAX_BUILDS: usize = 32;

type Hash = [u8; 32];

/// What happens to built-in entities that an operator deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deleted {
    /// They stay deleted.
    Keep,
    Restore,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Installed {
    /// The newest release that has installed its catalog.
    pub release: [u32; 3],
    /// The catalogs that builds of that release installed, oldest first. Each is installed once, so that different
    /// builds do not take turns.
    pub digests: Vec<Hash>,
    /// By fully qualified name. `None` if the operator's entity was there first.
    pub entities: BTreeMap<String, Option<Hash>>,
}

impl Document for Installed {
    const TABLE: Table = Table::CATALOG;
}

/// The catalog of one binary.
pub(super) struct Edition {
    release: [u32; 3],
    digest: Hash,
    /// Each package with its actions.
    packages: Vec<(Named, Vec<Named>)>,
}

type Named = (FullyQualifiedName, Entity);

impl Edition {
    pub(super) fn new(release: [u32; 3], declared: &[&Package]) -> Self {
        let build = |declared: &&Package| {
            let package = entities::package(declared);
            let actions = declared.actions.iter().map(|action| entities::action(declared, action));
            let actions = actions.map(|action| (action.fqn(), Entity::Action(action))).collect();
            ((package.fqn(), Entity::Package(package)), actions)
        };
        let packages: Vec<(Named, Vec<Named>)> = declared.iter().map(build).collect();
        Self { release, digest: hash(&codec::encode(&packages)), packages }
    }
}

pub(super) struct Plan {
    pub txn: MetaTxn,
    /// The names that the operator has used, changed or deleted.
    pub skipped: Vec<String>,
}

/// The write that installs `edition`, or `None` if there is nothing to do. `read` returns a stored value.
pub(super) fn plan<E>(
    edition: &Edition,
    installed: Option<Versioned<Installed>>,
    deleted: Deleted,
    now_ms: u64,
    read: impl Fn(&MetaKey) -> Result<Option<(Revision, Vec<u8>)>, E>,
) -> Result<Option<Plan>, E> {
    let (revision, before) = installed.map(|stored| (stored.revision, stored.value)).unzip();
    let before = before.unwrap_or_default();
    let mut installed = before.clone();
    if edition.release > installed.release {
        (installed.release, installed.digests) = (edition.release, Vec::new());
    }
    let is_new = !installed.digests.contains(&edition.digest);
    let restores = deleted == Deleted::Restore && installed.digests.last() == Some(&edition.digest);
    if edition.release < installed.release || !(is_new || restores) {
        return Ok(None);
    }
    if is_new {
        installed.digests.push(edition.digest);
        installed.digests.drain(..installed.digests.len().saturating_sub(MAX_BUILDS));
    }

    let txn = MetaTxn { conditions: vec![Installed::unchanged(KEY, revision)], ops: Vec::new() };
    let mut planner = Planner { installed, deleted, now_ms, read, plan: Plan { txn, skipped: Vec::new() } };
    for (package, actions) in &edition.packages {
        if planner.install(package)? {
            actions.iter().try_for_each(|action| planner.install(action).map(drop))?;
        }
    }
    let actions = || edition.packages.iter().flat_map(|(_, actions)| actions);
    for name in before.entities.keys().filter_map(|name| FullyQualifiedName::parse(name).ok()) {
        if name.path.package.is_some() && actions().all(|(current, _)| *current != name) {
            planner.retire(name)?;
        }
    }

    let Planner { installed, mut plan, .. } = planner;
    if installed == before && plan.txn.ops.is_empty() {
        return Ok(None);
    }
    plan.txn.ops.push(installed.put(KEY));
    Ok(Some(plan))
}

struct Planner<R> {
    installed: Installed,
    deleted: Deleted,
    now_ms: u64,
    read: R,
    plan: Plan,
}

impl<E, R: Fn(&MetaKey) -> Result<Option<(Revision, Vec<u8>)>, E>> Planner<R> {
    /// Plans one entity. For a package, returns whether its actions are to be installed too. They are not in a package
    /// that the operator created: it may be private, or pass credentials to its actions.
    fn install(&mut self, (name, wanted): &Named) -> Result<bool, E> {
        let recorded = self.installed.entities.get(&name.to_string()).copied();
        let Some(bytes) = self.stored(name)? else {
            let is_wanted = recorded.is_none() || self.deleted == Deleted::Restore;
            match is_wanted {
                true => self.put(name, wanted, SemVer::FIRST),
                false => self.plan.skipped.push(name.to_string()),
            }
            return Ok(is_wanted);
        };
        let stored = codec::decode::<Entity>(&bytes).ok();
        if recorded == Some(Some(hash(&bytes)))
            && let Some((version, updated_ms)) = stored.as_ref().and_then(stamp)
        {
            if codec::encode(&stamped(wanted, version, updated_ms)) != bytes {
                self.put(name, wanted, version.next_patch());
            }
            return Ok(true);
        }
        self.plan.skipped.push(name.to_string());
        let was_installed = self.installed.entities.entry(name.to_string()).or_default().is_some();
        Ok(was_installed && matches!(stored, Some(Entity::Package(package)) if package.binding.is_none()))
    }

    /// Deletes an action that the catalog no longer has, unless the operator changed it.
    fn retire(&mut self, name: FullyQualifiedName) -> Result<(), E> {
        let recorded = self.installed.entities.get(&name.to_string()).copied().flatten();
        if self.stored(&name)?.is_some_and(|bytes| Some(hash(&bytes)) == recorded) {
            self.installed.entities.remove(&name.to_string());
            self.plan.txn.ops.extend([MetaKey::Entity(name.clone()), MetaKey::Code(name)].map(MetaOp::Delete));
        }
        Ok(())
    }

    /// Reads an entity, and makes the write conditional on what was read.
    fn stored(&mut self, name: &FullyQualifiedName) -> Result<Option<Vec<u8>>, E> {
        let key = MetaKey::Entity(name.clone());
        let (revision, bytes) = (self.read)(&key)?.unzip();
        self.plan.txn.conditions.push(match revision {
            Some(revision) => Condition::At(key, revision),
            None => Condition::Absent(key),
        });
        Ok(bytes)
    }

    fn put(&mut self, name: &FullyQualifiedName, entity: &Entity, version: SemVer) {
        let value = codec::encode(&stamped(entity, version, self.now_ms));
        self.installed.entities.insert(name.to_string(), Some(hash(&value)));
        let is_action = matches!(entity, Entity::Action(_));
        let collection = if is_action { Collection::Actions } else { Collection::Packages };
        let list = Some(ListEntry { collection, updated_ms: self.now_ms });
        let ops = &mut self.plan.txn.ops;
        ops.push(MetaOp::Put { key: MetaKey::Entity(name.clone()), value, list });
        if is_action {
            ops.push(MetaOp::Put { key: MetaKey::Code(name.clone()), value: entities::CODE.into(), list: None });
        }
    }
}

/// The version and the time of update.
fn stamp(entity: &Entity) -> Option<(SemVer, u64)> {
    match entity {
        Entity::Action(action) => Some((action.version, action.updated_ms)),
        Entity::Package(package) => Some((package.version, package.updated_ms)),
        Entity::Trigger(_) | Entity::Rule(_) => None,
    }
}

fn stamped(entity: &Entity, version: SemVer, updated_ms: u64) -> Entity {
    let mut entity = entity.clone();
    match &mut entity {
        Entity::Action(action) => (action.version, action.updated_ms) = (version, updated_ms),
        Entity::Package(package) => (package.version, package.updated_ms) = (version, updated_ms),
        Entity::Trigger(_) | Entity::Rule(_) => {}
    }
    entity
}

fn hash(bytes: &[u8]) -> Hash {
    Sha256::digest(bytes).into()
}
