//! What web actions, sequences, triggers and throttling add to a plain invocation of the same warm no-op.

use std::time::{Duration, Instant};

use anyhow::ensure;
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use super::{Bench, clients};
use crate::{
    floor::Runtime,
    http,
    load::{Sample, Target, closed_loop},
    report::{Budget, Rounds, Row, Section},
    whisp::{Backend, Setup, Whisp},
};

/// Budgets apply to the first.
const CLIENTS: [u32; 2] = [1, 8];
const WARM_UP: Duration = Duration::from_secs(1);
const SETTLE: Duration = Duration::from_millis(150);
const MEASURE: Duration = Duration::from_millis(600);
/// A record that is still missing after this time counts as lost.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Separate actions, so that no step waits for the previous one to return its container.
const STEPS: [&str; 5] = ["step1", "step2", "step3", "step4", "step5"];
const PAYLOAD: &[u8] = br#"{"name":"bench"}"#;
const BLOCKING: &str = "blocking call";
const ACCEPTED: &str = "202";

/// One way to run the no-op.
struct Case {
    name: &'static str,
    target: Target,
    /// Records that one call leaves in the default namespace.
    records: u64,
    /// The name of the case that it is compared with.
    floor: Option<&'static str>,
    /// The highest allowed ratio of its p50 to the floor's.
    budget: Option<f64>,
}

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let rounds = bench.rounds(7, 2);
    let mut section = Section {
        name: "model",
        title: format!("web actions, sequences and triggers beside plain invocations, medians of {rounds} rounds"),
        rows: Vec::new(),
        facts: Vec::new(),
        budgets: Vec::new(),
        warnings: Vec::new(),
    };
    let Some(node) = bench.start("model", Setup::new(Backend::Process)).await? else { return Ok(section) };
    let cases = deploy(&node).await?;
    for case in &cases {
        case.run(&node, CLIENTS[1], bench.time(WARM_UP)).await?;
        // Node.js compiles hot code after thousands of calls, and a sequence divides its calls among its steps.
        case.run(&node, CLIENTS[0], bench.time(WARM_UP) * case.records.max(1) as u32).await?;
    }
    let mut cells =
        CLIENTS.map(|count| cases.iter().map(|case| Rounds::new(case.name, clients(count))).collect::<Vec<_>>());
    for _ in 0..rounds {
        for (count, cells) in CLIENTS.into_iter().zip(&mut cells) {
            for (case, cell) in cases.iter().zip(cells) {
                let sample = case.run(&node, count, bench.time(MEASURE)).await?;
                // An empty round has a p50 of 0, which would meet any budget.
                ensure!(!sample.latency.is_empty(), "{}: no call succeeded: {:?}", case.name, sample.first_failure);
                cell.add(sample);
            }
        }
    }
    node.stop()?;

    for cells in &cells {
        let plain: Vec<Row> = cells.iter().map(|cell| cell.row(None)).collect();
        let floor = |case: &Case| plain.iter().find(|row| Some(row.system.as_str()) == case.floor);
        section.rows.extend(plain.iter().zip(&cases).map(|(row, case)| row.clone().over(floor(case))));
        section.warnings.extend(cells.iter().filter_map(Rounds::warning));
    }
    for (row, case) in section.rows.iter().zip(&cases) {
        if let (Some(over), Some(limit)) = (&row.over_floor, case.budget) {
            let what = format!("{}, {}, p50 against a {}", case.name, row.load, over.floor);
            section.budgets.push(Budget::at_most(what, over.p50_ratio, limit, "x"));
        }
    }
    Ok(section)
}

impl Case {
    /// Measures one round, then waits for all its records, so that the next round finds the node idle.
    async fn run(&self, node: &Whisp, clients: u32, duration: Duration) -> anyhow::Result<Sample> {
        let before = node.recorded().await?;
        let sample = closed_loop(&self.target, clients, SETTLE, duration).await?;
        let expected = before + self.records * (sample.answered - sample.failures);
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        loop {
            let missing = expected.saturating_sub(node.recorded().await?);
            if missing == 0 {
                return Ok(sample);
            }
            ensure!(Instant::now() < deadline, "{}: {missing} records missing after {DRAIN_TIMEOUT:?}", self.name);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Creates the entities, and returns the cases with each floor before those that are compared with it.
async fn deploy(node: &Whisp) -> anyhow::Result<Vec<Case>> {
    let put = async |path: &str, body: Value| node.call(&node.request("PUT", path, body.to_string().as_bytes())).await;
    let exec = json!({ "kind": "nodejs:default", "code": Runtime::Nodejs.noop() });
    put("/actions/noop", json!({ "exec": exec, "annotations": [{ "key": "web-export", "value": true }] })).await?;
    for step in STEPS {
        put(&format!("/actions/{step}"), json!({ "exec": exec })).await?;
    }
    let components = STEPS.map(|step| format!("/_/{step}"));
    put("/actions/sequence", json!({ "exec": { "kind": "sequence", "components": components } })).await?;
    let components = STEPS.map(|_| "/_/noop");
    put("/actions/repeated", json!({ "exec": { "kind": "sequence", "components": components } })).await?;
    put("/triggers/event", json!({})).await?;
    put("/rules/rule", json!({ "trigger": "/_/event", "action": "/_/noop" })).await?;

    let web = http::request("POST", "/api/v1/web/guest/default/noop.json", None, PAYLOAD);
    let fire = node.request("POST", "/triggers/event", PAYLOAD);
    let case = |name, request, status, records, floor, budget| Case {
        name,
        target: Target::fixed(node.address(), request, status),
        records,
        floor,
        budget,
    };
    Ok(vec![
        case(BLOCKING, node.blocking_invoke("noop"), 200, 1, None, None),
        case("web action", web, 200, 1, Some(BLOCKING), Some(1.15)),
        case("blocking call, throttled", throttled_invoke(node, &exec).await?, 200, 0, Some(BLOCKING), None),
        case("blocking sequence of 5", node.blocking_invoke("sequence"), 200, 6, Some(BLOCKING), Some(4.0)),
        case("the same with one action", node.blocking_invoke("repeated"), 200, 6, Some(BLOCKING), None),
        case(ACCEPTED, node.accepted_invoke("noop"), 202, 1, None, None),
        case("fire with one rule", fire, 202, 2, Some(ACCEPTED), Some(1.3)),
    ])
}

/// A blocking call in a second namespace, whose rate limits are enforced but never reached.
async fn throttled_invoke(node: &Whisp, exec: &Value) -> anyhow::Result<Vec<u8>> {
    let key = node.command(&["user", "create", "limited"])?;
    let rates = ["--invocationsPerMinute", "1000000000", "--concurrentInvocations", "30"];
    node.command(&[&["limits", "set", "limited"][..], &rates].concat())?;
    let authorization = format!("Basic {}", STANDARD.encode(key.trim_ascii()));
    let request = |method, query: &str, body: &[u8]| {
        http::request(method, &format!("/api/v1/namespaces/_/actions/noop{query}"), Some(&authorization), body)
    };
    node.call(&request("PUT", "", json!({ "exec": exec }).to_string().as_bytes())).await?;
    Ok(request("POST", "?blocking=true&result=true", PAYLOAD))
}
