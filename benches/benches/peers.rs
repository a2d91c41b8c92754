//! Calls between two nodes in one process, beside the same bytes on a bare connection. Of a forwarded invocation this is what the way
//! there and back costs. Fails if code and a snapshot under way move the p99 of heartbeats by 10 ms.
//!
//! `cargo bench -p benches --bench peers`; takes about 10 seconds.

use std::time::{Duration, Instant};

use anyhow::Context;
use benches::load::histogram;
use hdrhistogram::Histogram;
use protocol::{
    NodeId,
    peer::{
        PeerCall,
        blobs::{PART, StoreBlobPart},
        raft::{RaftCall, RaftRpc, SnapshotPart},
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::{Builder, Handle},
    task::JoinSet,
};
use whisp_transport::peers::{Introduction, Peers, Runtimes};

/// The node's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const MEASURE: Duration = Duration::from_secs(1);
/// Bytes of a small call's body.
const SMALL: usize = 100;
const LARGE: usize = 48 << 20;
/// Milliseconds that code and a snapshot may add to the p99 of heartbeats.
const MOVED: f64 = 10.0;
const PATIENCE: Duration = Duration::from_secs(30);
const CALLED: NodeId = NodeId(2);

fn main() -> anyhow::Result<()> {
    // As in a node: one thread for Raft and connections, others that call from outside.
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let on = runtime.handle();
    let worker = Builder::new_current_thread().enable_all().build()?;

    let bare = on.spawn(bare_echo());
    print("bare connection, one thread", &worker.block_on(bare)??);
    let (caller, called) = worker.block_on(on.spawn(pair(on.clone())))??;
    let small = RaftCall { group: 0, rpc: RaftRpc::Append, body: vec![7; SMALL] };
    let part = |size| SnapshotPart { group: 0, transfer: 0, number: 0, chunk: vec![7; size], install: None };
    let (beside, large) = (part(SMALL), part(LARGE));

    let inside = on.spawn(calls(caller.clone(), small.clone(), MEASURE));
    print("call, one thread", &worker.block_on(inside)??);
    let alone = worker.block_on(calls(caller.clone(), small.clone(), MEASURE))?;
    print("call from another thread", &alone);
    for callers in [8, 64, 512] {
        let many = on.spawn(many(caller.clone(), small.clone(), callers));
        print(&format!("{callers} callers, one thread"), &worker.block_on(many)??);
    }

    let transfers = on.spawn({
        let caller = caller.clone();
        async move {
            let (start, mut count) = (Instant::now(), 0);
            while start.elapsed() < 3 * MEASURE {
                caller.call(CALLED, &large, PATIENCE).await?.map_err(anyhow::Error::msg)?;
                count += 1;
            }
            anyhow::Ok((count * LARGE) as f64 / 1e6 / start.elapsed().as_secs_f64())
        }
    });
    // As code travels: in parts, one after the other.
    let code = on.spawn({
        let caller = caller.clone();
        let part = StoreBlobPart { upload: [7; 16], offset: 0, chunk: vec![7; PART], sha256: None };
        async move {
            let (start, mut count) = (Instant::now(), 0);
            while start.elapsed() < 3 * MEASURE {
                caller.call(CALLED, &part, PATIENCE).await?.map_err(anyhow::Error::msg)?;
                count += 1;
            }
            anyhow::Ok((count * PART) as f64 / 1e6 / start.elapsed().as_secs_f64())
        }
    });
    let heartbeats = worker.block_on(calls(caller.clone(), small, MEASURE))?;
    print("call beside 48 MB, other lane", &heartbeats);
    print("call beside 48 MB, same lane", &worker.block_on(calls(caller.clone(), beside, MEASURE))?);
    println!("{:<32} {:>8.0} MB/s", "48 MB, one after the other", worker.block_on(transfers)??);
    println!("{:<32} {:>8.0} MB/s", "code in parts, beside them", worker.block_on(code)??);
    worker.block_on(async {
        caller.stop().await;
        called.stop().await;
    });
    let p99_ms = |latency: &Histogram<u64>| latency.value_at_quantile(0.99) as f64 / 1e6;
    let moved = p99_ms(&heartbeats) - p99_ms(&alone);
    println!("{:<32} {moved:>8.1} ms of {MOVED}", "they move the p99 of calls by");
    anyhow::ensure!(moved < MOVED, "heartbeats wait for what is large");
    Ok(())
}

fn print(what: &str, latency: &Histogram<u64>) {
    let us = |quantile| latency.value_at_quantile(quantile) as f64 / 1e3;
    let rate = latency.len() as f64 / MEASURE.as_secs_f64();
    println!("{what:<32} p50 {:>7.1} us, p99 {:>7.1} us, {rate:>7.0} per second", us(0.5), us(0.99));
}

async fn pair(on: Handle) -> anyhow::Result<(Peers, Peers)> {
    let mut nodes = Vec::new();
    for id in [1, CALLED.0] {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let me = Introduction { cluster: None, node: Some(NodeId(id)), name: id.to_string() };
        let peers = Peers::start(listener, "token", me, Runtimes::only(&on));
        peers.serve(&on, |_, call: RaftCall| async { Ok(call.body) });
        peers.serve(&on, |_, _: SnapshotPart| async { Ok(None) });
        peers.serve(&on, |_, _: StoreBlobPart| async { Ok(()) });
        nodes.push((peers, address));
    }
    let (called, address) = nodes.pop().context("two nodes")?;
    let (caller, _) = nodes.pop().context("two nodes")?;
    caller.learn(CALLED, &address);
    Ok((caller, called))
}

/// One after the other.
async fn calls<C: PeerCall>(peers: Peers, call: C, time: Duration) -> anyhow::Result<Histogram<u64>> {
    let mut latency = histogram();
    let begun = Instant::now();
    while begun.elapsed() < time {
        let start = Instant::now();
        peers.call(CALLED, &call, PATIENCE).await?;
        latency.saturating_record(start.elapsed().as_nanos() as u64);
    }
    Ok(latency)
}

async fn many(peers: Peers, call: RaftCall, callers: usize) -> anyhow::Result<Histogram<u64>> {
    let mut tasks: JoinSet<_> = (0..callers).map(|_| calls(peers.clone(), call.clone(), MEASURE)).collect();
    let mut all = histogram();
    while let Some(ended) = tasks.join_next().await {
        all.add(&ended??)?;
    }
    Ok(all)
}

/// As many bytes as a small call has in all, there and back.
async fn bare_echo() -> anyhow::Result<Histogram<u64>> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let mut here = TcpStream::connect(listener.local_addr()?).await?;
    let (mut there, _) = listener.accept().await?;
    here.set_nodelay(true)?;
    there.set_nodelay(true)?;
    tokio::spawn(async move {
        let mut bytes = [0; SMALL + 64];
        while there.read_exact(&mut bytes).await.is_ok() && there.write_all(&bytes).await.is_ok() {}
    });
    let (mut latency, mut bytes) = (histogram(), [0; SMALL + 64]);
    let begun = Instant::now();
    while begun.elapsed() < MEASURE {
        let start = Instant::now();
        here.write_all(&bytes).await?;
        here.read_exact(&mut bytes).await?;
        latency.saturating_record(start.elapsed().as_nanos() as u64);
    }
    Ok(latency)
}
