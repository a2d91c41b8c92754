//! Binds, opens and serves the sockets of the public API.

use std::{
    io::ErrorKind,
    net::{SocketAddr, TcpListener},
    os::fd::OwnedFd,
    sync::Arc,
};

use actix_web::dev::Server;
use rustix::net;
use whisp_records::activations::query::Activations;

use super::{NodeError, Shared, dashboard, execution::Execution, features::Features, sockets, tls::Tls};
use crate::{
    admin::{AdminState, remote::Remote, tls::TlsSource},
    api::{self, ActivationStats, ApiState, DashboardListener, Listeners, Services, Serving, TlsListener},
    config::NodeConfig,
};

/// Sockets that listen, but are not served yet.
pub(super) struct OpenSockets {
    plain: Vec<TcpListener>,
    tls: Option<TlsListener>,
    dashboard: Option<DashboardListener>,
}

/// Also returns the address, because the configured port may be 0.
pub(super) fn bind(config: &NodeConfig) -> Result<(OwnedFd, SocketAddr), NodeError> {
    let bound = sockets::bind(config.http.api_addr)?;
    let api_addr = net::getsockname(&bound).and_then(SocketAddr::try_from);
    let api_addr = api_addr.map_err(|error| NodeError::io("cannot get the API address")(error.into()))?;
    Ok((bound, api_addr))
}

/// Opens the sockets without TLS, which containers use.
pub(super) fn listen_plain(shared: &Shared<'_>, bound: OwnedFd) -> Result<Vec<TcpListener>, NodeError> {
    let Shared { api_addr, api_host, .. } = *shared;
    let mut plain = vec![sockets::open(bound, api_addr)?];
    if api_host.ip() != api_addr.ip() && !api_addr.ip().is_unspecified() {
        // The only address on this host that containers can reach.
        match sockets::listen(api_host) {
            Ok(listener) => plain.push(listener),
            Err(NodeError::Listen { address, source }) if source.kind() == ErrorKind::AddrInUse => {
                return Err(NodeError::ActionsAddressTaken { address, source });
            }
            Err(error) if api_host.ip().is_loopback() => {
                tracing::warn!(%error, "actions cannot call the API");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(plain)
}

pub(super) fn listen(
    shared: &Shared<'_>,
    plain: Vec<TcpListener>,
    tls: Option<Tls>,
    dashboard: Option<dashboard::Bound>,
    tls_source: Option<&TlsSource>,
) -> Result<OpenSockets, NodeError> {
    let tls = tls.map(Tls::listen).transpose()?;
    let dashboard = dashboard.map(|bound| bound.listen(shared.public_url, tls_source)).transpose()?;
    Ok(OpenSockets { plain, tls, dashboard })
}

/// Requests are answered once the returned server is spawned.
pub(super) fn start(
    shared: &Shared<'_>,
    execution: &Execution,
    features: Features,
    admin: &AdminState,
    serving: &Serving,
    sockets: OpenSockets,
) -> Result<(Server, Listeners), NodeError> {
    let Shared { config, cluster, .. } = *shared;
    let services = Services {
        activation_stats: ActivationStats::new(&cluster.settings, features.call_counts),
        admin: Remote::new(admin.clone(), execution.backend.gateway().is_some_and(|ip| ip.is_loopback())),
        builds: execution.builds.clone(),
        certificates: admin.tls.as_ref().map(|tls| tls.certificates.clone()),
        grants: execution.grants.clone(),
        apps: features.apps,
        cancellations: features.cancellations,
        feeds: features.feeds,
        notifier: features.notifier,
        signatures: Default::default(),
        gateway: features.gateway,
        idempotency: features.idempotency,
        kv: features.kv,
        unanswered_requests: features.unanswered_requests,
        maps: features.maps,
        delay_quota: features.delay_quota,
        prefetcher: features.prefetcher,
        sso: features.sso,
        usage: features.usage,
        serves_metrics: config.metrics.on_api,
        monitors: api::Monitors::new(config),
        plain_http: (!config.proxy.unsafe_public_plain_http)
            .then(|| api::PlainHttp { containers_gateway: execution.backend.gateway() }),
    };
    let state = ApiState {
        entities: execution.entities.clone(),
        activations: Activations::new(cluster.groups.clone()),
        invoker: execution.invoker.clone(),
        keys: Arc::clone(&execution.keys),
        registry: Arc::clone(&admin.registry),
        metrics: features.http_metrics,
        serving: serving.clone(),
        groups: cluster.groups.clone(),
        isolated_serving: config.cluster.isolated_serving,
        services,
    };
    api::start_server(&config.http, &config.proxy, state, sockets.plain, sockets.tls, sockets.dashboard)
        .map_err(NodeError::io("cannot serve the API"))
}
