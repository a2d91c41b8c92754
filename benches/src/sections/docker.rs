//! Docker: first invocations against making, starting and booting a container by hand; warm ones against direct calls of such a
//! container. The image has OpenWhisk's contract and is made here, from this machine's Node.js.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::json;

use super::{Bench, Options};
use crate::{
    comparison::{Comparison, System},
    docker::{Engine, Image, RawContainer, SOCKET, containers, engine_version, network},
    floor::{Runtime, direct_call},
    load::{Target, closed_loop, histogram},
    report::{Budget, Row, Section},
    whisp::{Backend, Setup, Whisp},
};

const DIRECT: &str = "direct calls of a container";
const BASELINE: &str = "baseline docker, warm";
const SEPARATE: &str = "whisp docker, warm";
const SHARED: &str = "whisp docker, warm, in one container";
const KIND: &str = "nodejs:20";
const CLIENTS: [u32; 2] = [1, 8];
const MEASURE: Duration = Duration::from_millis(600);
/// Calls that each container has to have answered: until then Node.js still compiles what it runs.
const HOT: u64 = 3_000;
/// Half seconds.
const MAX_WARM_UP: u32 = 120;
/// Until the engine has nothing left to do of an earlier invocation.
const REST_LIMIT: Duration = Duration::from_secs(30);
const REST: Duration = Duration::from_millis(200);

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let Some(version) = engine_version() else {
        return Ok(Section::new("docker", format!("skipped: no Docker engine answers at {SOCKET}")));
    };
    let image = Image::nodejs(Engine);
    let (name, tag) = image.name.rsplit_once(':').unwrap_or((&image.name, "latest"));
    let runtime = json!({"kind": KIND, "default": true, "image": {"name": name, "tag": tag}});
    let manifest = bench.folder.join("docker-runtimes.json");
    std::fs::write(&manifest, json!({"runtimes": {"nodejs": [runtime]}}).to_string())?;
    let setup = |prewarm: Vec<String>, more: &str| Setup {
        prewarm: Some(prewarm),
        containers: format!("runtimes_manifest = {manifest:?}\n{more}"),
        ..Setup::new(Backend::Docker)
    };
    let mut section =
        Section::new("docker", format!("a no-op in an image with OpenWhisk's contract, Docker {version}"));
    first(bench, &image, &setup, &mut section.rows, &mut section.budgets).await?;
    let sharing = format!("[limits]\nconcurrency = {{ max = {} }}\n", CLIENTS[1]);
    warm(bench, options, &image, || setup(Vec::new(), &sharing), &mut section).await?;
    Ok(section)
}

/// First invocations, one at a time: by hand, cold, and of a stem cell.
async fn first(
    bench: &Bench,
    image: &Image,
    setup: &impl Fn(Vec<String>, &str) -> Setup,
    rows: &mut Vec<Row>,
    budgets: &mut Vec<Budget>,
) -> anyhow::Result<()> {
    // Whatever an invocation leaves is gone before the next one.
    let gone = "pause_grace = \"0s\"\nidle_timeout = \"200ms\"\n";
    let mut nodes = Vec::new();
    for (how, cells) in [("cold", Vec::new()), ("prewarmed", vec![KIND.to_owned()])] {
        let count = cells.len();
        if let Some(node) = bench.start(&format!("docker-{how}"), setup(cells, gone)).await? {
            first_invocation(&node, "unmeasured", count).await?;
            nodes.push((node, how, count, histogram()));
        }
    }
    // By hand it is on the same network: one that is not Docker's default costs more.
    let network = match nodes.first() {
        Some((node, ..)) => network(&node.containers_label()?)?,
        None => "bridge".to_owned(),
    };
    let mut floor = histogram();
    for round in 0..bench.rounds(10, 2) {
        for (node, _, cells, _) in &nodes {
            at_rest(node, *cells).await?;
        }
        floor.saturating_record(RawContainer::start(image, &network).await?.took.as_nanos() as u64);
        for (node, _, cells, starts) in &mut nodes {
            let took = first_invocation(node, &format!("first{round}"), *cells).await?;
            starts.saturating_record(took.as_nanos() as u64);
        }
    }
    let floor = Row::of_timings("docker create, start, boot, /init, /run", "one start", &floor);
    rows.push(floor.clone());
    for (node, how, _, starts) in nodes {
        let row = Row::of_timings(format!("whisp docker, {how}"), "one start", &starts);
        budgets.push(match how {
            "prewarmed" => Budget::at_most("docker prewarmed, p50", row.p50_us / 1e3, 40.0, "ms"),
            _ => Budget::at_most("docker cold, p50 against a direct start", row.p50_us / floor.p50_us, 1.15, "x"),
        });
        rows.push(row.over(Some(&floor)));
        node.stop()?;
    }
    Ok(())
}

/// Stores a new action, waits until the engine is at rest, and times its first invocation from request to result.
async fn first_invocation(node: &Whisp, name: &str, cells: usize) -> anyhow::Result<Duration> {
    node.put_noop(name, Runtime::Nodejs, KIND).await?;
    at_rest(node, cells).await?;
    let took = node.time_invocation(name).await?;
    node.delete(name).await?;
    Ok(took)
}

/// Waits until the node has nothing but so many stem cells, which are frozen.
async fn at_rest(node: &Whisp, cells: usize) -> anyhow::Result<()> {
    let until = Instant::now() + REST_LIMIT;
    let label = node.containers_label()?;
    loop {
        let found = containers(&label)?;
        if found.len() == cells && found.iter().all(|container| container["State"] == "paused") {
            tokio::time::sleep(REST).await;
            return Ok(());
        }
        ensure!(Instant::now() < until, "a node does not come to rest: {} containers", found.len());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Warm invocations against direct calls of one container with the same image.
async fn warm(
    bench: &Bench,
    options: &Options,
    image: &Image,
    setup: impl Fn() -> Setup,
    section: &mut Section,
) -> anyhow::Result<()> {
    let direct = RawContainer::start(image, "bridge").await?;
    let target = Target::fixed(direct.address.clone(), direct_call(), 200);
    let hot = if bench.quick { HOT / 10 } else { HOT };
    warm_up(&target, hot, || Ok(1)).await?;
    let mut systems = vec![System::new(DIRECT, target)];
    let node = bench.start("docker-warm", setup()).await?;
    let baseline = match &options.baseline {
        Some(binary) => Some(Whisp::start(binary, &bench.folder, "docker-baseline", setup()).await?),
        None => None,
    };
    for (name, node) in [(BASELINE, &baseline), (SEPARATE, &node)] {
        let Some(node) = node else { continue };
        node.put_noop("noop", Runtime::Nodejs, KIND).await?;
        let label = node.containers_label()?;
        warm_up(&node.blocking_calls("noop"), hot, || Ok(containers(&label)?.len())).await?;
        systems.push(System::new(name, node.blocking_calls("noop")).against(DIRECT).on([node]));
    }
    if let Some(node) = &node {
        // As direct calls do: several at once in one container.
        let exec = json!({ "kind": KIND, "code": Runtime::Nodejs.noop() });
        node.put_action("shared", &json!({ "exec": exec, "limits": { "concurrency": CLIENTS[1] } })).await?;
        warm_up(&node.blocking_calls("shared"), hot, || Ok(1)).await?;
        systems.push(System::new(SHARED, node.blocking_calls("shared")).against(DIRECT).on([node]));
    }
    let (rounds, duration) = (bench.rounds(5, 2), bench.time(MEASURE));
    let comparison = Comparison { clients: &CLIENTS, rounds, duration, profiler: options.profiler.as_ref() };
    comparison.run(&systems, section).await?;

    let best_rate =
        |name: &str| section.rows.iter().filter(|row| row.system == name).map(|row| row.per_second).reduce(f64::max);
    for (name, label) in [(SEPARATE, "warm"), (SHARED, "warm in one container")] {
        if let Some((ours, direct)) = best_rate(name).zip(best_rate(DIRECT)) {
            let what = format!("{label}, throughput against direct calls");
            section.budgets.push(Budget::at_least(what, ours / direct, 0.8, "x"));
        }
    }
    if let Some(ratio) = section.ratio(SEPARATE, BASELINE, CLIENTS[1]) {
        section.budgets.push(Budget::at_least("warm, throughput against the baseline", ratio.rate_ratio, 0.95, "x"));
    }
    node.into_iter().chain(baseline).try_for_each(Whisp::stop)
}

/// Calls with all clients until no container was started for a while and each has answered `hot` calls.
async fn warm_up(target: &Target, hot: u64, containers: impl Fn() -> anyhow::Result<usize>) -> anyhow::Result<()> {
    let (mut before, mut answered) = (0, 0);
    for _ in 0..MAX_WARM_UP {
        answered += closed_loop(target, CLIENTS[1], Duration::ZERO, Duration::from_millis(500)).await?.answered;
        let now = containers()?;
        if now == before && answered >= hot * now as u64 {
            break;
        }
        before = now;
    }
    Ok(())
}
