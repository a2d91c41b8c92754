//! The HTTP server.

use std::{
    net::{SocketAddr, TcpListener},
    time::Duration,
};

use actix_http::{Extensions, HttpService, error::DispatchError};
use actix_server::ServerBuilder;
use actix_service::{Service, ServiceFactoryExt, apply_fn_factory, fn_service, map_config};
use actix_web::{
    App,
    dev::{AppConfig, Server},
    web::{self, Data},
};
use protocol::ByteSize;
use tokio::{net::TcpStream, sync::watch};

use super::{
    ApiState, DashboardListener, answer,
    body::BodyBudget,
    connection::{Guarded, Timeouts},
    listeners::Listeners,
    proxies::TrustedProxies,
    tls::{Acceptor, Encrypted, Stream, TlsListener, set_forwarded_proto},
};
use crate::config::{Http, Proxy};

/// Memory for large bodies; about three of the largest action uploads at once, each of which takes three times its size.
const LARGE_BODIES: ByteSize = ByteSize::mib(160);
/// Seconds that open connections get to end when the server stops.
const SHUTDOWN_SECONDS: u64 = 5;
/// Time for a client that is still sending a rejected body to read the response.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves the API on the plain, TLS and dashboard listeners. The server runs once it is awaited or spawned on an actix
/// system, and stops through its handle only. [`Listeners`] closes the sockets before that.
///
/// # Errors
/// If a listener cannot be used.
pub(crate) fn start_server(
    config: &Http,
    proxy: &Proxy,
    state: ApiState,
    listeners: Vec<TcpListener>,
    tls: Option<TlsListener>,
    dashboard: Option<DashboardListener>,
) -> std::io::Result<(Server, Listeners)> {
    let closing = watch::Sender::new(false);
    let tls = tls.map(|TlsListener { socket, config, handshakes }| {
        (socket, Some(Acceptor { tls: config.into(), handshakes, closing: closing.subscribe() }), None)
    });
    let dashboard = dashboard.map(|DashboardListener { socket, is_encrypted, dashboard }| {
        let acceptor = tls.as_ref().filter(|_| is_encrypted).and_then(|(_, acceptor, _)| acceptor.clone());
        (socket, acceptor, Some(dashboard))
    });
    let plain = listeners.into_iter().map(|socket| (socket, None, None));
    let listeners: Vec<_> = plain.chain(tls).chain(dashboard).collect();
    let sockets = listeners.iter().map(|(socket, ..)| socket.try_clone()).collect::<Result<_, _>>()?;
    let metrics = state.metrics.clone();
    let (state, bodies) = (Data::new(state), Data::new(BodyBudget::new(LARGE_BODIES, config.body_timeout)));
    let timeouts = Timeouts { head: config.head_timeout, answer: config.body_timeout };
    let keep_alive = config.keep_alive;
    let mut server = ServerBuilder::new()
        .workers(config.workers)
        .max_concurrent_connections(connections_per_worker(config, descriptors()))
        .disable_signals()
        .shutdown_timeout(SHUTDOWN_SECONDS);
    let stopping = server.graceful_shutdown_signal();
    for (listener, acceptor, dashboard) in listeners {
        let (state, bodies, stopping) = (state.clone(), bodies.clone(), stopping.clone());
        let (metrics, closing, trusted) = (metrics.clone(), closing.clone(), proxy.trusted_proxies.clone());
        // Connections inherit this. Nagle's algorithm would hold a stream's chunk until the last one is acknowledged.
        rustix::net::sockopt::set_tcp_nodelay(&listener, true)?;
        // Equivalent to `actix_web::HttpServer`, with each connection wrapped in `Guarded`.
        server = server.listen("api", listener, move || {
            let app = App::new()
                .app_data(state.clone())
                .app_data(bodies.clone())
                .app_data(TrustedProxies(trusted.clone()))
                .configure(|app| dashboard.iter().for_each(|dashboard| _ = app.app_data(dashboard.clone())))
                .default_service(web::to(answer))
                .wrap_fn(|mut request, routes| {
                    set_forwarded_proto(&mut request);
                    routes.call(request)
                });
            // Relay the server's own signal, so that each connection polls only one.
            let (stopping, relay) = (stopping.clone(), closing.clone());
            actix_web::rt::spawn(async move {
                stopping.notified().await;
                relay.send_replace(true);
            });
            let closing = closing.clone();
            let http = HttpService::build()
                .graceful_shutdown_signal(move || {
                    let mut closing = closing.subscribe();
                    // Cannot fail while the service exists, as it holds a sender.
                    async move { drop(closing.wait_for(|closing| *closing).await) }
                })
                .keep_alive(keep_alive)
                // Disabled: `Guarded` applies a timeout to every head.
                .client_request_timeout(Duration::ZERO)
                .client_disconnect_timeout(DISCONNECT_TIMEOUT)
                .on_connect_ext(|connection: &Guarded, of_connection: &mut Extensions| {
                    of_connection.insert(connection.requests());
                    if connection.is_encrypted() {
                        of_connection.insert(Encrypted);
                    } else if let Some(address) = connection.local_address() {
                        of_connection.insert(super::kv::LocalAddress(address));
                    }
                })
                .h1(map_config(app, |()| AppConfig::default()));
            // An upgraded connection continues in the same future, so that it still counts against the limit.
            let http = apply_fn_factory(http, |(connection, peer): (Guarded, Option<SocketAddr>), http| {
                let requests = connection.requests();
                let served = Box::pin(http.call((connection, peer)));
                async move {
                    let outcome = served.await;
                    let Some(upgraded) = requests.take_upgraded() else { return outcome };
                    drop(requests);
                    upgraded.await;
                    Ok(())
                }
            });
            let (metrics, acceptor) = (metrics.clone(), acceptor.clone());
            // actix-server counts a connection against its limit from here on, which includes the handshake.
            fn_service(move |stream: TcpStream| {
                let (counted, acceptor) = (metrics.connected(), acceptor.clone());
                async move {
                    let peer = stream.peer_addr().ok();
                    let connection = match acceptor {
                        // Boxed to keep the TLS state out of every plain connection's future.
                        Some(acceptor) => Box::pin(acceptor.accept(stream, timeouts, counted)).await?,
                        None => Guarded::new(Stream::Plain(stream), timeouts, counted),
                    };
                    Ok::<_, DispatchError>((connection, peer))
                }
            })
            .and_then(http)
        })?;
    }
    let server = server.run();
    let listeners = Listeners { server: server.handle(), sockets, closing, metrics };
    Ok((server, listeners))
}

/// The configured limit, capped so that half of the file `descriptors` remain for other uses: the node exits if its
/// database cannot open a file.
fn connections_per_worker(config: &Http, descriptors: u64) -> usize {
    let most = usize::try_from(descriptors / 2).unwrap_or(usize::MAX) / config.workers;
    if most < config.connections_per_worker {
        tracing::info!(
            descriptors,
            connections = most * config.workers,
            "open file limit allows fewer connections than configured; raise the hard limit (ulimit -Hn)"
        );
    }
    config.connections_per_worker.min(most).max(1)
}

/// The open file limit, which the node has already raised as far as it can.
pub(crate) fn descriptors() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_descriptors_to_the_rest() {
        let config = Http {
            api_addr: ([127, 0, 0, 1], 0).into(),
            workers: 4,
            connections_per_worker: 100,
            keep_alive: Duration::ZERO,
            head_timeout: Duration::ZERO,
            body_timeout: Duration::ZERO,
        };
        for (descriptors, connections) in [(u64::MAX, 100), (800, 100), (792, 99), (4, 1)] {
            assert_eq!(connections_per_worker(&config, descriptors), connections, "{descriptors}");
        }
    }
}
