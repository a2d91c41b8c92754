//! Streamed web responses: the time to the first chunk, and the node's memory while a slow client reads 1 GB.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::json;

use super::{Bench, Options};
use crate::{
    chunked::{ChunkedClient, FirstChunk},
    comparison::{Comparison, System},
    http,
    load::Target,
    process::{self, MIB},
    report::{Budget, Section},
    whisp::{Backend, Setup, Whisp},
};

const BUFFERED: &str = "web action, whole response";
const STREAMED: &str = "web action, first streamed chunk";
const MEASURE: Duration = Duration::from_millis(600);

const CHUNK_BYTES: u64 = 64 << 10;
const TOTAL_BYTES: u64 = 1 << 30;
/// The reader pauses before each quarter of the stream, so a node without backpressure would buffer much of it.
const STALL: Duration = Duration::from_secs(2);
/// The reader also pauses after each megabyte, which limits it to 100 MB/s.
const PAUSE: Duration = Duration::from_millis(10);

const BUFFERED_CODE: &str = "const main = () => ({ body: 'first last' })";
const STREAMED_CODE: &str = "const main = () => ({ body: (async function* () { yield 'first'; yield ' last' })() })";
const LARGE_CODE: &str = "const main = ({ size, count }) => ({ body: (async function* () {
  const chunk = Buffer.alloc(Number(size), 'x')
  for (let sent = 0; sent < Number(count); sent++) yield chunk
})() })";

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds = bench.rounds(7, 2);
    let mut section = Section::new("streaming", format!("streamed Node.js web actions, medians of {rounds} rounds"));
    let Some(node) = bench.start("streaming", Setup::new(Backend::Process)).await? else { return Ok(section) };
    for (name, code) in [("buffered", BUFFERED_CODE), ("streamed", STREAMED_CODE), ("large", LARGE_CODE)] {
        let action = json!({
            "exec": { "kind": "nodejs:default", "code": code },
            "annotations": [{ "key": "web-export", "value": true }],
            "limits": { "timeout": 300_000 },
        });
        node.put_action(name, &action).await?;
    }

    // First, while the allocator has no freed memory in which growth could hide.
    slow_reader(bench, &node, &mut section).await?;

    let streamed = FirstChunk { address: node.address(), request: web_request("streamed") };
    let systems = [
        System::new(BUFFERED, Target::fixed(node.address(), web_request("buffered"), 200)).on([&node]),
        System::new(STREAMED, streamed).against(BUFFERED).on([&node]),
    ];
    let comparison =
        Comparison { clients: &[1], rounds, duration: bench.time(MEASURE), profiler: options.profiler.as_ref() };
    comparison.run(&systems, &mut section).await?;
    if let Some(ratio) = section.ratio(STREAMED, BUFFERED, 1) {
        section.budgets.push(Budget::at_most("first streamed chunk against a warm call", ratio.p50_ratio, 1.5, "x"));
    }
    node.stop()?;
    Ok(section)
}

fn web_request(action_and_query: &str) -> Vec<u8> {
    http::request("GET", &format!("/api/v1/web/guest/default/{action_and_query}"), None, b"")
}

async fn slow_reader(bench: &Bench, node: &Whisp, section: &mut Section) -> anyhow::Result<()> {
    let total = if bench.quick { TOTAL_BYTES / 8 } else { TOTAL_BYTES };
    let request = |bytes: u64| web_request(&format!("large?size={CHUNK_BYTES}&count={}", bytes / CHUNK_BYTES));
    let resident = || anyhow::Ok(process::memory(node.pid())?.resident_bytes);
    let mut client = ChunkedClient::open(&node.address()).await?;
    // One chunk starts the container.
    client.send(&request(CHUNK_BYTES)).await?;
    while client.next_chunk().await?.is_some() {}

    let (start, before) = (Instant::now(), resident()?);
    let (mut received, mut peak) = (0, before);
    let (mut next_stall, mut next_pause) = (0, 0);
    client.send(&request(total)).await?;
    while let Some(length) = client.next_chunk().await? {
        if received >= next_stall {
            next_stall += total / 4;
            tokio::time::sleep(bench.time(STALL)).await;
        }
        if received >= next_pause {
            next_pause += 1 << 20;
            tokio::time::sleep(PAUSE).await;
            peak = peak.max(resident()?);
        }
        received += length;
    }
    ensure!(received == total, "the stream had {received} bytes instead of {total}");
    let megabytes = total as f64 / MIB;
    section.add_fact("slow reader", megabytes / start.elapsed().as_secs_f64(), "MB/s");
    let what = format!("node growth while {megabytes} MB stream to a slow reader");
    section.budgets.push(Budget::at_most(what, (peak - before) as f64 / MIB, 20.0, "MB"));
    Ok(())
}
