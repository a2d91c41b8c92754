//! Rootless container networking: `pasta` relays packets between the sandbox and ordinary host sockets.
//!
//! Because those sockets belong to the host, firewall rules are loaded into the sandbox's network namespace, through a
//! netlink socket that init passes to the node. The payload has no capabilities and cannot change them. The node's API
//! port is forwarded from the container's loopback.

mod process;

use std::{
    io,
    os::fd::OwnedFd,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use rustix::{
    net::{RecvFlags, recv},
    process::{Signal, pidfd_send_signal},
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    task::spawn_blocking,
};

use self::process::{Launcher, Namespaces, PastaProcess, StartError};
use crate::{
    connectivity::NetworkOptions,
    firewall::{
        nftables::{CANNOT_REJECT, Table},
        rules::Policy,
    },
    netlink::route::{Route, Routing},
    network::{missing, run},
    prepared::pidfd_of,
    reaper::Reaper,
    spec::{Ipv4Subnet, SandboxConfig, SandboxError},
};

const REMEDY: &str = "update passt, allow what AppArmor or SELinux denies pasta (`sudo journalctl --grep denied` lists \
    it; see docs/operate/hosts.md#apparmor), run as root";
const OFFLINE: &str = "containers have no network: give this host an IPv4 default route, which pasta needs; containers \
    that were prepared without one stay offline";

/// Starts `pasta` for each sandbox and keeps the sandboxes' rules up to date.
#[derive(Debug)]
pub(crate) struct Pasta {
    launcher: Launcher,
    policy: Policy,
    /// See [`NetworkOptions::is_optional`].
    is_optional: bool,
    state: Mutex<State>,
    cannot_reject: AtomicBool,
    /// Locked from reading the host's addresses until the rules are loaded, so that no sandbox misses a change.
    links: Mutex<Vec<Weak<Mutex<PastaLink>>>>,
    /// The last sandbox was left unconnected because the host had no default route.
    is_offline: AtomicBool,
}

/// What the node knows about pasta on this host.
#[derive(Debug, Clone)]
enum State {
    Untried,
    Works(Namespaces),
    /// Its first start failed with this message, and the network is optional.
    Failed(String),
}

/// One sandbox's `pasta` and firewall.
#[derive(Debug)]
pub(crate) struct PastaLink {
    process: PastaProcess,
    /// A pidfd of the sandbox's init process.
    init: OwnedFd,
    table: Table,
    /// The host's addresses when the rules were loaded.
    host: Vec<Ipv4Subnet>,
}

impl Pasta {
    /// `None` if the program or the tun device is missing.
    pub(crate) fn find(config: &SandboxConfig, policy: Policy, options: &NetworkOptions) -> Option<Self> {
        let tun = std::fs::OpenOptions::new().read(true).write(true).open("/dev/net/tun");
        if let Err(error) = run("pasta", &["--version"], None).and(tun) {
            tracing::info!(%error, "pasta is unavailable; containers will have no network");
            return None;
        }
        Some(Self {
            launcher: Launcher::new(config.api_port, options.mtu),
            policy,
            is_optional: options.is_optional,
            state: Mutex::new(State::Untried),
            cannot_reject: AtomicBool::new(false),
            links: Mutex::default(),
            is_offline: AtomicBool::new(false),
        })
    }

    /// Connects the network namespace of init process `pid`. No payload may start before [`Pasta::restrict`].
    /// Returns `None` if the sandbox stays without a network, for a reason that [`Pasta::warnings`] gives.
    pub(crate) fn connect(&self, pid: i32, reaper: &Reaper) -> Result<Option<PastaProcess>, SandboxError> {
        // Without a route, older versions of pasta fail, and newer ones keep running but may never add one.
        let is_offline = default_route().map_err(SandboxError::step("read the host's routes"))?.is_none();
        self.is_offline.store(is_offline, Ordering::Relaxed);
        if is_offline {
            return Ok(None);
        }
        let state = self.state.lock().clone();
        let started = match state {
            State::Untried => self.start_first(pid, reaper),
            State::Works(namespaces) => self.launcher.start(pid, namespaces, reaper).map(Some),
            State::Failed(_) => Ok(None),
        };
        started.map_err(|error| match error {
            StartError::Failed(message) => missing(REMEDY)(io::Error::other(message)),
            StartError::Io(error) => SandboxError::step("connect the network through pasta")(error),
        })
    }

    /// Starts pasta, and records whether and how it works on this host.
    fn start_first(&self, pid: i32, reaper: &Reaper) -> Result<Option<PastaProcess>, StartError> {
        let start = |namespaces| self.launcher.start(pid, namespaces, reaper).map(|process| (process, namespaces));
        let started = match start(Namespaces::ByPath) {
            Err(error) if error.is_denial() => start(Namespaces::ByDescriptor),
            other => other,
        };
        let (process, state) = match started {
            Ok((process, namespaces)) => (Some(process), State::Works(namespaces)),
            Err(StartError::Failed(message)) if self.is_optional => (None, State::Failed(message)),
            Err(error) => return Err(error),
        };
        *self.state.lock() = state;
        Ok(process)
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.is_offline.load(Ordering::Relaxed) {
            warnings.push(OFFLINE.to_owned());
        }
        if let State::Failed(message) = &*self.state.lock() {
            warnings.push(format!(
                "containers have no network: {message}; {REMEDY}, or use --backend docker, and restart the node"
            ));
        }
        if self.cannot_reject.load(Ordering::Relaxed) {
            warnings.push(CANNOT_REJECT.to_owned());
        }
        warnings.extend(self.launcher.warning());
        warnings
    }

    /// An allowed address that sandboxes cannot reach, because pasta gives it to them as their own.
    pub(crate) fn shadowed_address(&self) -> io::Result<Option<Ipv4Subnet>> {
        let Some(uplink) = default_route()? else { return Ok(None) };
        let own = Routing::open()?.local_routes()?.into_iter().filter(|route| route.interface == uplink.interface);
        Ok(own.map(|route| route.to).find(|own| self.policy.access.destinations.iter().any(|it| it.network == *own)))
    }

    /// Loads the rules of init process `pid`'s sandbox through `socket`, which was opened in its network namespace.
    pub(crate) fn restrict(
        &self,
        process: PastaProcess,
        pid: i32,
        socket: OwnedFd,
    ) -> io::Result<Arc<Mutex<PastaLink>>> {
        let mut link = PastaLink { process, init: pidfd_of(pid)?, table: Table::through(socket), host: Vec::new() };
        let mut links = self.links.lock();
        self.load(&mut link, &host_addresses()?)?;
        let link = Arc::new(Mutex::new(link));
        links.push(Arc::downgrade(&link));
        Ok(link)
    }

    /// Reports each pasta that has failed, and updates all rules if the host's addresses have changed. Blocks.
    pub(crate) fn check(&self) {
        self.launcher.reap();
        let mut links = self.links.lock();
        links.retain(|link| link.strong_count() > 0);
        let host = match host_addresses() {
            Ok(host) => host,
            Err(error) => return tracing::warn!(%error, "failed to read the host's addresses"),
        };
        links.retain(|link| {
            let Some(link) = link.upgrade() else { return false };
            let mut link = link.lock();
            if let Some(error) = link.process.failure() {
                tracing::error!(error, "a container has lost its network");
                return false;
            }
            let loaded = if link.host == host { Ok(()) } else { self.load(&mut link, &host) };
            if let Err(error) = &loaded {
                tracing::error!(%error, "failed to update a container's firewall; disconnecting it");
                link.disconnect();
            }
            loaded.is_ok()
        });
    }

    /// Calls [`Pasta::check`] as soon as the kernel reports a change of routes or addresses.
    pub(crate) async fn watch_addresses(self: Arc<Self>) {
        let Err(error) = self.watch().await;
        tracing::warn!(%error, "failed to watch the host's addresses; polling them instead");
    }

    async fn watch(self: Arc<Self>) -> io::Result<std::convert::Infallible> {
        // SAFETY: an `OwnedFd` keeps its descriptor open and unchanged.
        let events = unsafe { AsyncFd::register_with_interest(Routing::subscribe()?, Interest::READABLE) }?;
        loop {
            events.readable().await?.clear_ready();
            // The content does not matter, and neither does an overflow of the queue.
            while matches!(
                recv(&events, &mut [0_u8; 1][..], RecvFlags::DONTWAIT),
                Ok(_) | Err(rustix::io::Errno::NOBUFS)
            ) {}
            let pasta = Arc::clone(&self);
            spawn_blocking(move || pasta.check()).await?;
        }
    }

    fn load(&self, link: &mut PastaLink, host: &[Ipv4Subnet]) -> io::Result<()> {
        link.table.load(&[self.policy.inner_chain(host)])?;
        self.cannot_reject.store(!link.table.can_reject, Ordering::Relaxed);
        link.host = host.to_vec();
        Ok(())
    }
}

impl PastaLink {
    /// Stops pasta, or else the container, which must not stay connected under outdated rules.
    fn disconnect(&mut self) {
        if let Err(error) = self.process.stop() {
            tracing::error!(%error, "failed to disconnect a container; killing it");
            // An error means that it has exited already.
            let _ = pidfd_send_signal(&self.init, Signal::KILL);
        }
    }
}

fn default_route() -> io::Result<Option<Route>> {
    let routes = Routing::open()?.routes()?;
    Ok(routes.into_iter().find(|route| route.to.prefix_length() == 0 && route.table == u32::from(libc::RT_TABLE_MAIN)))
}

pub(crate) fn host_addresses() -> io::Result<Vec<Ipv4Subnet>> {
    Ok(Routing::open()?.local_routes()?.into_iter().map(|route| route.to).collect())
}
