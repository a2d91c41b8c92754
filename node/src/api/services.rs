//! Parts of the node that only some routes need.

use actix_web::{HttpRequest, web::Data};

/// Complements [`AppState`](super::AppState), whose fields are all public and so cannot grow. A program that calls
/// [`serve`](super::serve) itself has none of these parts, and their routes answer 404.
pub(crate) struct Services {
    pub activation_stats: super::ActivationStats,
    pub admin: crate::admin::remote::Remote,
    pub cancellations: super::CancellationMetrics,
    pub feeds: whisp_feeds::Feeds,
    pub idempotency: super::Idempotency,
    pub gateway: whisp_gateway::Gateway,
    pub usage: crate::usage::Reports,
    /// `metrics.on_api`.
    pub serves_metrics: bool,
}

impl Services {
    pub(super) fn of(request: &HttpRequest) -> Option<&Self> {
        request.app_data::<Data<Self>>().map(Data::get_ref)
    }
}
