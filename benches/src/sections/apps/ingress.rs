//! One Node.js server behind Whisp, nginx, Caddy and another build, under wrk and h2load, and the cost of a sign-in.

use std::{fs, net::SocketAddr, path::Path, time::Duration};

use anyhow::{Context, bail};

use super::{SERVER, SERVER_FILE, deploy_server, server_command};
use crate::{
    comparison::{Comparison, System},
    floor::{Interpreter, Runtime},
    generators::PageLoad,
    http::Address,
    peers::{
        Server, caddy,
        nginx::{self, Forwarding},
    },
    report::{Budget, Section},
    sections::{Bench, Options},
    sign_in,
    whisp::{Backend, Setup, Whisp},
};

const CLIENTS: u32 = 32;
/// The concurrent requests of each HTTP/2 connection.
const STREAMS: u32 = 4;
/// wrk runs for whole seconds.
const ROUND: Duration = Duration::from_secs(1);
const HOST: &str = "server.localhost";
const BASELINE: &str = "baseline, HTTP/1.1";

/// What both protocols' comparisons use.
struct Testbed<'a> {
    folder: &'a Path,
    node: &'a Whisp,
    /// A node of another build, with the same app.
    baseline: Option<&'a Whisp>,
    /// The server that nginx and Caddy stand in front of.
    upstream: SocketAddr,
    comparison: Comparison<'a>,
}

pub(in crate::sections) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds = bench.rounds(11, 2);
    let title = format!("a Node.js server under wrk and h2load, medians of {rounds} rounds");
    let mut section = Section::new("ingress", title);
    let nodejs = Interpreter::find(Runtime::Nodejs, &bench.folder)?;
    fs::write(bench.folder.join(SERVER_FILE), SERVER)?;
    let identity = rcgen::generate_simple_self_signed([HOST.to_owned()])?;
    let pem = bench.folder.join("ingress.pem");
    fs::write(&pem, identity.cert.pem() + &identity.signing_key.serialize_pem())?;

    let provider = sign_in::Provider::start()?;
    let tls = whisp_testkit::free_address();
    let setup = |tls: SocketAddr| Setup {
        tables: format!("[tls]\naddr = \"{tls}\"\ncertificates = [{{ cert = {pem:?} }}]\n{}", provider.config("guest")),
        ..Setup::new(Backend::Process)
    };
    let Some(node) = bench.start("ingress", setup(tls)).await? else { return Ok(section) };
    let baseline = match &options.baseline {
        Some(binary) => {
            Some(Whisp::start(binary, &bench.folder, "ingress-old", setup(whisp_testkit::free_address())).await?)
        }
        None => None,
    };
    for node in baseline.iter().chain([&node]) {
        deploy_server(node, &nodejs).await?;
    }
    let upstream = whisp_testkit::free_address();
    let command = server_command(bench, &nodejs, upstream);
    let _server = Server::start(command, upstream, &bench.folder.join("app.log")).await?;

    let comparison = Comparison { clients: &[CLIENTS], rounds, duration: ROUND, profiler: options.profiler.as_ref() };
    let testbed = Testbed { folder: &bench.folder, node: &node, baseline: baseline.as_ref(), upstream, comparison };
    testbed.compare_http2(tls, &pem, &mut section).await.context("HTTP/2")?;
    testbed.compare_http1(&mut section).await.context("HTTP/1.1")?;
    baseline.into_iter().chain([node]).try_for_each(Whisp::stop)?;
    Ok(section)
}

impl Testbed<'_> {
    async fn compare_http2(&self, tls: SocketAddr, pem: &Path, section: &mut Section) -> anyhow::Result<()> {
        const WHISP: &str = "whisp, HTTP/2";
        let system = |name: &str, address: SocketAddr| {
            let page = self.page(address);
            System::from_fn(name, async move |round| page.h2load(round, STREAMS).await)
        };
        let peers = [
            ("nginx with Whisp's headers", 0.9, self.nginx(Forwarding::LikeWhisp, Some(pem)).await?),
            ("nginx with three headers", 0.9, self.nginx(Forwarding::Minimal, Some(pem)).await?),
            ("Caddy", 1.0, caddy::start(self.folder, self.upstream, pem).await?),
        ];
        self.compare(WHISP, vec![system(WHISP, tls).on([self.node])], &peers, system, section).await
    }

    async fn compare_http1(&self, section: &mut Section) -> anyhow::Result<()> {
        const PUBLIC: &str = "whisp, HTTP/1.1";
        const TEAM: &str = "whisp, HTTP/1.1, signed in to a team app";
        let address: SocketAddr = tcp_address(self.node)?;
        self.set_access("team").await?;
        let cookie = sign_in::cookie(address, HOST)?;
        // The access changes between rounds, so that both use the very same server process.
        let whisp = [(PUBLIC, "public", None), (TEAM, "team", Some(cookie.as_str()))].map(|(name, access, cookie)| {
            let page = PageLoad { cookie, ..self.page(address) };
            let run = async move |round| {
                self.set_access(access).await?;
                page.wrk(round).await
            };
            System::from_fn(name, run).on([self.node])
        });
        let system = |name: &str, address: SocketAddr| {
            let page = self.page(address);
            System::from_fn(name, async move |round| page.wrk(round).await)
        };
        let peers = [
            ("nginx with Whisp's headers", 0.9, self.nginx(Forwarding::LikeWhisp, None).await?),
            ("nginx with three headers", 0.9, self.nginx(Forwarding::Minimal, None).await?),
        ];
        let mut systems: Vec<System<'_>> = whisp.into();
        if let Some(node) = self.baseline {
            systems.push(system(BASELINE, tcp_address(node)?).on([node]));
        }
        self.compare(PUBLIC, systems, &peers, system, section).await?;
        if let Some(ratio) = section.ratio(PUBLIC, BASELINE, CLIENTS) {
            section.budgets.push(Budget::at_least("throughput against the baseline", ratio.rate_ratio, 0.97, "x"));
        }
        let ratio = section.ratio(TEAM, PUBLIC, CLIENTS).context("a row is missing")?;
        section.budgets.push(Budget::at_least("a team app against a public one", ratio.rate_ratio, 0.9, "x"));
        Ok(())
    }

    /// Measures `systems` beside the `peers` that are installed, and judges the one named `ours` against each.
    async fn compare<'s>(
        &self,
        ours: &str,
        mut systems: Vec<System<'s>>,
        peers: &[Peer],
        system: impl Fn(&str, SocketAddr) -> System<'s>,
        section: &mut Section,
    ) -> anyhow::Result<()> {
        let mut targets = Vec::new();
        for (label, target, started) in peers {
            let Some((server, version)) = started else {
                section.warnings.push(format!("{label} is not installed"));
                continue;
            };
            let name = ours.replace("whisp", &format!("{label} ({version})"));
            systems.push(system(&name, server.address));
            targets.push((name, label, *target));
        }
        self.comparison.run(&systems, section).await?;
        for (name, label, target) in targets {
            let ratio = section.ratio(ours, &name, CLIENTS).context("a row is missing")?;
            section.budgets.push(Budget::at_least(format!("{ours}, against {label}"), ratio.rate_ratio, target, "x"));
        }
        Ok(())
    }

    fn page(&self, address: SocketAddr) -> PageLoad<'_> {
        PageLoad { folder: self.folder, address, host: HOST, cookie: None }
    }

    async fn nginx(&self, forwarding: Forwarding, pem: Option<&Path>) -> anyhow::Result<Option<(Server, String)>> {
        let folder = self.folder.join(format!("nginx-{forwarding:?}"));
        fs::create_dir_all(&folder)?;
        nginx::start_for_app(&folder, &Address::Tcp(self.upstream), forwarding, pem).await
    }

    async fn set_access(&self, access: &str) -> anyhow::Result<()> {
        let settings = serde_json::json!({ "access": access, "httpsRedirect": false }).to_string();
        self.node.call(&self.node.request("PUT", "/ingress/server", settings.as_bytes())).await.map(drop)
    }
}

fn tcp_address(node: &Whisp) -> anyhow::Result<SocketAddr> {
    let Address::Tcp(address) = node.address() else { bail!("wrk needs a plain TCP address") };
    Ok(address)
}

/// A proxy's label, the share of its throughput that Whisp should reach, and its process and version if it is installed.
type Peer = (&'static str, f64, Option<(Server, String)>);
