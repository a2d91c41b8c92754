//! Warm blocking invocations over HTTPS: the node's own listener against nginx in front of its plain one. Both use the
//! same certificate, TLS 1.3 and kept-alive connections.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use rustix::process::Signal;
use rustls::{ClientConfig, RootCertStore};

use super::{Bench, clients};
use crate::{
    floor::{Interpreter, Runtime},
    http::{Address, Client},
    load::{Target, closed_loop},
    process::Owned,
    report::{Budget, Rounds, Section},
    whisp::{Backend, Setup, free_port},
};

const CLIENTS: [u32; 3] = [1, 8, 32];
const WARM_UP: Duration = Duration::from_secs(3);
const SETTLE: Duration = Duration::from_millis(150);
const MEASURE: Duration = Duration::from_millis(600);
const NGINX_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let rounds = bench.rounds(5, 2);
    let title = format!("blocking invocations of a warm Node.js no-op over HTTPS, medians of {rounds} rounds");
    let mut section =
        Section { name: "tls", title, rows: Vec::new(), facts: Vec::new(), budgets: Vec::new(), warnings: Vec::new() };

    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    let pem = bench.folder.join("tls.pem");
    fs::write(&pem, identity.cert.pem() + &identity.signing_key.serialize_pem())?;
    let mut roots = RootCertStore::empty();
    roots.add(identity.cert.der().clone())?;
    #[expect(deprecated, reason = "ring lacks post-quantum key exchange, and is the provider that the node uses")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let client = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&rustls::version::TLS13])?;
    let client = Arc::new(client.with_root_certificates(roots).with_no_client_auth());

    let own = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
    let mut setup = Setup::new(Backend::Process);
    setup.tables = format!("[tls]\naddr = \"{own}\"\ncertificates = [{{ cert = {pem:?} }}]\n");
    let Some(node) = bench.start("tls", setup).await? else { return Ok(section) };
    node.put_noop("noop", Runtime::Nodejs, &Interpreter::find(Runtime::Nodejs, &bench.folder)?.kind()).await?;
    let Address::Tcp(plain) = node.address() else { bail!("the node has no TCP address") };
    let mut systems = vec![("whisp, HTTP", node.address()), ("whisp, HTTPS", Address::Tls(own, Arc::clone(&client)))];
    let mut nginx = start_nginx(&bench.folder, &pem, plain).await;
    match &nginx {
        Ok((_, address)) => systems.push(("nginx, HTTPS, in front of whisp", Address::Tls(*address, client))),
        Err(error) => section.warnings.push(format!("not compared with nginx: {error:#}")),
    }
    let target = |address: &Address| Target::fixed(address.clone(), node.blocking_invoke("noop"), 200);
    closed_loop(&target(&node.address()), CLIENTS[2], Duration::ZERO, WARM_UP).await?;

    for count in CLIENTS {
        let mut cells: Vec<Rounds> = systems.iter().map(|(name, _)| Rounds::new(*name, clients(count))).collect();
        for _ in 0..rounds {
            for ((_, address), cell) in systems.iter().zip(&mut cells) {
                cell.add(closed_loop(&target(address), count, SETTLE, bench.time(MEASURE)).await?);
            }
        }
        let floor = cells[0].row(None);
        let encrypted: Vec<_> = cells[1..].iter().map(|cell| cell.row(Some(&floor))).collect();
        if let [own, nginx] = &encrypted[..] {
            let what = format!("HTTPS throughput relative to nginx, {}", clients(count));
            section.budgets.push(Budget::at_least(what, own.per_second / nginx.per_second, 1.0, "x"));
        }
        section.rows.extend([floor].into_iter().chain(encrypted));
        section.warnings.extend(cells.iter().filter_map(Rounds::warning));
    }
    if let Ok((process, _)) = &mut nginx {
        process.end(NGINX_TIMEOUT);
    }
    node.stop()?;
    Ok(section)
}

/// Starts nginx with what makes it fast as a proxy: a worker per core, no access log, and no reconnections.
async fn start_nginx(folder: &Path, pem: &Path, upstream: SocketAddr) -> anyhow::Result<(Owned, SocketAddr)> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path nginx.tmp;"));
    let temporary = temporary.concat();
    let config = format!(
        "daemon off; pid nginx.pid; worker_processes auto; events {{}}
        http {{
            access_log off; keepalive_requests 100000000; {temporary}
            upstream whisp {{ server {upstream}; keepalive 64; keepalive_requests 100000000; }}
            server {{
                listen {address} ssl reuseport; ssl_protocols TLSv1.3;
                ssl_certificate {pem:?}; ssl_certificate_key {pem:?};
                location / {{ proxy_pass http://whisp; proxy_http_version 1.1; proxy_set_header Connection \"\"; }}
            }}
        }}"
    );
    fs::write(folder.join("nginx.conf"), config)?;
    let mut command = Command::new("nginx");
    command.arg("-p").arg(folder).args(["-e", "stderr", "-c", "nginx.conf"]).stdin(Stdio::null());
    let mut process = Owned::spawn(&mut command, Signal::TERM).context("cannot start nginx")?;
    let deadline = Instant::now() + NGINX_TIMEOUT;
    while Client::open(&Address::Tcp(address)).await.is_err() {
        if process.ended()?.is_some() || Instant::now() > deadline {
            bail!("nginx did not start");
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok((process, address))
}
