//! The node's memory during a large upload, with clients that do not read, and with many idle WebSockets. Each gets a
//! new node, whose allocator has no freed memory in which growth could hide.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{Bench, deploy_server, get, head};
use crate::{
    endpoint::within_timeout,
    floor::Interpreter,
    http::{self, Client, Duplex},
    process::{self, MIB},
    report::{Budget, Section},
    whisp::{Backend, Setup, Whisp},
};

const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                       Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
/// Empty text frames. A client's is masked.
const CLIENT_FRAME: [u8; 6] = [0x81, 0x80, 1, 2, 3, 4];
const SERVER_FRAME: [u8; 2] = [0x81, 0];
const IDLE: Duration = Duration::from_secs(3);

pub(super) async fn upload(bench: &Bench, nodejs: &Interpreter, section: &mut Section) -> anyhow::Result<()> {
    let Some(node) = start(bench, nodejs, "apps-upload", Setup::new(Backend::Process)).await? else { return Ok(()) };
    let (megabytes, megabyte) = (if bench.quick { 64 } else { 1024 }, vec![b'x'; 1 << 20]);
    let total = megabytes * megabyte.len();
    let mut client = Client::open(&node.address()).await?;
    let (start, before) = (Instant::now(), resident(&node)?);
    let mut peak = before;
    client.send(&head("POST", "server", "/", &format!("Content-Length: {total}\r\n"))).await?;
    for _ in 0..megabytes {
        within_timeout(client.send(&megabyte)).await.map_err(anyhow::Error::msg)?;
        peak = peak.max(resident(&node)?);
    }
    let response = within_timeout(client.call(b"")).await.map_err(anyhow::Error::msg)?;
    let text = String::from_utf8_lossy(response.body);
    ensure!(text == total.to_string(), "the app did not receive {total} bytes: {} {text}", response.status);
    let growth = (peak.max(resident(&node)?) - before) as f64 / MIB;
    section.add_fact(format!("{megabytes} MB upload, of which the app waits 2 s"), start.elapsed().as_secs_f64(), "s");
    section.budgets.push(Budget::at_most(format!("node growth during a {megabytes} MB upload"), growth, 20.0, "MB"));
    node.stop()
}

pub(super) async fn stalled_clients(bench: &Bench, nodejs: &Interpreter, section: &mut Section) -> anyhow::Result<()> {
    const COUNT: usize = 20;
    let Some(node) = start(bench, nodejs, "apps-stalled", Setup::new(Backend::Process)).await? else { return Ok(()) };
    let (before, mut sockets) = (resident(&node)?, Vec::new());
    for _ in 0..COUNT {
        let (mut socket, mut status) = (http::connect(&node.address()).await?, [0; 12]);
        socket.write_all(&get("server", "/flood")).await?;
        socket.read_exact(&mut status).await?;
        ensure!(&status == b"HTTP/1.1 200", "{}", String::from_utf8_lossy(&status));
        sockets.push(socket);
    }
    tokio::time::sleep(bench.time(IDLE)).await;
    let each = resident(&node)?.saturating_sub(before) as f64 / MIB / COUNT as f64;
    section.budgets.push(Budget::at_most("node growth per client that does not read", each, 1.0, "MB"));
    drop(sockets);
    node.stop()
}

pub(super) async fn websockets(bench: &Bench, nodejs: &Interpreter, section: &mut Section) -> anyhow::Result<()> {
    let count = if bench.quick { 200 } else { 5000 };
    let files = getrlimit(Resource::Nofile).maximum;
    // A node gives half of its descriptors to clients.
    ensure!(files.is_none_or(|files| files > 3 * count), "{count} WebSockets need a higher `ulimit -Hn`");
    setrlimit(Resource::Nofile, Rlimit { current: files, maximum: files })?;
    let Some(node) = start(bench, nodejs, "apps-sockets", Setup::new(Backend::Process)).await? else { return Ok(()) };
    // The first one loads the code that all of them use.
    let mut sockets = vec![open(&node).await?];
    let before = resident(&node)?;
    for number in 1..=count {
        let socket = within_timeout(open(&node)).await.map_err(anyhow::Error::msg);
        sockets.push(socket.with_context(|| format!("socket {number}"))?);
    }
    tokio::time::sleep(bench.time(IDLE)).await;
    let each = resident(&node)?.saturating_sub(before) as f64 / 1024.0 / count as f64;
    for socket in &mut sockets {
        within_timeout(exchange(socket)).await.map_err(anyhow::Error::msg).context("an idle socket was closed")?;
    }
    section.budgets.push(Budget::at_most(format!("node growth per idle WebSocket, with {count}"), each, 20.0, "KB"));
    drop(sockets);
    node.stop()
}

/// A node whose app has answered one request.
async fn start(bench: &Bench, nodejs: &Interpreter, name: &str, setup: Setup) -> anyhow::Result<Option<Whisp>> {
    let Some(node) = bench.start(name, setup).await? else { return Ok(None) };
    deploy_server(&node, nodejs).await?;
    node.call(&get("server", "/")).await?;
    Ok(Some(node))
}

fn resident(node: &Whisp) -> anyhow::Result<u64> {
    Ok(process::memory(node.pid())?.resident_bytes)
}

/// A WebSocket that has carried one message each way, so that the node has allocated its buffers.
pub(crate) async fn open(node: &Whisp) -> anyhow::Result<Box<dyn Duplex>> {
    let mut socket = http::connect(&node.address()).await?;
    socket.write_all(&head("GET", "server", "/", UPGRADE)).await?;
    let mut response = Vec::with_capacity(1024);
    while !response.windows(4).any(|end| end == b"\r\n\r\n") {
        ensure!(socket.read_buf(&mut response).await? > 0, "the node closed the connection");
    }
    ensure!(response.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&response));
    exchange(&mut socket).await?;
    Ok(socket)
}

async fn exchange(socket: &mut Box<dyn Duplex>) -> anyhow::Result<()> {
    let mut frame = [0; SERVER_FRAME.len()];
    socket.write_all(&CLIENT_FRAME).await?;
    socket.read_exact(&mut frame).await?;
    ensure!(frame == SERVER_FRAME, "unexpected frame {frame:?}");
    Ok(())
}
