//! Rootless container networking: `pasta` relays packets between the sandbox and ordinary host sockets.
//!
//! Because those sockets belong to the host, firewall rules are loaded into the sandbox's network namespace, through a
//! netlink socket that init passes to the node. The payload has no capabilities and cannot change them. The node's API
//! port is forwarded from the container's loopback.

use std::{
    io,
    os::{fd::OwnedFd, unix::process::CommandExt},
    process::{Child, Command, Stdio},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::net::{RecvFlags, recv};
use tokio::{
    io::{Interest, unix::AsyncFd},
    task::spawn_blocking,
};

use crate::{
    firewall::{
        nftables::{CANNOT_REJECT, Table},
        rules::Policy,
    },
    netlink::route::{Route, Routing},
    network::run,
    spec::{Ipv4Subnet, SandboxConfig},
};

const LOG_TARGET: &str = "node::containers::backend::sandbox::pasta";

/// How long `pasta` may take to make the interface.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts `pasta` for each sandbox and keeps the sandboxes' rules up to date.
#[derive(Debug)]
pub(crate) struct Pasta {
    api_port: u16,
    policy: Policy,
    /// Without one, the host's applies, because the host's sockets make the connections.
    mtu: Option<u32>,
    cannot_reject: AtomicBool,
    /// Locked from reading the host's addresses until the rules are loaded, so that no sandbox misses a change.
    links: Mutex<Vec<Weak<Mutex<PastaLink>>>>,
    /// The last sandbox was left unconnected because the host had no default route.
    is_offline: AtomicBool,
}

/// One sandbox's `pasta`, killed when it is dropped.
#[derive(Debug)]
pub(crate) struct PastaProcess(Child);

/// One sandbox's `pasta` and firewall.
#[derive(Debug)]
pub(crate) struct PastaLink {
    process: PastaProcess,
    table: Table,
    /// The host's addresses when the rules were loaded.
    host: Vec<Ipv4Subnet>,
}

impl Pasta {
    /// `None` if the program or the tun device is missing.
    pub(crate) fn find(config: &SandboxConfig, policy: Policy, mtu: Option<u32>) -> Option<Self> {
        let tun = std::fs::OpenOptions::new().read(true).write(true).open("/dev/net/tun");
        if let Err(error) = run("pasta", &["--version"], None).and(tun) {
            tracing::info!(target: LOG_TARGET, %error, "pasta is unavailable; containers will have no network");
            return None;
        }
        Some(Self {
            api_port: config.api_port,
            policy,
            mtu,
            cannot_reject: AtomicBool::new(false),
            links: Mutex::default(),
            is_offline: AtomicBool::new(false),
        })
    }

    /// Connects the network namespace of init process `pid`. No payload may start before [`Pasta::restrict`].
    /// Returns `None` if the host is offline, which older versions of pasta treat as an error.
    pub(crate) fn connect(&self, pid: i32) -> io::Result<Option<PastaProcess>> {
        let process = match self.spawn(pid) {
            Ok(process) => Some(process),
            Err(error) if default_route()?.is_some() => return Err(error),
            Err(_) => None,
        };
        self.is_offline.store(process.is_none(), Ordering::Relaxed);
        Ok(process)
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let text = "containers have no network: give this host an IPv4 default route, which pasta needs; containers \
                    that were prepared without one stay offline";
        let all = [(&self.is_offline, text), (&self.cannot_reject, CANNOT_REJECT)];
        all.into_iter()
            .filter(|(applies, _)| applies.load(Ordering::Relaxed))
            .map(|(_, text)| text.to_owned())
            .collect()
    }

    /// An allowed address that sandboxes cannot reach, because pasta gives it to them as their own.
    pub(crate) fn shadowed_address(&self) -> io::Result<Option<Ipv4Subnet>> {
        let Some(uplink) = default_route()? else { return Ok(None) };
        let own = Routing::open()?.local_routes()?.into_iter().filter(|route| route.interface == uplink.interface);
        Ok(own.map(|route| route.to).find(|own| self.policy.access.destinations.iter().any(|it| it.network == *own)))
    }

    fn spawn(&self, pid: i32) -> io::Result<PastaProcess> {
        let api = self.api_port.to_string();
        let mut command = Command::new("pasta");
        command
            .args(["--foreground", "--quiet", "--config-net", "--ipv4-only", "--no-map-gw"])
            .args(["-t", "none", "-u", "none", "-U", "none", "-T", &api, "--ns-ifname", "eth0"])
            .args(["--userns", &format!("/proc/{pid}/ns/user"), "--netns", &format!("/proc/{pid}/ns/net")])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0);
        if let Some(mtu) = self.mtu {
            command.args(["--mtu", &mtu.to_string()]);
        }
        if rustix::process::geteuid().is_root() {
            // pasta would switch to `nobody`, who cannot enter the sandbox's user namespace.
            command.args(["--runas", "0:0"]);
        }
        let mut process = PastaProcess(command.spawn()?);
        let deadline = Instant::now() + START_TIMEOUT;
        let ready = || -> io::Result<bool> {
            let read = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/net/{file}"));
            let routed = read("route")?.lines().any(|line| line.starts_with("eth0\t00000000"));
            // The route appears before the forwarded port. State 0A is LISTEN; a dual-stack socket is listed in
            // `tcp6`.
            let listens = |table: &str| {
                table.lines().any(|line| line.contains(&format!(":{:04X} ", self.api_port)) && line.contains(" 0A "))
            };
            Ok(routed && (listens(&read("tcp")?) || read("tcp6").is_ok_and(|table| listens(&table))))
        };
        loop {
            if ready()? {
                return Ok(process);
            }
            if let Some(status) = process.0.try_wait()? {
                return Err(io::Error::other(format!("pasta exited: {status}")));
            }
            if Instant::now() > deadline {
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "timed out waiting for pasta to set up the network",
                ));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Loads a sandbox's rules through `socket`, which was opened in its network namespace.
    pub(crate) fn restrict(&self, process: PastaProcess, socket: OwnedFd) -> io::Result<Arc<Mutex<PastaLink>>> {
        let mut link = PastaLink { process, table: Table::through(socket), host: Vec::new() };
        let mut links = self.links.lock();
        self.load(&mut link, &host_addresses()?)?;
        let link = Arc::new(Mutex::new(link));
        links.push(Arc::downgrade(&link));
        Ok(link)
    }

    /// Updates the rules of all sandboxes if the host's addresses have changed. Blocks.
    pub(crate) fn check(&self) {
        let mut links = self.links.lock();
        links.retain(|link| link.strong_count() > 0);
        let host = match host_addresses() {
            Ok(host) => host,
            Err(error) => return tracing::warn!(target: LOG_TARGET, %error, "failed to read the host's addresses"),
        };
        links.retain(|link| {
            let Some(link) = link.upgrade() else { return false };
            let mut link = link.lock();
            let loaded = if link.host == host { Ok(()) } else { self.load(&mut link, &host) };
            if let Err(error) = &loaded {
                tracing::error!(target: LOG_TARGET, %error, "failed to update a container's firewall; disconnecting it");
                let _ = link.process.0.kill();
            }
            loaded.is_ok()
        });
    }

    /// Calls [`Pasta::check`] as soon as the kernel reports a change of routes or addresses.
    pub(crate) async fn watch_addresses(self: Arc<Self>) {
        let Err(error) = self.watch().await;
        tracing::warn!(target: LOG_TARGET, %error, "failed to watch the host's addresses; polling them instead");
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

fn default_route() -> io::Result<Option<Route>> {
    let routes = Routing::open()?.routes()?;
    Ok(routes.into_iter().find(|route| route.to.prefix_length() == 0 && route.table == u32::from(libc::RT_TABLE_MAIN)))
}

pub(crate) fn host_addresses() -> io::Result<Vec<Ipv4Subnet>> {
    Ok(Routing::open()?.local_routes()?.into_iter().map(|route| route.to).collect())
}

impl Drop for PastaProcess {
    fn drop(&mut self) {
        // pasta exits with the namespace, but something may still hold a reference to that.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
