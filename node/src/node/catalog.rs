//! Connects the built-in packages to the node's backend, feeds and cluster.

use std::sync::Arc;

use async_trait::async_trait;
use protocol::EntityName;
use serde_json::{Map, Value};
use whisp_catalog::{Catalog, CatalogConfig, Deleted, FeedLifecycle};
use whisp_containers::backend::Backend;
use whisp_egress::Egress;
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

pub(super) async fn start(shared: &Shared<'_>, catalog: Arc<Catalog>, feeds: &Feeds) {
    catalog.serve_feeds(Arc::new(Lifecycle(feeds.clone())));
    if shared.config.catalog.install {
        let deleted = if shared.config.catalog.restore { Deleted::Restore } else { Deleted::Keep };
        whisp_catalog::install(shared.groups, deleted, shared.work).await;
    }
}

struct Lifecycle(Feeds);

#[async_trait]
impl FeedLifecycle for Lifecycle {
    async fn handle(&self, action: &str, namespace: &EntityName, parameters: &Map<String, Value>) -> Value {
        let (Ok(result) | Err(result)) = self.0.lifecycle(action, namespace, parameters).await;
        result
    }
}
