//! State writes with the typed clients' idempotency keys, against writes without a key.
//!
//! A writer overwrites its one receipt, so the steady state begins with its second write. The writers last through all
//! rounds, which take long enough for the sweep to run and for each receipt's expiry to be extended.

use std::{cell::Cell, rc::Rc, time::Duration};

use anyhow::ensure;

use super::{CLIENTS, target};
use crate::{
    comparison::{Comparison, System},
    endpoint::RoundRobin,
    http::Client,
    load::Target,
    peers::etcd,
    report::{Budget, Section},
    sections::{Bench, Options, clients},
    whisp::{Backend, Whisp},
};

const NAME: &str = "state-idempotency";
const PLAIN: &str = "3 nodes, put";
const KEYED: &str = "3 nodes, put with a sequential idempotency key";
const MEASURE: Duration = Duration::from_secs(3);

pub(in crate::sections) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds: u32 = bench.rounds(12, 3);
    let mut section = Section::new(NAME, format!("synced writes to one namespace, medians of {rounds} rounds"));
    let nodes: Vec<Whisp> = bench.start_cluster(NAME, Backend::Simulated).await?;
    let Some(first) = nodes.first() else { return Ok(section) };
    let number: Rc<Cell<u64>> = Rc::default();
    check_one_receipt(&keyed_puts(first, &number)).await?;

    let plain: RoundRobin<Target> = nodes.iter().map(plain_puts).collect();
    let keyed: RoundRobin<Target> = nodes.iter().map(|node| keyed_puts(node, &number)).collect();
    let systems = [System::new(PLAIN, plain), System::new(KEYED, keyed).against(PLAIN)];
    let duration: Duration = bench.time(MEASURE);
    let comparison = Comparison { clients: &[CLIENTS], rounds, duration, profiler: options.profiler.as_ref() };
    comparison.run(&systems.map(|system| system.on(&nodes)), &mut section).await?;
    if let Some(ratio) = section.ratio(KEYED, PLAIN, CLIENTS) {
        let what = format!("state writes with an idempotency key against plain ones, {}", clients(CLIENTS));
        section.budgets.push(Budget::at_least(what, ratio.rate_ratio, 0.8, "x"));
    }
    nodes.into_iter().try_for_each(Whisp::stop)?;
    Ok(section)
}

fn plain_puts(node: &Whisp) -> Target {
    target(node, "PUT", "?ttl=never", &etcd::VALUE[..], etcd::key)
}

/// Each client is a writer. They share the counter `number`, because turns begin again in each round.
fn keyed_puts(node: &Whisp, number: &Rc<Cell<u64>>) -> Target {
    let Target { address, request: plain, expect } = plain_puts(node);
    let number: Rc<Cell<u64>> = Rc::clone(number);
    let prefix = |client: u32| format!("x-whisp-idempotency: sequential\r\nidempotency-key: {client:032x}.");
    let prefixes: Vec<String> = (0..CLIENTS).map(prefix).collect();
    let request = move |client: u32, turn: u64, out: &mut Vec<u8>| {
        plain(client, turn, out);
        number.set(number.get() + 1);
        out.truncate(out.len() - etcd::VALUE.len() - "\r\n".len());
        out.extend_from_slice(prefixes[client as usize].as_bytes());
        out.extend_from_slice(number.get().to_string().as_bytes());
        out.extend_from_slice(b"\r\n\r\n");
        out.extend_from_slice(&etcd::VALUE[..]);
    };
    Target { address, request: Rc::new(request), expect }
}

/// A node that keeps a receipt per write replays the earlier one. Its rate would not last beyond the limit on receipts.
async fn check_one_receipt(target: &Target) -> anyhow::Result<()> {
    let [earlier, later]: [Vec<u8>; 2] = [0, 1].map(|turn| {
        let mut request: Vec<u8> = Vec::new();
        (target.request)(0, turn, &mut request);
        request
    });
    let mut client = Client::open(&target.address).await?;
    for (request, expected) in [(&earlier, 200), (&later, 200), (&earlier, 422)] {
        let status: u16 = client.call(request).await?.status;
        ensure!(status == expected, "a write with a sequential idempotency key got {status} instead of {expected}");
    }
    Ok(())
}
