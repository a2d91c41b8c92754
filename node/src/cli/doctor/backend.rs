//! Starts the configured back end in the scratch directory, and runs trial actions on it.

use std::{
    io::{self, ErrorKind},
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    path::Path,
};

use prometheus_client::registry::Registry;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    runtime::Runtime,
};
use tokio_util::sync::CancellationToken;
use whisp_base::task;
use whisp_containers::{backend::Backend, kinds::Kinds, manifest::Manifest};

use super::{actions::Action, builds, report::Report, running::NodeState, runtimes};
use crate::{
    config::{BackendChoice, NodeConfig},
    node::{NodeError, backends},
};

const CHECK: &str = "back end";
const API_CHECK: &str = "API from actions";

pub(super) struct Trial<'a> {
    pub config: &'a NodeConfig,
    pub manifest: &'a Manifest,
    pub node: &'a NodeState,
    pub scratch: &'a Path,
    /// The API address whose port actions may reach. `None`: it is unavailable, so a free port stands in for it.
    pub api_addr: Option<SocketAddr>,
}

impl Trial<'_> {
    pub async fn run(&self, runtime: &Runtime, interrupted: &CancellationToken, report: &mut Report) {
        if self.config.containers.backend == BackendChoice::Simulated {
            return report.warning(
                CHECK,
                "the simulated back end runs no action code",
                "use --backend process or docker",
            );
        }
        let api_addr = match self.api_addr.map_or_else(free_address, Ok) {
            Ok(address) => address,
            Err(error) => return report.error(CHECK, error.to_string(), "bring up the loopback interface"),
        };
        let config = self.temporary_config(report);
        // Not cancellable: a back end that is half started could not be shut down.
        let started = backends::start(&config, self.manifest, api_addr, runtime, &mut Registry::default()).await;
        let (backend, egress) = match started {
            Ok(started) => started,
            Err(error) => {
                let fix = match error {
                    NodeError::Docker(_) => "check the engine and [containers.docker], or use --backend process",
                    _ => "see docs/operate/hosts.md, or use --backend docker",
                };
                return report.error(CHECK, error.to_string(), fix);
            }
        };
        report.ok(CHECK, format!("the {} back end starts", backend.name()));
        if let Some(shortfall) = backend.scratch_disks().and_then(|disks| disks.shortfall()) {
            report.warning(
                "scratch space",
                shortfall,
                "free space on the data directory's disk, or lower containers.scratch",
            );
        } else if let Some(scratch_space) = backend.scratch_space() {
            report.ok("scratch space", scratch_space);
        }
        let kinds = Kinds::new(self.manifest, &backend.kinds());
        let with_builds = Kinds::new(self.manifest, &backend.kinds()).with_builds(&*backend);
        runtimes::check(self.config, self.manifest, &with_builds.including([]), backend.name(), report);
        interrupted.run_until_cancelled(super::proxy::check(self.config, report)).await;
        interrupted.run_until_cancelled(self.run_actions(&*backend, &kinds, api_addr, report)).await;
        interrupted.run_until_cancelled(runtimes::check_images(self.config, &*backend, report)).await;
        interrupted.run_until_cancelled(builds::check(self.config, &*backend, report)).await;
        // Read last, because some problems are discovered only by the first container.
        for warning in backend.warnings() {
            // These describe the shell that started doctor. A running node has reported on its own cgroup.
            if whisp_sandbox::is_about_own_cgroup(&warning) && matches!(self.node, NodeState::Running(_)) {
                continue;
            }
            report.relay(CHECK, warning);
        }
        backend.shutdown().await;
        egress.shutdown().await;
    }

    /// The configuration with every directory moved into the scratch directory. Names of interfaces, firewall chains,
    /// cgroups and Docker networks derive from the data directory, so they cannot collide with a running node's.
    fn temporary_config(&self, report: &mut Report) -> NodeConfig {
        let mut config = self.config.clone();
        config.data_dir = self.scratch.to_owned();
        config.process.runtimes.dir = Some(self.scratch.join("runtimes"));
        config.egress.network = None;
        // Leave the configured subnet to a node that may use it; such a node has the subnet's first address.
        let subnet = &mut config.process.network.subnet;
        if !matches!(self.node, NodeState::Absent) {
            *subnet = None;
        } else if let Some(subnet) = subnet.take_if(|subnet| UdpSocket::bind((subnet.nth(1), 0)).is_ok()) {
            report.warning(
                CHECK,
                format!("this machine already has the address {} of the containers' network {subnet}", subnet.nth(1)),
                "configure another network, unless the address was left by a crash of this node",
            );
        }
        config
    }

    async fn run_actions(&self, backend: &dyn Backend, kinds: &Kinds, api_addr: SocketAddr, report: &mut Report) {
        let (listener, mut untested_api) = match self.stand_in(backend, api_addr).await {
            Ok(api) => api,
            Err(problem) => {
                report.error(API_CHECK, problem, "stop the process that uses this address, or change --api-addr");
                (None, None)
            }
        };
        let actions = async {
            for action in Action::all(backend, kinds) {
                let api = untested_api.filter(|_| action.tests_network);
                let result = match action.run(backend, self.config, api).await {
                    Ok(result) => result,
                    Err(cause) => {
                        let problem = format!("a trivial {} action fails: {cause}", action.kind);
                        report.error("actions", problem, action.fix(backend));
                        continue;
                    }
                };
                report.ok("actions", format!("a {} action runs", action.kind));
                if let Some(api) = api {
                    untested_api = None;
                    judge_api(api, result.api_error, report);
                    judge_dns(backend, result.dns_error, report);
                }
            }
        };
        tokio::select! {
            () = actions => {}
            () = serve(listener) => {}
        }
    }

    /// Listens where actions expect the API, unless the running node does. Also returns that address, if there is one.
    async fn stand_in(
        &self,
        backend: &dyn Backend,
        api_addr: SocketAddr,
    ) -> Result<(Option<TcpListener>, Option<SocketAddr>), String> {
        let on_host_network = backend.name() == "process" && self.config.containers.unsafe_no_sandbox;
        let address = match backend.gateway() {
            Some(gateway) => SocketAddr::new(gateway, api_addr.port()),
            None if on_host_network => api_addr,
            // The back end warns that containers have no network.
            None => return Ok((None, None)),
        };
        match TcpListener::bind(address).await {
            Ok(listener) => Ok((Some(listener), Some(address))),
            Err(error) if error.kind() == ErrorKind::AddrInUse && matches!(self.node, NodeState::Running(_)) => {
                Ok((None, Some(address)))
            }
            Err(error) => Err(format!("cannot listen on {address}, where actions call the API: {error}")),
        }
    }
}

fn judge_api(api: SocketAddr, error: Option<String>, report: &mut Report) {
    match error {
        None => report.ok(API_CHECK, format!("an action reaches port {} of this machine", api.port())),
        Some(error) => report.warning(
            API_CHECK,
            format!("an action cannot reach the API at {api}: {error}"),
            format!(
                "allow TCP port {} from the containers' interfaces in the host's firewall (docs/operate/networking.md)",
                api.port()
            ),
        ),
    }
}

fn judge_dns(backend: &dyn Backend, error: Option<String>, report: &mut Report) {
    const CHECK: &str = "DNS from actions";
    let key = if backend.name() == "docker" { "containers.docker.dns" } else { "containers.dns" };
    match error {
        None => report.ok(CHECK, "a name server answers"),
        Some(error) => report.warning(
            CHECK,
            format!("no name server answers an action: {error}"),
            format!("list a working server in {key} or the host's /etc/resolv.conf"),
        ),
    }
}

fn free_address() -> io::Result<SocketAddr> {
    std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()
}

/// Answers every request with 200. Never returns.
async fn serve(listener: Option<TcpListener>) {
    while let Some(listener) = &listener
        && let Ok((mut stream, _)) = listener.accept().await
    {
        task::spawn(async move {
            // Closing with an unread request would reset the connection. The action reports any failure.
            if stream.read(&mut [0; 1024]).await.is_ok_and(|length| length > 0) {
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").await;
            }
        });
    }
    std::future::pending().await
}
