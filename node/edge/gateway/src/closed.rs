//! The actions whose own URLs and host names a key or token policy closes.
//!
//! Nothing is stored for this. Every node derives it in `apply` from the APIs and from the bindings that they name, so it is
//! as current as the routes are, and independent of what happens to the actions.
//!
//! - `addresses`: lists what closes when the cluster reaches [`LEVEL`].
//! - `changes`: what a change of an API closes and opens.

mod addresses;
mod changes;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::RwLock;
use protocol::{EntityName, EntityPath, FullyQualifiedName, command::MetaKey, entity::Entity, level::FeatureLevel};
use raft_store::MetaReader;
use whisp_cluster::entities::{EntityError, decode};

pub(crate) use self::changes::Change;
use crate::{Api, Gateway};

/// Below this level a node of an earlier release may serve the addresses, and their users have not been warned.
pub const LEVEL: FeatureLevel = FeatureLevel::V8;

/// The closed actions of all namespaces, whatever the cluster's level is.
pub(crate) struct ClosedTargets {
    namespaces: RwLock<HashMap<EntityName, Closed>>,
    /// Spares every request the lock while nothing is closed.
    is_used: AtomicBool,
    reader: MetaReader,
}

/// What the APIs of one namespace close.
#[derive(Default)]
struct Closed {
    /// The base path of a closing API, by the target's name and by the name that a binding leads to.
    actions: HashMap<FullyQualifiedName, Arc<str>>,
    /// The packages in the targets' names, with their providers if they are bindings.
    packages: HashMap<FullyQualifiedName, Option<EntityPath>>,
}

impl ClosedTargets {
    pub fn new(reader: MetaReader) -> Self {
        Self { namespaces: RwLock::default(), is_used: AtomicBool::default(), reader }
    }

    /// The base path of an API that closes `name`, which resolves to the action `home`.
    ///
    /// A namespace closes its own actions under every name, and its own names for the actions of others.
    pub fn closing_api(&self, name: &FullyQualifiedName, home: &FullyQualifiedName) -> Option<Arc<str>> {
        if !self.is_used.load(Ordering::Acquire) {
            return None;
        }
        let namespaces = self.namespaces.read();
        let find = |owner: &FullyQualifiedName, action| namespaces.get(&owner.path.namespace)?.actions.get(action);
        let through_binding = || (name != home).then(|| find(name, home).or_else(|| find(name, name))).flatten();
        find(home, home).or_else(through_binding).cloned()
    }

    /// Whether what is closed depends on the package or binding `name`.
    pub fn depends_on(&self, name: &FullyQualifiedName) -> bool {
        self.namespaces.read().get(&name.path.namespace).is_some_and(|closed| closed.packages.contains_key(name))
    }

    /// Derives anew what `apis`, which are all those of `namespace`, close. Blocks.
    pub fn update(&self, namespace: &EntityName, apis: &[Arc<Api>]) {
        let closed = self.derive(apis);
        let mut namespaces = self.namespaces.write();
        if closed.actions.is_empty() {
            namespaces.remove(namespace);
        } else {
            namespaces.insert(namespace.clone(), closed);
        }
        self.is_used.store(!namespaces.is_empty(), Ordering::Release);
    }

    /// The namespaces that close anything.
    pub fn namespaces(&self) -> Vec<EntityName> {
        self.namespaces.read().keys().cloned().collect()
    }

    fn derive(&self, apis: &[Arc<Api>]) -> Closed {
        let mut closed = Closed::default();
        for api in apis {
            for target in api.definition.closed_targets(&api.namespace) {
                let provider = target.package().and_then(|package| {
                    closed.packages.entry(package).or_insert_with_key(|package| self.provider(package)).clone()
                });
                let home = provider.map(|path| FullyQualifiedName::new(path, target.name.clone()));
                for name in home.into_iter().chain([target.clone()]) {
                    closed.actions.entry(name).or_insert_with(|| Arc::clone(&api.definition.base_path));
                }
            }
        }
        closed
    }

    fn provider(&self, package: &FullyQualifiedName) -> Option<EntityPath> {
        match read_entity(&self.reader, package) {
            Ok(Some(Entity::Package(package))) => package.binding.map(|it| EntityPath::package(it.namespace, it.name)),
            Ok(_) => None,
            Err(error) => {
                tracing::error!(%package, %error, "failed to read the package of an API's target");
                None
            }
        }
    }
}

/// Blocks.
fn read_entity(reader: &MetaReader, name: &FullyQualifiedName) -> Result<Option<Entity>, EntityError> {
    reader.get(&MetaKey::Entity(name.clone()))?.map(|stored| decode(name, &stored.value)).transpose()
}

impl Gateway {
    /// The base path of an API that closes the own URL or the host names of `name`, which resolves to the action `home`.
    pub fn closing_api(&self, name: &FullyQualifiedName, home: &FullyQualifiedName) -> Option<Arc<str>> {
        self.0.table.closed.closing_api(name, home).filter(|_| self.0.groups.has_level(LEVEL))
    }

    /// The actions that the APIs of `namespace` close, each with the base path of such an API.
    pub fn closed_actions(&self, namespace: &EntityName) -> BTreeMap<FullyQualifiedName, Arc<str>> {
        if !self.0.groups.has_level(LEVEL) {
            return BTreeMap::new();
        }
        let namespaces = self.0.table.closed.namespaces.read();
        namespaces.get(namespace).into_iter().flat_map(|closed| closed.actions.clone()).collect()
    }
}
