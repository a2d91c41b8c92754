//! [`Gateway`]: the routing table, the policies and the usage recorder of a node.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use prometheus_client::{metrics::gauge::Gauge, registry::Registry};
use protocol::{EntityName, document::Document};
use tokio::runtime::Handle;
use whisp_api_spec::swagger::paths;
use whisp_base::{live::LiveSetting, metrics::list};
use whisp_cluster::{data_key::DataKey, raft::Groups};

use crate::{
    Api, Recorder, Resolution,
    hosts::HostNames,
    policy::{Policies, Target},
    stored::{StoredApi, api_key},
    table::RoutingTable,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatewayConfig {
    /// Per namespace.
    pub max_apis: u32,
    /// The cluster's URL, without a trailing slash.
    pub public_url: String,
    /// Whether the operator set `public_url`. Otherwise it is a guess, and a request's own host is a better one.
    pub is_public_url_configured: bool,
}

/// The gateway of one node. Cheap to clone.
#[derive(Clone)]
pub struct Gateway(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub config: LiveSetting<GatewayConfig>,
    pub groups: Groups,
    pub key: DataKey,
    pub names: LiveSetting<HostNames>,
    pub table: Arc<RoutingTable>,
    policies: Policies,
    recorder: Recorder,
    /// The write locks of the namespaces that have writers on this node.
    writers: Mutex<HashMap<EntityName, Weak<tokio::sync::Mutex<()>>>>,
}

impl Gateway {
    /// Loads the APIs, which blocks, and follows their changes until `groups` shut down. Usage is stored from `work`.
    pub fn start(
        config: GatewayConfig,
        groups: Groups,
        key: DataKey,
        policies: Policies,
        work: &Handle,
        registry: &mut Registry,
    ) -> Self {
        Self::start_with(config.into(), LiveSetting::default(), groups, key, policies, work, registry)
    }

    pub fn start_with(
        config: LiveSetting<GatewayConfig>,
        names: LiveSetting<HostNames>,
        groups: Groups,
        key: DataKey,
        policies: Policies,
        work: &Handle,
        registry: &mut Registry,
    ) -> Self {
        let routes = Gauge::default();
        list::GATEWAY_ROUTES.register(registry, routes.clone());
        let table = Arc::new(RoutingTable::new(groups.store().meta(), key.clone(), routes));
        let observer = Arc::clone(&table);
        groups.observe_meta(move |changes| observer.observe(changes));
        let recorder = Recorder::new(groups.clone(), work, registry);
        Self(Arc::new(Inner { config, groups, key, names, table, policies, recorder, writers: Mutex::default() }))
    }

    /// After a drain, stores the remaining usage.
    pub async fn stop(&self, drained: bool) {
        self.0.recorder.stop(drained).await;
    }

    pub fn config(&self) -> &GatewayConfig {
        &self.0.config
    }

    pub fn policies(&self) -> &Policies {
        &self.0.policies
    }

    pub fn recorder(&self) -> &Recorder {
        &self.0.recorder
    }

    /// The API of `namespace` that serves `path`, which is undecoded and begins with the base path.
    pub fn resolve(&self, namespace: &str, method: &str, path: &str) -> Option<Resolution> {
        self.0.table.resolve(namespace, method, path)
    }

    pub fn has_apis(&self, namespace: &str) -> bool {
        self.0.table.has_apis(namespace)
    }

    /// The APIs of `namespace`, by base path.
    pub fn apis(&self, namespace: &EntityName) -> Vec<Arc<Api>> {
        self.0.table.apis(namespace)
    }

    /// The API with this base path, or the only one with this name.
    pub fn api(&self, namespace: &EntityName, base_path_or_name: &str) -> Option<Arc<Api>> {
        let apis = self.apis(namespace);
        match select(&apis, base_path_or_name, |api| (&api.definition.base_path, &api.definition.title))[..] {
            [api] => Some(Arc::clone(api)),
            _ => None,
        }
    }

    /// What issuing keys and sharing need to know of an API.
    pub fn policy_target(&self, namespace: &EntityName, base_path_or_name: &str) -> Option<Target> {
        let api = self.api(namespace, base_path_or_name)?;
        let base_path = &*api.definition.base_path;
        Some(Target {
            id: api.id.clone(),
            base_path: base_path.to_owned(),
            url: Self::url(&self.0.config.public_url, namespace, base_path),
            uses_keys: api.definition.policy.uses_keys(),
            unchanged: StoredApi::unchanged(&api_key(namespace, base_path), Some(api.revision)),
        })
    }

    /// The URL of an API at `origin`, without a trailing slash.
    pub fn url(origin: &str, namespace: &EntityName, base_path: &str) -> String {
        format!("{origin}/api/{namespace}{}", base_path.trim_end_matches('/')).replace(' ', "%20")
    }

    pub fn has_domains(&self) -> bool {
        self.0.table.has_domains()
    }

    /// The namespace that the lower-case host name `domain` is granted to.
    pub fn domain_owner(&self, domain: &str) -> Option<EntityName> {
        self.0.table.domain_owner(domain)
    }

    pub fn domains(&self, namespace: &EntityName) -> Vec<String> {
        self.0.table.domains(namespace)
    }

    /// The domains of `namespace` that are not bound to an app.
    pub fn api_domains(&self, namespace: &EntityName) -> Vec<String> {
        self.domains(namespace).into_iter().filter(|domain| self.app_at(domain).is_none()).collect()
    }

    /// The lock that queues this node's writes for `namespace`, so that they conflict only with other nodes' writes.
    pub(crate) fn write_lock(&self, namespace: &EntityName) -> Arc<tokio::sync::Mutex<()>> {
        let mut writers = self.0.writers.lock();
        writers.get(namespace).and_then(Weak::upgrade).unwrap_or_else(|| {
            writers.retain(|_, lock| lock.strong_count() > 0);
            let lock = Arc::default();
            writers.insert(namespace.clone(), Arc::downgrade(&lock));
            lock
        })
    }
}

/// The `apis` that `wanted` means, given their base paths and names. Text without a leading slash is a name, or, if no
/// API has that name, a base path.
pub(crate) fn select<'a, T>(apis: &'a [T], wanted: &str, describe: impl Fn(&'a T) -> (&'a str, &'a str)) -> Vec<&'a T> {
    let named: Vec<_> = apis.iter().filter(|api| !wanted.starts_with('/') && describe(api).1 == wanted).collect();
    if !named.is_empty() {
        return named;
    }
    let base_path = paths::normalized(wanted);
    apis.iter().filter(|api| describe(api).0 == base_path).collect()
}
