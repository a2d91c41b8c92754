//! The routing table: the compiled APIs, custom domains and apps' hosts of all namespaces, as of the last applied entry.

use std::{
    borrow::Cow,
    collections::{HashMap, HashSet},
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::RwLock;
use percent_encoding::percent_decode_str;
use prometheus_client::metrics::gauge::Gauge;
use protocol::{EntityName, FullyQualifiedName, Revision, codec, command::MetaKey, document::Table};
use raft_store::{MetaChange, MetaReader, StoreError};
use whisp_api_spec::swagger::{ANY, Definition, Operation, paths::MAX_SEGMENTS};
use whisp_cluster::data_key::DataKey;

use crate::{
    closed::ClosedTargets,
    domains::Grant,
    hosts::{AppHost, Claim, HostNames, Route, stored::CLAIMS},
    policy::ApiId,
    stored::{StoredApi, split_key},
};

/// An API that is being served.
pub struct Api {
    pub id: ApiId,
    pub namespace: EntityName,
    pub updated_ms: u64,
    pub definition: Definition,
    pub revision: Revision,
}

/// The API that a request belongs to.
pub struct Resolution {
    pub api: Arc<Api>,
    /// The operation's index, if a path matched, and whether it has the method.
    found: Option<Option<usize>>,
    /// Where the part of the request's path begins that the operation's path does not cover.
    rest: usize,
}

/// What a request matches within its API.
pub enum Matched<'a> {
    /// An operation, and the rest of the request's path.
    Operation(&'a Operation, &'a str),
    /// A path that lacks the method.
    Path,
    /// Only the base path.
    BasePath,
}

impl Resolution {
    /// `path` is the one that was resolved.
    pub fn matched<'a>(&'a self, path: &'a str) -> Matched<'a> {
        match self.found {
            Some(Some(index)) => Matched::Operation(&self.api.definition.operations[index], &path[self.rest..]),
            Some(None) => Matched::Path,
            None => Matched::BasePath,
        }
    }
}

pub(crate) struct RoutingTable {
    state: RwLock<State>,
    /// Spares every request the lock while no domain is granted.
    has_domains: AtomicBool,
    /// The same for the host names of apps.
    has_hosts: AtomicBool,
    pub closed: ClosedTargets,
    routes: Gauge,
    reader: MetaReader,
    key: DataKey,
}

#[derive(Default)]
struct State {
    /// By namespace and base path.
    apis: HashMap<String, HashMap<String, Arc<Api>>>,
    domains: HashMap<String, EntityName>,
    /// By label or domain.
    hosts: HashMap<String, Route>,
    routes: usize,
}

impl RoutingTable {
    /// An empty table, which loads itself when it observes [`MetaChange::Reset`].
    pub fn new(reader: MetaReader, key: DataKey, routes: Gauge) -> Self {
        let (has_domains, has_hosts) = Default::default();
        let closed = ClosedTargets::new(reader.clone());
        Self { state: RwLock::default(), has_domains, has_hosts, closed, routes, reader, key }
    }

    /// Finds the longest match for an undecoded `path` among the APIs of `namespace`. Of equally long ones, the one
    /// with the longer base path wins.
    pub fn resolve(&self, namespace: &str, method: &str, path: &str) -> Option<Resolution> {
        let raw = || path.split('/').skip(1);
        let decoded = raw().take(2 * MAX_SEGMENTS).map(|segment| percent_decode_str(segment).decode_utf8_lossy());
        let segments: Vec<Cow<'_, str>> = decoded.collect();
        let state = self.state.read();
        let apis = state.apis.get(namespace)?;
        let (mut best, mut best_length) = (None, None);
        let mut base_path = String::with_capacity(path.len());
        for depth in 0..=segments.len().min(MAX_SEGMENTS) {
            if let Some(api) = apis.get(if depth == 0 { "/" } else { &base_path }) {
                let found = api.definition.router.find(&segments[depth..]);
                let length = found.map(|(length, _)| depth + length);
                if length >= best_length {
                    (best, best_length) = (Some((api, found.map(|(_, operations)| operations))), length);
                }
            }
            match segments.get(depth) {
                // An encoded slash separates no segments.
                Some(segment) if !segment.is_empty() && !segment.contains('/') => base_path.extend(["/", segment]),
                _ => break,
            }
        }
        let (api, operations) = best?;
        let with_method = |operations: &[usize], method: &str| {
            operations.iter().copied().find(|index| api.definition.operations[*index].method == method)
        };
        Some(Resolution {
            api: Arc::clone(api),
            found: operations
                .map(|operations| with_method(operations, method).or_else(|| with_method(operations, ANY))),
            rest: raw().take(best_length.unwrap_or(0)).map(|segment| 1 + segment.len()).sum(),
        })
    }

    pub fn has_apis(&self, namespace: &str) -> bool {
        self.state.read().apis.contains_key(namespace)
    }

    /// The namespaces that have APIs.
    pub fn namespaces(&self) -> Vec<EntityName> {
        let state = self.state.read();
        state.apis.values().filter_map(|apis| Some(apis.values().next()?.namespace.clone())).collect()
    }

    /// The APIs of `namespace`, by base path.
    pub fn apis(&self, namespace: &EntityName) -> Vec<Arc<Api>> {
        let state = self.state.read();
        let mut apis: Vec<_> =
            state.apis.get(namespace.as_str()).into_iter().flat_map(HashMap::values).cloned().collect();
        apis.sort_by(|one, other| one.definition.base_path.cmp(&other.definition.base_path));
        apis
    }

    pub fn has_domains(&self) -> bool {
        self.has_domains.load(Ordering::Acquire)
    }

    pub fn domain_owner(&self, domain: &str) -> Option<EntityName> {
        self.state.read().domains.get(domain).cloned()
    }

    /// The domains of `namespace`, sorted.
    pub fn domains(&self, namespace: &EntityName) -> Vec<String> {
        let state = self.state.read();
        let owned = state.domains.iter().filter(|(_, owner)| *owner == namespace);
        let mut domains: Vec<_> = owned.map(|(domain, _)| domain.clone()).collect();
        domains.sort();
        domains
    }

    pub fn has_hosts(&self) -> bool {
        self.has_hosts.load(Ordering::Acquire)
    }

    /// What serves `host`, which has a dot and is not a name of the cluster.
    pub fn app_at(&self, host: &str, names: &HostNames) -> Option<AppHost> {
        let (state, label) = (self.state.read(), names.label_of(host));
        let labelled = label.and_then(|label| state.hosts.get(label));
        let route = match state.domains.get(host) {
            // A label that was claimed under another apps domain cannot take a granted domain.
            Some(owner) => state.hosts.get(host).or(labelled).filter(|route| route.namespace == *owner)?,
            // Clients may address the API by any name under `localhost`.
            None if labelled.is_none() => return label.filter(|_| !names.is_local()).map(|_| AppHost::Unbound),
            None => labelled?,
        };
        Some(route.action.clone().map_or(AppHost::Unbound, AppHost::Bound))
    }

    /// The labels and domains that lead to actions of `namespace`, sorted.
    pub fn hosts(&self, namespace: &EntityName) -> Vec<(String, Arc<FullyQualifiedName>)> {
        let state = self.state.read();
        let owned = state.hosts.iter().filter(|(_, route)| route.namespace == *namespace);
        let mut hosts: Vec<_> = owned.filter_map(|(host, route)| Some((host.clone(), route.action.clone()?))).collect();
        hosts.sort();
        hosts
    }

    /// Follows what was applied. Documents are compiled outside the lock, so that calls do not wait for that.
    pub fn observe(&self, changes: &[MetaChange]) {
        // The namespaces whose closed actions may have changed.
        let mut affected = HashSet::new();
        for change in changes {
            match change {
                MetaChange::Put { key: MetaKey::Document(Table::APIS, key), revision, value } => {
                    let api = self.compile(key, *revision, value);
                    self.update(|state| state.set_api(key, api));
                    affected.extend(EntityName::new(split_key(key).0));
                }
                MetaChange::Deleted(MetaKey::Document(Table::APIS, key)) => {
                    self.update(|state| state.set_api(key, None));
                    affected.extend(EntityName::new(split_key(key).0));
                }
                MetaChange::Put { key: MetaKey::Entity(name), .. } | MetaChange::Deleted(MetaKey::Entity(name))
                    if self.closed.depends_on(name) =>
                {
                    affected.insert(name.path.namespace.clone());
                }
                MetaChange::Put { key: MetaKey::Document(Table::DOMAINS, domain), value, .. } => {
                    self.update(|state| state.set_domain(domain, Some(value)));
                }
                MetaChange::Deleted(MetaKey::Document(Table::DOMAINS, domain)) => {
                    self.update(|state| state.set_domain(domain, None));
                }
                MetaChange::Put { key: MetaKey::Document(Table::APP_HOSTS, key), value, .. } => {
                    self.update(|state| state.set_host(key, Some(value)));
                }
                MetaChange::Deleted(MetaKey::Document(Table::APP_HOSTS, key)) => {
                    self.update(|state| state.set_host(key, None));
                }
                MetaChange::Reset => {
                    let loaded = self.load().unwrap_or_else(|error| {
                        tracing::error!(%error, "failed to read the APIs; none is served");
                        State::default()
                    });
                    self.update(|state| std::mem::replace(state, loaded));
                    affected.extend(self.namespaces().into_iter().chain(self.closed.namespaces()));
                }
                _ => {}
            }
        }
        for namespace in affected {
            self.closed.update(&namespace, &self.apis(&namespace));
        }
    }

    /// `change` returns what it replaced, to be freed after the lock is released.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) {
        let mut state = self.state.write();
        let _replaced = change(&mut state);
        self.has_domains.store(!state.domains.is_empty(), Ordering::Release);
        self.has_hosts.store(!state.hosts.is_empty(), Ordering::Release);
        self.routes.set(state.routes as i64);
        drop(state);
    }

    fn load(&self) -> Result<State, StoreError> {
        let mut state = State::default();
        self.reader.visit_documents(Table::APIS, "", &mut |key, stored| {
            state.set_api(&key, self.compile(&key, stored.revision, &stored.value));
            ControlFlow::Continue(())
        })?;
        self.reader.visit_documents(Table::DOMAINS, "", &mut |domain, stored| {
            state.set_domain(&domain, Some(&stored.value));
            ControlFlow::Continue(())
        })?;
        self.reader.visit_documents(Table::APP_HOSTS, CLAIMS, &mut |key, stored| {
            state.set_host(&key, Some(&stored.value));
            ControlFlow::Continue(())
        })?;
        Ok(state)
    }

    /// `None` for a document that this build cannot serve. It may have policies, so no part of it is served.
    fn compile(&self, key: &str, revision: Revision, bytes: &[u8]) -> Option<Arc<Api>> {
        let compile = || -> Result<Api, Box<dyn std::error::Error>> {
            let (stored, namespace) = (codec::decode::<StoredApi>(bytes)?, EntityName::new(split_key(key).0)?);
            let definition = Definition::compile(&stored.swagger(key, &self.key)?, &namespace)?;
            let id = ApiId::new(&namespace, &stored.id);
            Ok(Api { id, namespace, updated_ms: stored.updated_ms, definition, revision })
        };
        let logged = |error| tracing::error!(api = key, %error, "failed to load an API");
        compile().map(Arc::new).map_err(logged).ok()
    }
}

impl State {
    fn set_api(&mut self, key: &str, api: Option<Arc<Api>>) -> Option<Arc<Api>> {
        let routes = |api: &Option<Arc<Api>>| api.as_ref().map_or(0, |api| api.definition.operations.len());
        let (namespace, base_path) = split_key(key);
        let apis = self.apis.entry(namespace.to_owned()).or_default();
        self.routes += routes(&api);
        let replaced = match api {
            Some(api) => apis.insert(base_path.to_owned(), api),
            None => apis.remove(base_path),
        };
        self.routes -= routes(&replaced);
        if apis.is_empty() {
            self.apis.remove(namespace);
        }
        replaced
    }

    fn set_host(&mut self, key: &str, bytes: Option<&[u8]>) {
        let Some(host) = key.strip_prefix(CLAIMS) else { return };
        self.hosts.remove(host);
        match bytes.map(codec::decode::<Claim>) {
            Some(Ok(claim)) => drop(self.hosts.insert(host.to_owned(), claim.into())),
            Some(Err(error)) => tracing::error!(host, %error, "failed to load an app's host name"),
            None => {}
        }
    }

    fn set_domain(&mut self, domain: &str, bytes: Option<&[u8]>) {
        self.domains.remove(domain);
        match bytes.map(codec::decode::<Grant>) {
            Some(Ok(grant)) => drop(self.domains.insert(domain.to_owned(), grant.namespace)),
            Some(Err(error)) => tracing::error!(domain, %error, "failed to load a domain"),
            None => {}
        }
    }
}
