//! Connects the built-in packages to the node's backend, feeds and cluster.

use std::sync::Arc;

use protocol::EntityName;
use serde_json::{Map, Value};
use whisp_base::{clock, task::boxed};
use whisp_catalog::{Catalog, CatalogConfig, Deleted, FeedLifecycle};
use whisp_cluster::audit::{Actor, acting};
use whisp_containers::backend::Backend;
use whisp_egress::Egress;
use whisp_entities::auth::Authenticator;
use whisp_feeds::Feeds;

use super::Shared;
use crate::config::NodeConfig;

/// Returns the catalog, and the same as the backend that replaces `backend`.
pub(super) fn wrap(
    backend: Arc<dyn Backend>,
    egress: &Egress,
    config: &NodeConfig,
    public_url: &str,
) -> (Arc<Catalog>, Arc<dyn Backend>) {
    // A burst of invocations must leave workers for the connectors of feeds.
    let max_workers = config.egress.max_workers.div_ceil(2);
    let config = CatalogConfig { egress: egress.clone(), max_workers, public_url: public_url.to_owned() };
    let catalog = Arc::new(Catalog::new(backend, config));
    (Arc::clone(&catalog), catalog)
}

pub(super) async fn start(shared: &Shared<'_>, catalog: &Catalog, feeds: &Feeds, keys: &Arc<Authenticator>) {
    catalog.serve_feeds(Arc::new(Lifecycle { feeds: feeds.clone(), keys: Arc::clone(keys) }));
    if shared.config.catalog.install {
        let deleted = if shared.config.catalog.restore { Deleted::Restore } else { Deleted::Keep };
        whisp_catalog::install(&shared.cluster.groups, deleted, shared.work).await;
    }
}

struct Lifecycle {
    feeds: Feeds,
    keys: Arc<Authenticator>,
}

impl Lifecycle {
    /// An invocation has no client address, and names its caller only by the argument `authKey`, which is optional.
    fn actor(&self, action: &str, namespace: &EntityName, parameters: &Map<String, Value>) -> Actor {
        let text = |name| parameters.get(name).and_then(Value::as_str).unwrap_or_default();
        let (from, request) = ("invocation".to_owned(), format!("{} {action}", text("lifecycleEvent")));
        let caller = self.keys.holder_of(text("authKey"), clock::unix_ms());
        match caller.filter(|caller| caller.identity.namespace == *namespace) {
            Some(caller) => self.keys.actor(&caller.identity, from, request),
            None => Actor { namespace: Some(namespace.clone()), who: "unknown".to_owned(), key: None, from, request },
        }
    }
}

#[boxed]
impl FeedLifecycle for Lifecycle {
    async fn handle(&self, action: &str, namespace: &EntityName, parameters: &Map<String, Value>) -> Value {
        let actor = self.actor(action, namespace, parameters);
        let (Ok(result) | Err(result)) = acting(Some(actor), self.feeds.lifecycle(action, namespace, parameters)).await;
        result
    }
}
