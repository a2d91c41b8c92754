//! Runs one [`FullNode`] workload on a real node.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use whisp_testkit::full_node::{Client, FullNode, FunctionProfile, Traffic};

use crate::{
    floor::{Interpreter, Runtime},
    http,
    sections::Bench,
    whisp::{Backend, Setup, Whisp},
};

/// What a paused Python container is charged without any data.
const RUNTIME_MB: u64 = 10;
const TIMEOUT_MS: u64 = 300_000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Deployment<'a> {
    pub node: Whisp,
    workload: &'a FullNode,
    /// The `Authorization` header of each namespace.
    keys: BTreeMap<&'static str, String>,
}

/// An accepted call or a map.
pub(super) struct BackgroundWork {
    namespace: &'static str,
    path: String,
}

/// The blocking calls that ended in the measured time.
pub(super) struct CallTotals {
    pub per_second: f64,
    /// The part of them that was the first after a run of the top level.
    pub cold: f64,
    pub p99: Duration,
    /// Each namespace's part of their time in containers.
    pub shares: BTreeMap<&'static str, f64>,
}

struct Call<'a> {
    function: &'a FunctionProfile,
    latency: Duration,
    is_cold: bool,
}

impl<'a> Deployment<'a> {
    pub async fn start(bench: &Bench, binary: &Path, workload: &'a FullNode) -> anyhow::Result<Self> {
        let arguments = vec!["--memory".to_owned(), format!("{}MB", workload.memory_mb)];
        let node =
            Whisp::start(binary, &bench.folder, "full", Setup { arguments, ..Setup::new(Backend::Process) }).await?;
        let mut keys = BTreeMap::new();
        for namespace in BTreeSet::from_iter(workload.functions.iter().map(|function| function.namespace)) {
            let key = node.command(&["user", "create", &format!("team-{namespace}")])?;
            keys.insert(namespace, format!("Basic {}", STANDARD.encode(key.trim_ascii())));
        }
        let deployment = Self { node, workload, keys };
        let kind = Interpreter::find(Runtime::Python, &bench.folder)?.kind();
        for function in &workload.functions {
            let action = json!({
                "exec": { "kind": kind, "code": code(function) },
                "limits": { "memory": function.memory_mb, "timeout": TIMEOUT_MS },
                "annotations": [{ "key": "fork", "value": function.forks }],
            });
            deployment.send(function.namespace, "PUT", &format!("/actions/{}", function.name), &action).await?;
        }
        Ok(deployment)
    }

    /// `path` is below the namespace.
    pub async fn send(&self, namespace: &str, method: &str, path: &str, body: &Value) -> anyhow::Result<Value> {
        let (path, body) = (format!("/api/v1/namespaces/_{path}"), body.to_string());
        self.node.call(&http::request(method, &path, Some(&self.keys[namespace]), body.as_bytes())).await
    }

    pub async fn submit_background(&self) -> anyhow::Result<Vec<BackgroundWork>> {
        let mut all = Vec::new();
        for traffic in &self.workload.traffic {
            let (function, count, inputs) = match *traffic {
                Traffic::Client(_) => continue,
                Traffic::Accepted { function, calls } => (&self.workload.functions[function], calls, None),
                Traffic::Map { function, inputs } => (&self.workload.functions[function], 1, Some(inputs)),
            };
            for _ in 0..count {
                all.push(self.submit(function, inputs).await?);
            }
        }
        Ok(all)
    }

    /// Starts a map of so many `inputs`, or else a non-blocking call.
    async fn submit(&self, function: &FunctionProfile, inputs: Option<usize>) -> anyhow::Result<BackgroundWork> {
        let (namespace, name) = (function.namespace, &function.name);
        let (route, body, collection, id) = match inputs {
            Some(inputs) => {
                ("/maps".to_owned(), json!({ "action": name, "inputs": vec![json!({}); inputs] }), "maps", "id")
            }
            None => (format!("/actions/{name}"), json!({}), "activations", "activationId"),
        };
        let answer = self.send(namespace, "POST", &route, &body).await?;
        let id = answer[id].as_str().with_context(|| format!("no ID in {answer}"))?;
        Ok(BackgroundWork { namespace, path: format!("/{collection}/{id}") })
    }

    /// Waits until all of the accepted `calls` have succeeded.
    pub async fn wait_for(&self, calls: &[BackgroundWork]) -> anyhow::Result<()> {
        let deadline = Instant::now() + Duration::from_millis(TIMEOUT_MS);
        for BackgroundWork { namespace, path } in calls {
            // A call has no record until it has ended.
            let record = loop {
                match self.send(namespace, "GET", path, &json!({})).await {
                    Ok(record) => break record,
                    Err(error) => ensure!(Instant::now() < deadline, error),
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            };
            ensure!(record["response"]["success"] == true, "a call failed: {record}");
        }
        Ok(())
    }

    pub async fn run_clients(&self, warm_up: Duration, measured: Duration) -> anyhow::Result<CallTotals> {
        let from = Instant::now() + warm_up;
        let clients = self.workload.traffic.iter().filter_map(|traffic| match traffic {
            Traffic::Client(client) => Some(self.run_client(client.clone(), from, from + measured)),
            Traffic::Accepted { .. } | Traffic::Map { .. } => None,
        });
        let mut calls: Vec<Call<'_>> = try_join_all(clients).await?.into_iter().flatten().collect();
        calls.sort_by_key(|call| call.latency);
        let p99 = calls.get(calls.len() * 99 / 100).context("no call has ended")?.latency;

        let held_ms =
            |call: &Call<'_>| (call.function.run_ms + u64::from(call.is_cold) * call.function.start_ms) as f64;
        let (total_ms, mut shares) = (calls.iter().map(held_ms).sum::<f64>(), BTreeMap::new());
        for call in &calls {
            *shares.entry(call.function.namespace).or_default() += held_ms(call) / total_ms;
        }
        let cold = calls.iter().filter(|call| call.is_cold).count() as f64 / calls.len() as f64;
        Ok(CallTotals { per_second: calls.len() as f64 / measured.as_secs_f64(), cold, p99, shares })
    }

    async fn run_client(&self, mut client: Client, from: Instant, until: Instant) -> anyhow::Result<Vec<Call<'a>>> {
        let mut calls = Vec::new();
        while Instant::now() < until {
            let (function, began) = (&self.workload.functions[client.next_function()], Instant::now());
            let path = format!("/actions/{}?blocking=true&result=true", function.name);
            let result = self.send(function.namespace, "POST", &path, &json!({})).await?;
            let is_cold = result["isCold"].as_bool().with_context(|| format!("a call answered {result}"))?;
            if (from..until).contains(&Instant::now()) {
                calls.push(Call { function, latency: began.elapsed(), is_cold });
            }
        }
        Ok(calls)
    }

    pub async fn stop(self, background: &[BackgroundWork]) -> anyhow::Result<()> {
        for BackgroundWork { namespace, path } in background {
            // Work that has ended cannot be cancelled, and does not delay the stop either.
            let _ = self.send(namespace, "POST", &format!("{path}/cancel"), &json!({})).await;
        }
        self.node.stop()
    }
}

fn code(function: &FunctionProfile) -> String {
    let data_mb = function.resident_mb.saturating_sub(RUNTIME_MB);
    let FunctionProfile { start_ms, run_ms, .. } = function;
    format!(
        "import time
time.sleep({start_ms} / 1000)
DATA = bytearray(b'x') * ({data_mb} << 20)
calls = 0

def main(args):
    global calls
    calls += 1
    time.sleep({run_ms} / 1000)
    return {{'isCold': calls == 1}}
"
    )
}
