//! Web apps: one Node.js server behind Whisp and behind nginx, its handler on workerd, and static files.
//!
//! `apps/memory.rs` measures uploads, stalled clients and WebSockets.

pub(super) mod density;
pub(super) mod ingress;
pub(super) mod memory;
pub(super) mod uploads;
pub(super) mod wake;

use std::{
    fs,
    io::{Cursor, Write},
    net::SocketAddr,
    process::Command,
    time::Duration,
};

use anyhow::Context;
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use zip::{ZipWriter, write::SimpleFileOptions};

use super::{Bench, Options};
use crate::{
    comparison::{Comparison, System},
    floor::{Interpreter, Runtime},
    http::Address,
    load::Target,
    peers::{Server, nginx, workerd},
    process::clean_command,
    report::{Budget, Section},
    whisp::{Backend, Setup, Whisp},
};

/// Latency is judged at the first, and throughput at the second.
const CLIENTS: [u32; 2] = [1, 32];
const MEASURE: Duration = Duration::from_millis(600);
const SERVER_FILE: &str = "app.mjs";
const SERVER: &str = include_str!("../floors/app.mjs");
/// The names and sizes in KB of a page and a script.
const FILES: [(&str, usize); 2] = [("page.html", 2), ("script.js", 100)];

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds = bench.rounds(7, 2);
    let mut section = Section::new("apps", format!("a Node.js server and static files, medians of {rounds} rounds"));
    let nodejs = Interpreter::find(Runtime::Nodejs, &bench.folder)?;
    fs::write(bench.folder.join(SERVER_FILE), SERVER)?;
    let comparison =
        Comparison { clients: &CLIENTS, rounds, duration: bench.time(MEASURE), profiler: options.profiler.as_ref() };
    let node = bench.start("apps", Setup::new(Backend::Process)).await?;
    compare_servers(bench, &nodejs, node.as_ref(), &comparison, &mut section).await.context("server")?;
    let comparison = Comparison { clients: &CLIENTS[1..], ..comparison };
    compare_files(bench, &nodejs, node.as_ref(), &comparison, &mut section).await.context("static files")?;
    node.map(Whisp::stop).transpose()?;
    memory::upload(bench, &nodejs, &mut section).await.context("upload")?;
    memory::stalled_clients(bench, &nodejs, &mut section).await.context("stalled clients")?;
    memory::websockets(bench, &nodejs, &mut section).await.context("WebSockets")?;
    Ok(section)
}

async fn compare_servers(
    bench: &Bench,
    nodejs: &Interpreter,
    node: Option<&Whisp>,
    comparison: &Comparison<'_>,
    section: &mut Section,
) -> anyhow::Result<()> {
    const WHISP: &str = "whisp in front of the server";
    let address = whisp_testkit::free_address();
    let _bare = Server::start(server_command(bench, nodejs, address), address, &bench.folder.join("app.log")).await?;
    let nginx = nginx::start_for_app(&bench.folder, &Address::Tcp(address), nginx::Forwarding::LikeWhisp, None).await?;
    let workerd = workerd::start_worker(&bench.folder, include_str!("../peers/app-worker.mjs")).await?;

    let system = |name: &str, address| System::new(name, Target::fixed(address, get("server", "/"), 200));
    let floor = format!("the server alone, nodejs {}", nodejs.version);
    let mut systems = vec![system(&floor, Address::Tcp(address))];
    let [nginx_name, workerd_name] =
        [("nginx", " in front of the server", &nginx), ("workerd", "", &workerd)].map(|(program, role, peer)| {
            let Some((server, version)) = peer else {
                section.warnings.push(format!("{program} is not installed"));
                return None;
            };
            let name = format!("{program} {version}{role}");
            systems.push(system(&name, Address::Tcp(server.address)).against(&floor));
            Some(name)
        });
    if let Some(node) = node {
        deploy_server(node, nodejs).await?;
        systems.push(system(WHISP, node.address()).against(&floor).on([node]));
    }
    comparison.run(&systems, section).await?;

    let [one, many] = CLIENTS;
    if let Some(ratio) = nginx_name.as_ref().and_then(|nginx| section.ratio(WHISP, nginx, one)) {
        section.budgets.push(Budget::at_most("p50 against nginx, 1 client", ratio.p50_ratio, 1.1, "x"));
    }
    for (name, label, limit) in [(nginx_name, "nginx", 0.9), (workerd_name, "workerd", 1.0)] {
        if let Some(ratio) = name.and_then(|name| section.ratio(WHISP, &name, many)) {
            let what = format!("throughput against {label}, {many} clients");
            section.budgets.push(Budget::at_least(what, ratio.rate_ratio, limit, "x"));
        }
    }
    Ok(())
}

async fn compare_files(
    bench: &Bench,
    nodejs: &Interpreter,
    node: Option<&Whisp>,
    comparison: &Comparison<'_>,
    section: &mut Section,
) -> anyhow::Result<()> {
    let (root, files) = (bench.folder.join("site"), FILES.map(|(name, kb)| (name, "x".repeat(kb << 10))));
    fs::create_dir(&root)?;
    files.iter().try_for_each(|(name, content)| fs::write(root.join(name), content))?;
    let nginx = nginx::serve_files(&bench.folder, &root).await?;
    if let Some(node) = node {
        deploy(node, nodejs, "site", json!({ "form": "static", "static": { "dir": "." } }), &files).await?;
    }
    for (file, kb) in FILES {
        let target = |address| Target::fixed(address, get("site", &format!("/{file}")), 200);
        let (ours, theirs) = (format!("whisp, {kb} KB file"), format!("nginx, {kb} KB file"));
        let peer = nginx.iter().map(|(server, _)| System::new(&theirs, target(Address::Tcp(server.address))));
        let whisp = node.map(|node| System::new(&ours, target(node.address())).against(&theirs).on([node]));
        comparison.run(&peer.chain(whisp).collect::<Vec<_>>(), section).await?;
        if let Some(ratio) = section.ratio(&ours, &theirs, CLIENTS[1]) {
            let what = format!("throughput of a {kb} KB file against nginx, {} clients", CLIENTS[1]);
            section.budgets.push(Budget::at_least(what, ratio.rate_ratio, 0.7, "x"));
        }
    }
    Ok(())
}

/// The server without a platform.
fn server_command(bench: &Bench, nodejs: &Interpreter, address: SocketAddr) -> Command {
    let mut command = clean_command(&nodejs.program, &bench.folder);
    command.arg(SERVER_FILE).env("HOST", address.ip().to_string()).env("PORT", address.port().to_string());
    command
}

/// Deploys the server as the app `server`.
pub(super) async fn deploy_server(node: &Whisp, nodejs: &Interpreter) -> anyhow::Result<()> {
    let app = json!({ "form": "server", "command": format!("node {SERVER_FILE}") });
    deploy(node, nodejs, "server", app, &[(SERVER_FILE, SERVER.to_owned())]).await
}

/// Stores the app, gives it the host `name.localhost` and rolls it out.
pub(super) async fn deploy(
    node: &Whisp,
    nodejs: &Interpreter,
    name: &str,
    app: Value,
    files: &[(&str, String)],
) -> anyhow::Result<()> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (file, content) in files {
        zip.start_file(*file, SimpleFileOptions::DEFAULT)?;
        zip.write_all(content.as_bytes())?;
    }
    let action = json!({
        "exec": { "kind": nodejs.kind(), "code": STANDARD.encode(zip.finish()?.into_inner()) },
        "annotations": [{ "key": "whisp-app", "value": app }],
    });
    let put = node.request("PUT", &format!("/actions/{name}?overwrite=true"), action.to_string().as_bytes());
    let stored = node.call(&put).await?;
    let version = stored["version"].as_str().context("the stored app has no version")?;
    let host = json!({ "action": name }).to_string();
    node.call(&node.request("PUT", &format!("/hosts/{name}"), host.as_bytes())).await?;
    node.call(&node.request("POST", &format!("/rollouts/{name}?version={version}"), b"")).await.map(drop)
}

pub(super) fn get(app: &str, path: &str) -> Vec<u8> {
    head("GET", app, path, "")
}

/// The head of a request to `app`. `headers`: further lines, each with its end.
fn head(method: &str, app: &str, path: &str, headers: &str) -> Vec<u8> {
    format!("{method} {path} HTTP/1.1\r\nHost: {app}.localhost\r\n{headers}\r\n").into_bytes()
}
