//! The key-value store: three nodes against a current etcd, a function that uses it, and reads among many keys.

pub(super) mod idempotency;

use std::{cell::Cell, rc::Rc, time::Duration};

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::{Bench, Options, clients};
use crate::{
    comparison::{Comparison, System},
    endpoint::RoundRobin,
    http::Client,
    load::Target,
    peers::etcd::{self, Etcd},
    report::{Budget, Section},
    whisp::{Backend, Setup, Whisp},
};

const NAME: &str = "state";
const BASE: &str = "/api/v1/state/containers/_";
const CLIENTS: u32 = 64;
const MEASURE: Duration = Duration::from_millis(900);
/// Every key has this length.
const PLACEHOLDER: &str = "________";
const BATCH: u64 = 32;
const LOADERS: u64 = 16;
const FUNCTION: &str = "const { state } = require('@whisp/state');
async function main() { const value = await state.get('00000000'); await state.put('00000000', value); return { value } }";

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds = bench.rounds(6, 3);
    let mut section = Section::new(NAME, format!("linearizable reads and synced writes, medians of {rounds} rounds"));
    let comparison = Comparison {
        clients: &[1, CLIENTS],
        rounds,
        duration: bench.time(MEASURE),
        profiler: options.profiler.as_ref(),
    };
    against_etcd(&comparison, bench, &mut section).await?;
    let comparison = Comparison { clients: &[1], ..comparison };
    in_a_function(&comparison, bench, &mut section).await?;
    among_many_keys(&comparison, bench, &mut section).await?;
    Ok(section)
}

async fn against_etcd(comparison: &Comparison<'_>, bench: &Bench, section: &mut Section) -> anyhow::Result<()> {
    let nodes = bench.start_cluster(NAME, Backend::Simulated).await?;
    let Some(first) = nodes.first() else { return Ok(()) };
    let Some(etcd) = Etcd::start(etcd::CURRENT, &bench.folder).await? else {
        section.warnings.push("a current etcd is not installed".to_owned());
        return nodes.into_iter().try_for_each(Whisp::stop);
    };
    let count = u64::from(CLIENTS);
    fill(first, count * etcd::KEYS_PER_CLIENT, |n| etcd::key((n % count) as u32, n / count), etcd::VALUE.len()).await?;
    let through_all = |method, query, body| -> RoundRobin<Target> {
        nodes.iter().map(|node| target(node, method, query, body, etcd::key)).collect()
    };
    let [puts, gets] = ["put", "get"]
        .map(|verb| (format!("3 nodes, {verb}"), format!("3 members of etcd {}, {verb} over gRPC", etcd.version)));
    let systems = [
        System::new(&puts.1, etcd.grpc_puts().await?),
        System::new(&puts.0, through_all("PUT", "?ttl=never", &etcd::VALUE[..])).against(&puts.1).on(&nodes),
        System::new(&gets.1, etcd.grpc_gets(CLIENTS).await?),
        System::new(&gets.0, through_all("GET", "", &[])).against(&gets.1).on(&nodes),
    ];
    comparison.run(&systems, section).await?;
    for (what, (own, peer)) in [("writes", puts), ("reads", gets)] {
        if let Some(ratio) = section.ratio(&own, &peer, CLIENTS) {
            let what = format!("state {what} against etcd, {}", clients(CLIENTS));
            section.budgets.push(Budget::at_least(what, ratio.rate_ratio, 1.5, "x"));
        }
    }
    drop(systems);
    nodes.into_iter().try_for_each(Whisp::stop)
}

async fn in_a_function(comparison: &Comparison<'_>, bench: &Bench, section: &mut Section) -> anyhow::Result<()> {
    let nodes = bench.start_cluster("state-function", Backend::Process).await?;
    let Some(node) = nodes.first() else { return Ok(()) };
    let key = |_, _| "00000000".to_owned();
    fill(node, 1, |_| key(0, 0), 1).await?;
    for (name, code) in [("plain", "function main() { return { value: 'x' } }"), ("stateful", FUNCTION)] {
        node.put_action(name, &json!({ "exec": { "kind": "nodejs:default", "code": code } })).await?;
        let result = node.call(&node.blocking_invoke(name)).await?;
        ensure!(result["value"] == "x", "{name} returned {result}");
    }
    let names = ["plain warm call", "get of one key", "put of one key", "warm call with that get and put"];
    let systems = [
        System::new(names[0], node.blocking_calls("plain")),
        System::new(names[1], target(node, "GET", "", &[], key)),
        System::new(names[2], target(node, "PUT", "?ttl=never", b"x", key)),
        System::new(names[3], node.blocking_calls("stateful")).against(names[0]),
    ];
    comparison.run(&systems.map(|system| system.on(&nodes)), section).await?;
    let [plain, get, put, stateful] = names.map(|name| section.row(name, 1).map(|row| row.p50_us).context(name));
    let ratio = (stateful? - plain?) / (get? + put?);
    section.budgets.push(Budget::at_most(
        "p50 that a get and a put add to a call, against their own".to_owned(),
        ratio,
        1.2,
        "x",
    ));
    nodes.into_iter().try_for_each(Whisp::stop)
}

async fn among_many_keys(comparison: &Comparison<'_>, bench: &Bench, section: &mut Section) -> anyhow::Result<()> {
    const STRIDE: u64 = 6_180_341;
    let (few, many) = (1000, if bench.quick { 20_000 } else { 10_000_000 });
    let (name, key) = (|count| format!("1 node, get among {count} keys"), |n: u64| format!("{n:08}"));
    let (mut nodes, mut systems) = (Vec::new(), Vec::new());
    for count in [few, many] {
        let setup = Setup { tables: "[state]\nmax_size = \"4GB\"\n".to_owned(), ..Setup::new(Backend::Simulated) };
        let Some(node) = bench.start(&format!("{NAME}-of-{count}"), setup).await? else { return Ok(()) };
        fill(&node, count, key, 32).await?;
        // The position lasts across rounds, so that no round finds its keys in a cache.
        let position = Cell::new(0);
        let scattered = move |_, _| key(position.replace((position.get() + STRIDE) % count));
        systems.push(System::new(name(count), target(&node, "GET", "", &[], scattered)).against(name(few)).on([&node]));
        nodes.push(node);
    }
    comparison.run(&systems, section).await?;
    if let Some(ratio) = section.ratio(&name(many), &name(few), 1) {
        section.budgets.push(Budget::at_most(
            format!("p50 among {many} keys against {few}"),
            ratio.p50_ratio,
            2.0,
            "x",
        ));
    }
    nodes.into_iter().try_for_each(Whisp::stop)
}

/// Requests for the `key` of each client and turn.
fn target(node: &Whisp, method: &str, query: &str, body: &[u8], key: impl Fn(u32, u64) -> String + 'static) -> Target {
    let template = node.absolute_request(method, &format!("{BASE}/data/{PLACEHOLDER}{query}"), body);
    let at = format!("{method} {BASE}/data/").len();
    let request = move |client: u32, turn: u64, out: &mut Vec<u8>| {
        out.extend_from_slice(&template);
        out[at..at + PLACEHOLDER.len()].copy_from_slice(key(client, turn).as_bytes());
    };
    Target { address: node.address(), request: Rc::new(request), expect: 200 }
}

/// Stores `count` keys with values of `bytes`.
async fn fill(node: &Whisp, count: u64, key: impl Fn(u64) -> String, bytes: usize) -> anyhow::Result<()> {
    let value = "x".repeat(bytes);
    let load = async |loader: u64| {
        let mut client = Client::open(&node.address()).await?;
        for first in (loader * BATCH..count).step_by((LOADERS * BATCH) as usize) {
            let puts = (first..count.min(first + BATCH)).map(|n| json!({ "op": "put", "key": key(n), "value": value }));
            let body = json!({ "operations": puts.collect::<Value>() }).to_string();
            let answer = client.call(&node.absolute_request("POST", &format!("{BASE}/batch"), body.as_bytes())).await?;
            ensure!(answer.status == 200, "a batch failed: {}", String::from_utf8_lossy(answer.body));
        }
        Ok(())
    };
    try_join_all((0..LOADERS).map(&load)).await?;
    let size = node.call(&node.absolute_request("GET", BASE, &[])).await?;
    ensure!(size["keys"] == count, "stored {count} keys, but the size is {size}");
    Ok(())
}
