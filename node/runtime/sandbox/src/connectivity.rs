//! How a node connects its sandboxes to the network: veth pairs, pasta, or loopback only.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    os::fd::{BorrowedFd, OwnedFd},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;
use whisp_base::background;

use crate::{
    access::Access,
    control::{self, Answer, Order, Uplink},
    destination::Destination,
    dns::{self, Resolver, resolv_conf},
    firewall::rules::Policy,
    loopback::LoopbackRelay,
    network::{Network, missing},
    pasta::{Pasta, PastaLink},
    proxy::{OutboundProxy, SandboxRelays},
    reaper::Reaper,
    spec::{Ipv4Subnet, SandboxConfig, SandboxError},
};

/// Interval between checks of the host's firewall, addresses and name servers.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Network settings beyond those in [`SandboxConfig`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NetworkOptions {
    /// Becomes [`SandboxConfig::network`].
    pub subnet: Option<Ipv4Subnet>,
    /// Name servers for sandboxes, at most [`NetworkOptions::MAX_DNS_SERVERS`]. If empty, those of the host.
    pub dns: Vec<SocketAddr>,
    /// Destinations that sandboxes may reach although another rule blocks them.
    pub allowed: Vec<Destination>,
    /// Sandboxes use the host's network namespace, without any rules. For development only.
    pub host_network: bool,
    /// Default: that of the host's route to the internet, at most 1500.
    pub mtu: Option<u32>,
    pub access: Access,
    pub proxy: Option<Arc<OutboundProxy>>,
    /// If pasta does not work on this host, sandboxes start without a network and the node warns. For development.
    pub is_optional: bool,
    /// A root node starts with only its iptables chains, which a firewall reload removes for a while.
    pub may_lack_nftables: bool,
}

impl NetworkOptions {
    pub const MAX_DNS_SERVERS: usize = dns::MAX_SERVERS;
}

/// Tells init how its network namespace will be connected.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum InnerPolicy {
    Veth,
    Pasta,
    Loopback,
    /// The sandbox has no network namespace of its own.
    Host,
}

#[derive(Debug)]
pub(crate) struct Connectivity {
    connection: Connection,
    api_port: u16,
    sandboxed: bool,
    mtu: Option<u32>,
    resolver: Arc<Resolver>,
    loopback: LoopbackRelay,
    pub(crate) proxy_relays: Option<Arc<SandboxRelays>>,
}

#[derive(Debug)]
enum Connection {
    Veth(Box<Network>),
    Pasta(Arc<Pasta>),
    Host,
    /// Loopback only, or the host's own without a sandbox.
    None,
}

/// Network resources owned by one sandbox. They keep its network namespace alive.
#[derive(Debug, Default)]
pub(crate) struct NetworkGuard {
    /// The sandbox's end of its veth pair, if it has one.
    pub(crate) address: Option<Ipv4Addr>,
    _relay: Option<AbortOnDropHandle<()>>,
    _loopback: JoinSet<()>,
    _pasta: Option<Arc<Mutex<PastaLink>>>,
}

impl Connectivity {
    /// Must be called within a tokio runtime, which then runs the DNS relays.
    pub(crate) fn start(
        name: &str,
        seed: u64,
        config: &SandboxConfig,
        options: &NetworkOptions,
        as_root: bool,
    ) -> Result<Self, SandboxError> {
        let config = &SandboxConfig { network: options.subnet.or(config.network), ..config.clone() };
        let (denied, allowed) = (config.denied_networks.clone(), options.allowed.clone());
        let policy =
            Policy { denied, allowed, access: options.access.clone(), may_lack_nftables: options.may_lack_nftables };
        let resolver = Arc::new(Resolver::new(&options.dns));
        let proxy_relays =
            options.proxy.clone().map(|proxy| SandboxRelays::new(proxy, policy.clone(), Arc::clone(&resolver)));
        let connection = if config.unsafe_no_sandbox {
            Connection::None
        } else if options.host_network {
            Connection::Host
        } else if as_root {
            Connection::Veth(Box::new(Network::start(name, seed, config, policy)?))
        } else {
            Pasta::find(config, policy, options).map(Arc::new).map_or(Connection::None, Connection::Pasta)
        };
        if !options.access.is_empty() && !config.unsafe_no_sandbox {
            connection.check_access().map_err(SandboxError::step("apply containers.allowed_networks"))?;
        }
        Ok(Self {
            connection,
            api_port: config.api_port,
            sandboxed: !config.unsafe_no_sandbox,
            mtu: options.mtu,
            resolver,
            proxy_relays: proxy_relays.map(Arc::new),
            loopback: LoopbackRelay::new(options.access.loopback_ports.clone()),
        })
    }

    /// The ports on which init must listen for the node.
    pub(crate) fn loopback_ports(&self) -> Vec<u16> {
        self.loopback.ports.clone()
    }

    /// Follows changes on the host. The host aborts this task before it calls [`Connectivity::stop`].
    pub(crate) async fn maintain(self: Arc<Self>) {
        let this = Arc::clone(&self);
        let checks = repeat(move || this.check());
        match &self.connection {
            Connection::Veth(_) => checks.await,
            Connection::Pasta(pasta) => ((), ()) = tokio::join!(checks, Arc::clone(pasta).watch_addresses()),
            Connection::Host | Connection::None => {}
        }
    }

    fn check(&self) {
        self.resolver.refresh();
        match &self.connection {
            Connection::Veth(network) => network.check(),
            Connection::Pasta(pasta) => pasta.check(),
            Connection::Host | Connection::None => {}
        }
    }

    pub(crate) fn stop(&self) {
        if let Connection::Veth(network) = &self.connection {
            network.stop();
        }
    }

    /// The network of the veth pairs, if there are any.
    pub(crate) fn subnet(&self) -> Option<Ipv4Subnet> {
        match &self.connection {
            Connection::Veth(network) => Some(network.subnet()),
            Connection::Pasta(_) | Connection::Host | Connection::None => None,
        }
    }

    /// Number of addresses for sandboxes, if that is limited.
    pub(crate) fn capacity(&self) -> Option<u64> {
        match &self.connection {
            Connection::Veth(network) => Some(network.capacity()),
            Connection::Pasta(_) | Connection::Host | Connection::None => None,
        }
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = match &self.connection {
            Connection::Veth(network) => network.warnings(),
            Connection::None if self.sandboxed => {
                let remedy = match rustix::process::geteuid().is_root() {
                    true => "pass /dev/net/tun into the node's container",
                    false => "allow /dev/net/tun, or run as root",
                };
                vec![format!("containers have no network: install `pasta` (Debian: passt) and {remedy}")]
            }
            Connection::Pasta(pasta) => pasta.warnings(),
            Connection::Host | Connection::None => Vec::new(),
        };
        warnings.extend(self.resolver.warning());
        warnings
    }

    pub(crate) fn gateway(&self) -> Option<SocketAddr> {
        match &self.connection {
            Connection::Veth(network) => Some((network.gateway(), self.api_port).into()),
            // Forwarded to the host's loopback.
            Connection::Pasta(_) | Connection::Host => Some((Ipv4Addr::LOCALHOST, self.api_port).into()),
            Connection::None => None,
        }
    }

    pub(crate) fn api_host(&self) -> Option<SocketAddr> {
        if self.sandboxed { self.gateway() } else { Some((Ipv4Addr::LOCALHOST, self.api_port).into()) }
    }

    /// Contents of `/etc/resolv.conf` for a new sandbox.
    pub(crate) fn resolv_conf(&self) -> String {
        match self.connection {
            Connection::Host => resolv_conf::read(resolv_conf::HOST_FILE),
            _ => self.resolver.refresh(),
        }
    }

    pub(crate) fn inner_policy(&self) -> InnerPolicy {
        match &self.connection {
            Connection::Veth(_) => InnerPolicy::Veth,
            Connection::Pasta(_) => InnerPolicy::Pasta,
            Connection::Host => InnerPolicy::Host,
            Connection::None => InnerPolicy::Loopback,
        }
    }

    /// Connects the network namespace of init process `pid`, whose control socket is `control`. Blocks.
    pub(crate) fn connect(
        &self,
        slot: u64,
        pid: i32,
        control: BorrowedFd<'_>,
        reaper: &Reaper,
    ) -> Result<NetworkGuard, SandboxError> {
        let relay = |[udp, tcp]: [OwnedFd; 2], listeners, api_port, link, address| {
            let loopback = self.loopback.serve(listeners, api_port);
            Ok(NetworkGuard {
                address,
                _relay: Some(self.resolver.relay(udp, tcp).map_err(SandboxError::step("start the DNS relay"))?),
                _loopback: loopback.map_err(SandboxError::step("start the loopback relay"))?,
                _pasta: link,
            })
        };
        match &self.connection {
            Connection::Veth(network) => {
                let address = network.plug(slot, pid, self.mtu).map_err(SandboxError::step("connect the network"))?;
                send_uplink(control, Uplink::Veth(address))?;
                let (dns, listeners) = receive_sockets(control)?;
                relay(dns, listeners, None, None, Some(address.own))
            }
            Connection::Pasta(pasta) => {
                let process = pasta.connect(pid, reaper)?;
                // Without pasta, the node forwards the API's port itself.
                let api_port =
                    Some(self.api_port).filter(|port| process.is_none() && !self.loopback.ports.contains(port));
                send_uplink(control, api_port.map_or(Uplink::Unmanaged, Uplink::ApiRelay))?;
                let ([udp, tcp, firewall], listeners) = receive_sockets(control)?;
                let link =
                    process.map(|process| pasta.restrict(process, pid, firewall)).transpose().map_err(|error| {
                        let error = io::Error::other(format!("failed to load the firewall rules: {error}"));
                        missing("load the kernel module nf_tables")(error)
                    })?;
                relay([udp, tcp], listeners, api_port, link, None)
            }
            Connection::Host | Connection::None => {
                send_uplink(control, Uplink::Unmanaged).map(|()| NetworkGuard::default())
            }
        }
    }

    pub(crate) fn unplug(&self, slot: u64) {
        if let Connection::Veth(network) = &self.connection {
            network.unplug(slot);
        }
    }
}

impl Connection {
    /// Fails if this kind of connection cannot provide the configured [`Access`].
    fn check_access(&self) -> io::Result<()> {
        match self {
            Self::Veth(_) | Self::Host => Ok(()),
            Self::Pasta(pasta) => pasta.shadowed_address()?.map_or(Ok(()), |own| {
                Err(io::Error::other(format!(
                    "without root, {} is also each container's own address; list 127.0.0.1 with the port instead",
                    own.nth(0)
                )))
            }),
            Self::None => Err(io::Error::other(
                "containers have no network; install `pasta` (Debian: passt) and allow /dev/net/tun, or run as root",
            )),
        }
    }
}

fn send_uplink(control: BorrowedFd<'_>, uplink: Uplink) -> Result<(), SandboxError> {
    control::send(control, &Order::Network(uplink), &[]).map_err(SandboxError::step("send the network configuration"))
}

/// Receives the answer of [`crate::init_network::connect`]: `N` sockets, and the listeners on loopback.
fn receive_sockets<const N: usize>(control: BorrowedFd<'_>) -> Result<([OwnedFd; N], Vec<OwnedFd>), SandboxError> {
    let failed = SandboxError::step("receive the network sockets");
    match control::receive::<Answer>(control) {
        Ok(Some((Answer::Failed(failure), _))) => {
            let error = io::Error::other(format!("failed to {}: {}", failure.step, failure.why));
            Err(missing("grant the node CAP_NET_ADMIN and CAP_NET_BIND_SERVICE in new network namespaces")(error))
        }
        Ok(Some((_, mut sockets))) => {
            let listeners = sockets.split_off(N.min(sockets.len()));
            Ok((sockets.try_into().map_err(|_| failed(io::ErrorKind::InvalidData.into()))?, listeners))
        }
        Ok(None) => Err(SandboxError::Gone),
        Err(error) => Err(failed(error)),
    }
}

/// Calls `check`, which may block, after every [`CHECK_INTERVAL`] until the future is dropped.
pub(crate) async fn repeat(check: impl Fn() + Send + Sync + 'static) {
    let check = Arc::new(check);
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let check = Arc::clone(&check);
        background::blocking(move || check()).await;
    }
}
