//! The parts of the node that handlers use.

use std::{sync::Arc, time::Duration};

use prometheus_client::registry::Registry;
use whisp_cluster::raft::Groups;
use whisp_entities::{Entities, auth::Authenticator};
use whisp_invoke::Invoker;
use whisp_records::activations::query::Activations;

use super::{HttpMetrics, Serving};

/// State shared by the API's handlers. A new part belongs in [`Services`].
pub(crate) struct ApiState {
    pub entities: Entities,
    pub activations: Activations,
    pub invoker: Invoker,
    pub keys: Arc<Authenticator>,
    pub registry: Arc<Registry>,
    pub metrics: HttpMetrics,
    pub serving: Serving,
    pub groups: Groups,
    /// How long known actions can still be invoked while the cluster has no leader.
    pub isolated_serving: Duration,
    pub services: Services,
}

/// The parts that single features need.
pub(crate) struct Services {
    pub activation_stats: super::ActivationStats,
    pub admin: crate::admin::remote::Remote,
    pub apps: super::AppService,
    pub builds: super::whisp::builds::Builds,
    pub cancellations: super::CancellationMetrics,
    /// `None` without a TLS listener.
    pub certificates: Option<whisp_tls::Certificates>,
    pub delay_quota: whisp_invoke::DelayQuota,
    pub feeds: whisp_feeds::Feeds,
    pub idempotency: super::Idempotency,
    pub unanswered_requests: whisp_invoke::UnansweredRequests,
    pub gateway: whisp_gateway::Gateway,
    pub grants: whisp_invoke::grants::Grants,
    pub kv: Arc<whisp_state::Kv>,
    pub maps: whisp_invoke::maps::Maps,
    pub notifier: crate::notifications::Notifier,
    pub prefetcher: Arc<whisp_invoke::Prefetcher>,
    pub signatures: crate::incidents::SignatureReports,
    pub sso: crate::sso::Sso,
    pub usage: whisp_records::usage::Reports,
    /// `metrics.on_api`.
    pub serves_metrics: bool,
    pub monitors: super::Monitors,
    /// `None` with `http.unsafe_public_plain_http`.
    pub plain_http: Option<super::PlainHttp>,
}

impl ApiState {
    /// Prepares this node for the first call of `action`, which it has just stored.
    pub(super) async fn prefetch(&self, action: &protocol::entity::Action) {
        self.services.prefetcher.after_put(action).await;
    }
}
