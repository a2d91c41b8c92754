//! A node with less memory than its functions would like, under the workloads of the scheduler's simulation.

mod deployment;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use serde_json::json;
use whisp_testkit::full_node::FullNode;

use self::deployment::{CallTotals, Deployment};
use super::{Bench, Options};
use crate::{
    floor::Runtime,
    report::{Budget, Section},
    whisp::Whisp,
};

const SEED: u64 = 1;
/// The clients first fill the node for this long.
const WARM_UP: Duration = Duration::from_secs(10);
const MEASURE: Duration = Duration::from_secs(15);
const RECURSION: &str = "async function main() {
  const { __OW_API_HOST: host, __OW_API_KEY: key } = process.env;
  const headers = { authorization: 'Basic ' + btoa(key) };
  const response = await fetch(host + '/api/v1/namespaces/_/actions/again?blocking=true', { method: 'POST', headers });
  return { status: response.status };
}";
/// The neighbour calls for this long, which is time for the recursion to fill the node.
const RECURSION_TIME: Duration = Duration::from_secs(8);

/// What the targets compare, of one build.
struct Figures {
    ten_functions: [CallTotals; 2],
    zipf: [CallTotals; 2],
    three_functions: CallTotals,
    /// Without forks and with them.
    two_models: [Duration; 2],
    beside_recursion: Duration,
}

/// Measures one build, and adds its facts to the section.
struct Run<'a> {
    bench: &'a Bench,
    binary: &'a Path,
    build: &'static str,
    section: &'a mut Section,
}

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let title = format!("Python functions that sleep, one round of {:?} on a new node each", bench.time(MEASURE));
    let mut section = Section::new("full-node", title);
    let Some(binary) = &bench.whisp else { return Ok(section) };
    let own = Run { bench, binary, build: "whisp", section: &mut section }.all().await?;
    let goodput_ratio = own.ten_functions[1].per_second / own.ten_functions[0].per_second;
    let forks_ratio = own.two_models[1].div_duration_f64(own.two_models[0]);
    section.budgets.extend([
        Budget::at_least("ten functions, goodput with 8 clients against 3", goodput_ratio, 1.0, "x"),
        Budget::at_most("Zipf, cold calls with 8 clients against 2", own.zipf[1].cold / own.zipf[0].cold, 1.2, "x"),
        Budget::at_most("three functions, cold calls", 100.0 * own.three_functions.cold, 10.0, "%"),
        Budget::at_most("two models, time with forks against without", forks_ratio, 1.1, "x"),
        Budget::at_most("slowest call beside a recursion", own.beside_recursion.as_secs_f64(), 3.0, "s"),
    ]);

    if let Some(binary) = &options.baseline {
        let old = Run { bench, binary, build: "baseline", section: &mut section }.all().await?;
        let pairs = [("ten functions, 3", &own.ten_functions, &old.ten_functions), ("Zipf, 2", &own.zipf, &old.zipf)];
        for (name, [own, _], [old, _]) in pairs {
            let what = format!("{name} clients, goodput against the baseline");
            section.budgets.push(Budget::at_least(what, own.per_second / old.per_second, 0.95, "x"));
        }
    }
    Ok(section)
}

impl Run<'_> {
    async fn all(mut self) -> anyhow::Result<Figures> {
        for shortage in [2, 10] {
            self.calls(&format!("mixed in 1/{shortage} of its memory"), &FullNode::mixed(3, shortage, SEED)).await?;
        }
        Ok(Figures {
            ten_functions: [
                self.calls("ten functions, 3 clients", &FullNode::ten_functions(3, SEED)).await?,
                self.calls("ten functions, 8 clients", &FullNode::ten_functions(8, SEED)).await?,
            ],
            zipf: [
                self.calls("Zipf, 2 clients", &FullNode::zipf(2, SEED)).await?,
                self.calls("Zipf, 8 clients", &FullNode::zipf(8, SEED)).await?,
            ],
            three_functions: self.calls("three functions", &FullNode::three_functions()).await?,
            two_models: [self.two_models(false).await?, self.two_models(true).await?],
            beside_recursion: self.beside_recursion().await?,
        })
    }

    async fn calls(&mut self, name: &str, workload: &FullNode) -> anyhow::Result<CallTotals> {
        let deployment = Deployment::start(self.bench, self.binary, workload).await?;
        let accepted = deployment.submit_background().await?;
        let totals = deployment.run_clients(self.bench.time(WARM_UP), self.bench.time(MEASURE)).await?;
        deployment.stop(&accepted).await?;

        self.add(name, "goodput", totals.per_second, "calls/s");
        self.add(name, "cold calls", 100.0 * totals.cold, "%");
        self.add(name, "p99", 1000.0 * totals.p99.as_secs_f64(), "ms");
        for (namespace, share) in totals.shares.iter().filter(|_| totals.shares.len() > 1) {
            self.add(name, &format!("share of namespace {namespace}"), 100.0 * share, "%");
        }
        Ok(totals)
    }

    async fn two_models(&mut self, forks: bool) -> anyhow::Result<Duration> {
        let workload = FullNode::two_models(forks);
        let deployment = Deployment::start(self.bench, self.binary, &workload).await?;
        let began = Instant::now();
        deployment.wait_for(&deployment.submit_background().await?).await?;
        let took = began.elapsed();
        deployment.stop(&[]).await?;
        self.add("two models", if forks { "with forks" } else { "without forks" }, took.as_secs_f64(), "s");
        Ok(took)
    }

    /// The slowest call of a function while another namespace calls an action that calls itself without end.
    async fn beside_recursion(&mut self) -> anyhow::Result<Duration> {
        let workload = FullNode { memory_mb: 2048, ..FullNode::two_models(false) };
        let deployment = Deployment::start(self.bench, self.binary, &workload).await?;
        let node: &Whisp = &deployment.node;
        node.put_noop("neighbour", Runtime::Nodejs, "nodejs:default").await?;
        let annotations = json!([{ "key": "provide-api-key", "value": true }]);
        let action = json!({ "exec": { "kind": "nodejs:default", "code": RECURSION }, "annotations": annotations });
        let namespace = workload.functions[0].namespace;
        deployment.send(namespace, "PUT", "/actions/again", &action).await?;
        deployment.send(namespace, "POST", "/actions/again", &json!({})).await?;

        let (began, mut slowest) = (Instant::now(), Duration::ZERO);
        while began.elapsed() < RECURSION_TIME {
            slowest = slowest.max(node.time_invocation("neighbour").await?);
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        // A build that does not end the recursion would otherwise not stop.
        deployment.send(namespace, "DELETE", "/actions/again", &json!({})).await?;
        deployment.stop(&[]).await?;
        self.add("a recursion", "slowest call of another namespace", slowest.as_secs_f64(), "s");
        Ok(slowest)
    }

    fn add(&mut self, workload: &str, figure: &str, value: f64, unit: &'static str) {
        self.section.add_fact(format!("{}, {workload}: {figure}", self.build), value, unit);
    }
}
