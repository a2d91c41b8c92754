//! The HTTP server.

use std::{
    future::ready,
    io,
    net::{SocketAddr, TcpListener},
    rc::Rc,
    time::Duration,
};

use actix_http::{Extensions, HttpService, Request};
use actix_server::ServerBuilder;
use actix_service::{IntoServiceFactory, Service, ServiceFactory, fn_factory, fn_service};
use actix_web::{
    App,
    body::BoxBody,
    dev::{AppConfig, Server},
    web::{self, Data},
};
use tokio::{net::TcpStream, sync::watch};

use super::{
    client::ClientConnection,
    connection::{Guarded, Timeouts},
    http2::{Http2Server, Routes},
    listeners::Listeners,
    proxies::{TrustedHeaders, TrustedProxies},
    relay,
    tls::{Accepted, Acceptor, Stream, TlsListener, set_forwarded_proto},
};
use crate::{
    api::{ApiState, Dashboard, DashboardListener, answer, request::body::BodyBudget},
    config::{Http, Proxy, machine::Machine},
};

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
) -> io::Result<(Server, Listeners)> {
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
    let (state, bodies) =
        (Data::new(state), Data::new(BodyBudget::new(Machine::detect().large_bodies(), config.body_timeout)));
    let timeouts = Timeouts { head: config.head_timeout, answer: config.body_timeout };
    let plain = Endpoint {
        state,
        bodies,
        proxy: proxy.clone(),
        dashboard: None,
        acceptor: None,
        timeouts,
        keep_alive: config.keep_alive,
        closing: closing.clone(),
    };
    actix_web::rt::spawn(relay::serve(plain.state.groups.clone(), plain.clone().into_routes()));
    let mut server = ServerBuilder::new()
        .workers(config.workers)
        .max_concurrent_connections(connections_per_worker(config, descriptors()))
        .disable_signals()
        .shutdown_timeout(SHUTDOWN_SECONDS);
    let stopping = server.graceful_shutdown_signal();
    for (listener, acceptor, dashboard) in listeners {
        let endpoint = Endpoint { dashboard, acceptor, ..plain.clone() };
        let stopping = stopping.clone();
        // Connections inherit this. Nagle's algorithm would hold a stream's chunk until the last one is acknowledged.
        rustix::net::sockopt::set_tcp_nodelay(&listener, true)?;
        server = server.listen("api", listener, move || {
            // Relay the server's own signal, so that each connection polls only one.
            let (stopping, relay) = (stopping.clone(), endpoint.closing.clone());
            actix_web::rt::spawn(async move {
                stopping.notified().await;
                relay.send_replace(true);
            });
            let endpoint = endpoint.clone();
            fn_factory::<_, (), _, TcpStream, _, ()>(move || endpoint.clone().into_service())
        })?;
    }
    let server = server.run();
    let listeners = Listeners { server: server.handle(), sockets, closing, metrics };
    Ok((server, listeners))
}

/// What a worker thread needs to serve one listener.
#[derive(Clone)]
struct Endpoint {
    state: Data<ApiState>,
    bodies: Data<BodyBudget>,
    proxy: Proxy,
    dashboard: Option<Dashboard>,
    acceptor: Option<Acceptor>,
    timeouts: Timeouts,
    keep_alive: Duration,
    closing: watch::Sender<bool>,
}

impl Endpoint {
    /// The service that serves a connection. actix-server counts the connection against its limit until the service's
    /// future ends, which includes the handshake and what follows an upgrade.
    async fn into_service(self) -> Result<impl Service<TcpStream, Response = (), Error = io::Error>, ()> {
        let routes = Rc::new(self.clone().into_routes().await?);
        let Self { state, acceptor, timeouts, keep_alive, closing, .. } = self;
        let http2 = Http2Server { routes: Rc::clone(&routes), timeouts, keep_alive, closing: closing.subscribe() };
        let http1 = http1_service(routes, keep_alive, closing).await?;
        let shared = Rc::new((acceptor, http1, http2));
        Ok(fn_service::<_, _, TcpStream, (), io::Error, ()>(move |stream: TcpStream| {
            let (counted, shared) = (state.metrics.connected(), Rc::clone(&shared));
            // Each step is boxed, so that a connection holds only the state of its current one.
            async move {
                let (acceptor, http1, http2) = &*shared;
                let peer = stream.peer_addr().ok();
                let accepted = match acceptor {
                    Some(acceptor) => Box::pin(acceptor.clone().accept(stream, timeouts, counted)).await?,
                    None => Accepted::Http1(Box::new(Guarded::new(Stream::Plain(stream), timeouts, counted))),
                };
                match accepted {
                    Accepted::Http1(connection) => serve_http1(http1, connection, peer).await,
                    Accepted::Http2 { stream, deadline, counted } => {
                        Box::pin(http2.serve(stream, peer, deadline)).await;
                        drop(counted);
                    }
                }
                Ok::<(), io::Error>(())
            }
        }))
    }

    async fn into_routes(self) -> Result<impl Routes, ()> {
        let Self { state, bodies, proxy, dashboard, .. } = self;
        let app = App::new()
            .app_data(state)
            .app_data(bodies)
            .app_data(TrustedProxies(proxy.trusted_proxies))
            .app_data(TrustedHeaders(proxy.trusted_headers))
            .configure(|app| dashboard.into_iter().for_each(|dashboard| _ = app.app_data(dashboard)))
            .default_service(web::to(answer))
            .wrap_fn(|mut request, routes| {
                set_forwarded_proto(&mut request);
                routes.call(request)
            });
        app.into_factory().new_service(AppConfig::default()).await
    }
}

/// A connection and its peer, as actix-http takes them.
type Http1Connection = (Guarded, Option<SocketAddr>);

/// Equivalent to `actix_web::HttpServer`, with each connection wrapped in [`Guarded`].
async fn http1_service<S: Routes>(
    routes: Rc<S>,
    keep_alive: Duration,
    closing: watch::Sender<bool>,
) -> Result<impl Service<Http1Connection>, ()> {
    let routes = fn_factory::<_, (), Rc<S>, Request, _, ()>(move || ready(Ok(Rc::clone(&routes))));
    let factory = HttpService::build()
        .graceful_shutdown_signal(move || {
            let mut closing = closing.subscribe();
            // Cannot fail while the service exists, as it holds a sender.
            async move { drop(closing.wait_for(|closing| *closing).await) }
        })
        .keep_alive(keep_alive)
        // Disabled: `Guarded` applies a timeout to every head.
        .client_request_timeout(Duration::ZERO)
        .client_disconnect_timeout(DISCONNECT_TIMEOUT)
        .on_connect_ext(|connection: &Guarded, data: &mut Extensions| {
            data.insert(ClientConnection::Http1 {
                requests: connection.requests(),
                is_encrypted: connection.is_encrypted(),
                local_address: connection.local_address(),
            });
        })
        .h1::<_, BoxBody>(routes);
    factory.new_service(()).await
}

async fn serve_http1(service: &impl Service<Http1Connection>, connection: Box<Guarded>, peer: Option<SocketAddr>) {
    let requests = connection.requests();
    let served = Box::pin(service.call((*connection, peer)));
    // An error means that the connection has failed or was upgraded.
    let _ = served.await;
    let upgraded = requests.take_upgraded();
    drop(requests);
    if let Some(upgraded) = upgraded {
        upgraded.await;
    }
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
