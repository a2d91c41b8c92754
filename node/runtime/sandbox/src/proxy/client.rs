//! Opens connections for the client of a relay, with that client's name servers, network namespace and rules.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, ToSocketAddrs},
    sync::Arc,
    time::Duration,
};

use tokio::{
    io::BufReader,
    net::{TcpSocket, TcpStream},
    sync::{Mutex, Semaphore},
    time::timeout,
};
use whisp_base::task;

use super::{
    OutboundProxy,
    hosts::{Target, is_within},
    message::Request,
    route::Route,
};
use crate::{
    control::Order, dns::Resolver, firewall::rules::Policy, loopback::connection_permits, pasta::host_addresses,
    prepared::ControlChannel,
};

/// For a lookup, a TCP connection, and the proxy's answer.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// For a name that the proxy can resolve instead. Company networks often leave queries for outside names unanswered.
const OPTIONAL_LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Each takes a blocking thread, even after its timeout.
const MAX_LOOKUPS_PER_CLIENT: usize = 8;
const MAX_LOOKUPS_OF_SANDBOXES: usize = 64;

/// What the relays of one host's sandboxes share.
#[derive(Debug)]
pub(crate) struct SandboxRelays {
    pub proxy: Arc<OutboundProxy>,
    policy: Policy,
    resolver: Arc<Resolver>,
    connections: Arc<Semaphore>,
    lookups: Arc<Semaphore>,
}

impl SandboxRelays {
    pub fn new(proxy: Arc<OutboundProxy>, policy: Policy, resolver: Arc<Resolver>) -> Self {
        let lookups = Arc::new(Semaphore::new(MAX_LOOKUPS_OF_SANDBOXES));
        Self { proxy, policy, resolver, connections: connection_permits(), lookups }
    }
}

pub(crate) struct Client {
    proxy: Arc<OutboundProxy>,
    kind: Kind,
    lookups: Arc<Semaphore>,
}

enum Kind {
    /// The node itself, whose targets the operator chose.
    Node,
    /// A sandbox on the host's network, which has no rules.
    Unconfined,
    /// The lock keeps requests to init from taking more than one blocking thread.
    Confined { shared: Arc<SandboxRelays>, init: Mutex<ControlChannel> },
}

/// A connection towards a target.
pub(super) struct Upstream {
    pub stream: BufReader<TcpStream>,
    /// Set if it ends at the proxy, which expects an absolute URL and these header lines.
    pub proxy_headers: Option<String>,
}

impl Client {
    pub(super) fn node(proxy: Arc<OutboundProxy>) -> Self {
        Self::new(proxy, Kind::Node)
    }

    pub fn unconfined(proxy: Arc<OutboundProxy>) -> Self {
        Self::new(proxy, Kind::Unconfined)
    }

    pub fn confined(shared: Arc<SandboxRelays>, init: ControlChannel) -> Self {
        Self::new(Arc::clone(&shared.proxy), Kind::Confined { shared, init: Mutex::new(init) })
    }

    fn new(proxy: Arc<OutboundProxy>, kind: Kind) -> Self {
        Self { proxy, kind, lookups: Arc::new(Semaphore::new(MAX_LOOKUPS_PER_CLIENT)) }
    }

    fn shared(&self) -> Option<&SandboxRelays> {
        match &self.kind {
            Kind::Confined { shared, .. } => Some(shared.as_ref()),
            Kind::Node | Kind::Unconfined => None,
        }
    }

    pub(super) fn connection_permits(&self) -> Arc<Semaphore> {
        self.shared().map_or_else(connection_permits, |shared| Arc::clone(&shared.connections))
    }

    /// A refusal by the node's rules is [`io::ErrorKind::PermissionDenied`].
    pub(super) async fn open(&self, request: &Request) -> io::Result<Upstream> {
        let refused = |reason: &str| Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
        let (proxy, target) = (&self.proxy, &request.target);
        let addresses = self.addresses(target).await;
        let own = task::blocking(host_addresses).await??;
        let stream = match proxy.route(target, &addresses, &own, self.shared().map(|shared| &shared.policy)) {
            Route::Direct => BufReader::new(self.connect(&addresses, target.port).await?),
            // Proxies often refuse tunnels to port 80. A sandbox gets one nevertheless, because it could otherwise send
            // the proxy further, unchecked requests, and read the proxy's error pages.
            Route::Proxy if request.plain.is_some() && matches!(self.kind, Kind::Node) => {
                let stream = BufReader::new(proxy.connect().await?);
                return Ok(Upstream { stream, proxy_headers: Some(proxy.authorization.clone()) });
            }
            Route::Proxy => proxy.tunnel(target).await?,
            Route::Pinned(address) => proxy.tunnel(&target.at(address)).await.map_err(|error| {
                io::Error::other(format!("{error} (it is asked by address, unless egress.proxy_hosts lists the name)"))
            })?,
            Route::Denied => return refused("the node's network rules deny it"),
            Route::Unresolved => {
                return refused(
                    "the node cannot resolve the name, and its setting egress.proxy_hosts does not list it",
                );
            }
        };
        Ok(Upstream { stream, proxy_headers: None })
    }

    /// Empty if the lookup fails.
    async fn addresses(&self, target: &Target) -> Vec<IpAddr> {
        if let Some(address) = target.address() {
            return vec![address];
        }
        let name = target.host.to_string();
        if is_within(&name, "localhost") {
            return vec![Ipv4Addr::LOCALHOST.into()];
        }
        let is_trusted = self.shared().is_none_or(|shared| self.proxy.is_trusted(target, &shared.policy));
        let is_optional = is_trusted && !self.proxy.is_exempt(target);
        let limit = if is_optional { OPTIONAL_LOOKUP_TIMEOUT } else { STEP_TIMEOUT };
        timeout(limit, self.look_up(name)).await.ok().flatten().unwrap_or_default()
    }

    async fn look_up(&self, name: String) -> Option<Vec<IpAddr>> {
        let own_permit = Arc::clone(&self.lookups).acquire_owned().await.ok()?;
        let shared_permit = match self.shared() {
            Some(shared) if shared.resolver.is_configured() => return shared.resolver.addresses(&name).await,
            Some(shared) => Some(Arc::clone(&shared.lookups).acquire_owned().await.ok()?),
            None => None,
        };
        let found = task::blocking(move || {
            let _permits = (own_permit, shared_permit);
            (name, 0).to_socket_addrs()
        });
        let found = found.await.ok()?.ok()?.map(|address| address.ip());
        // Sandboxes have no IPv6.
        Some(found.filter(|address| address.is_ipv4() || self.shared().is_none()).collect())
    }

    async fn connect(&self, addresses: &[IpAddr], port: u16) -> io::Result<TcpStream> {
        let mut failure = io::Error::other("the name has no address");
        for &address in addresses {
            let attempt = async { self.socket(address).await?.connect((address, port).into()).await };
            match in_time(attempt).await {
                Ok(stream) => return Ok(stream),
                Err(error) => failure = error,
            }
        }
        Err(io::Error::other(format!("the direct connection failed: {failure}")))
    }

    /// A socket for the family of `address`, in the client's network namespace.
    pub(super) async fn socket(&self, address: IpAddr) -> io::Result<TcpSocket> {
        let Kind::Confined { init, .. } = &self.kind else {
            return if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
        };
        let turn = init.lock().await;
        let init = ControlChannel::clone(&turn);
        let order = if address.is_ipv4() { Order::Socket } else { Order::SocketV6 };
        let sockets = task::blocking(move || init.request(&order, &[])).await?;
        let socket = sockets.map_err(io::Error::other)?.pop().ok_or(io::ErrorKind::InvalidData)?;
        Ok(TcpSocket::from_std_stream(socket.into()))
    }
}

pub(super) async fn in_time<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(STEP_TIMEOUT, step).await?
}
