//! The soak's load: operations that each repeat at a fixed rate. Any failed request ends the run.
//!
//! What is live stays constant, while names, versions, keys and connections are always new. Payloads are large enough
//! for the Raft logs to reach their bounds within ten minutes at rates that need little CPU.

use std::{
    hash::{BuildHasher, RandomState},
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::MissedTickBehavior,
};

use super::calendar::Calendar;
use crate::{
    endpoint::within_timeout,
    floor::Interpreter,
    http::{self, Client, with_header},
    sections::apps,
    whisp::Whisp,
};

/// Each operation with its name in the report and its interval in milliseconds.
const OPERATIONS: [(Operation, &str, u64); 11] = [
    (Operation::BlockingCall, "blocking calls", 25),
    (Operation::AcceptedCall, "202s with idempotency keys", 50),
    (Operation::State, "state keys written and read", 100),
    (Operation::AppRequest, "app requests", 40),
    (Operation::WebSocket, "WebSockets", 200),
    (Operation::ListRecords, "listings of records", 2000),
    (Operation::TemporaryTrigger, "triggers and rules created, fired and deleted", 200),
    (Operation::RedeployFunction, "redeployments of a function", 10_000),
    (Operation::TemporaryFunction, "functions created, called and deleted", 10_000),
    (Operation::RedeployApps, "redeployments of a server and a static site", 15_000),
    (Operation::TemporaryApp, "apps created, visited and deleted", 30_000),
];
const PAYLOAD_BYTES: usize = 3 << 10;
const ANNOTATION_BYTES: usize = 48 << 10;
/// Makes an archive large enough to be stored as a blob.
const ASSET_BYTES: usize = 160 << 10;
const LAST_CHUNK: &str = "\r\n0\r\n\r\n";

#[derive(Clone, Copy)]
enum Operation {
    BlockingCall,
    AcceptedCall,
    State,
    AppRequest,
    WebSocket,
    ListRecords,
    TemporaryTrigger,
    RedeployFunction,
    TemporaryFunction,
    RedeployApps,
    TemporaryApp,
}

pub(super) struct Workload<'a> {
    node: &'a Whisp,
    nodejs: &'a Interpreter,
    first_activation: String,
}

impl<'a> Workload<'a> {
    /// Deploys the function `echo` and the app `server`, which serve throughout.
    pub async fn deploy(node: &'a Whisp, nodejs: &'a Interpreter) -> anyhow::Result<Self> {
        let mut workload = Self { node, nodejs, first_activation: String::new() };
        let record = workload.deploy_and_call("echo").await?;
        workload.first_activation = record["activationId"].as_str().context("no activation ID")?.to_owned();
        workload.deploy_server("server").await?;
        ensure!(workload.has_first_record().await?, "the first call has no record");
        Ok(workload)
    }

    /// Repeats all operations until `end`, and returns how often each ran.
    pub async fn run(&self, calendar: &Calendar, end: Instant) -> anyhow::Result<Vec<(&'static str, u32)>> {
        let loops = OPERATIONS.map(|(operation, name, interval_ms)| async move {
            let mut ticks = tokio::time::interval(Duration::from_millis(interval_ms));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            let mut count: u32 = 0;
            while Instant::now() < end && tokio::time::timeout_at(end.into(), ticks.tick()).await.is_ok() {
                let _same_day = calendar.hold().await;
                count += 1;
                if let Err(error) = within_timeout(self.perform(operation, count)).await {
                    bail!("{name}, number {count}: {error}");
                }
            }
            Ok((name, count))
        });
        try_join_all(loops).await
    }

    pub async fn has_first_record(&self) -> anyhow::Result<bool> {
        let request = self.node.request("GET", &format!("/activations/{}", self.first_activation), b"");
        let mut client = Client::open(&self.node.address()).await?;
        Ok(client.call(&request).await?.status != 404)
    }

    async fn perform(&self, operation: Operation, number: u32) -> anyhow::Result<()> {
        let node = self.node;
        match operation {
            Operation::BlockingCall => self.api("POST", "/actions/echo?blocking=true", &payload()).await,
            Operation::AcceptedCall => {
                let request = node.request("POST", "/actions/echo", payload().as_bytes());
                node.call(&with_header(&request, "Idempotency-Key", &format!("key-{number}"))).await.map(drop)
            }
            Operation::State => {
                let path = format!("/api/v1/state/containers/_/data/key-{number}");
                node.call(&node.absolute_request("PUT", &format!("{path}?ttl=60"), payload().as_bytes())).await?;
                node.call(&node.absolute_request("GET", &path, b"")).await.map(drop)
            }
            Operation::AppRequest => node.call(&apps::get("server", &format!("/{number}"))).await.map(drop),
            Operation::WebSocket => apps::memory::open(node).await.map(drop),
            Operation::ListRecords => self.list_records(number % 50 * 100).await,
            Operation::TemporaryTrigger => self.fire_temporary_trigger(number).await,
            Operation::RedeployFunction => self.deploy_and_call("echo").await.map(drop),
            Operation::TemporaryFunction => {
                let name = format!("function-{number}");
                self.deploy_and_call(&name).await?;
                node.delete(&name).await
            }
            Operation::RedeployApps => {
                self.deploy_server("server").await?;
                self.deploy_and_visit("site", json!({ "form": "static", "static": { "dir": "." } })).await
            }
            Operation::TemporaryApp => {
                let name = format!("app-{number}");
                self.deploy_server(&name).await?;
                self.api("DELETE", &format!("/hosts/{name}"), "").await?;
                node.delete(&name).await
            }
        }
    }

    /// Reads the response until the connection closes, because the node streams a large page and sizes a small one.
    async fn list_records(&self, skip: u32) -> anyhow::Result<()> {
        let request = self.node.request("GET", &format!("/activations?docs=true&limit=20&skip={skip}"), b"");
        let mut connection = http::connect(&self.node.address()).await?;
        connection.write_all(&with_header(&request, "Connection", "close")).await?;
        let mut response = String::new();
        connection.read_to_string(&mut response).await?;
        let is_complete = response.trim_end_matches(LAST_CHUNK).ends_with(']');
        ensure!(response.starts_with("HTTP/1.1 200 ") && is_complete, "the listing failed: {response:.300}");
        Ok(())
    }

    async fn fire_temporary_trigger(&self, number: u32) -> anyhow::Result<()> {
        let trigger_path = format!("/triggers/trigger-{number}");
        let rule_path = format!("/rules/rule-{number}");
        let trigger = json!({ "annotations": [{ "key": "description", "value": random_text(ANNOTATION_BYTES) }] });
        let rule = json!({ "trigger": format!("/_/trigger-{number}"), "action": "/_/echo" });
        self.api("PUT", &trigger_path, &trigger.to_string()).await?;
        self.api("PUT", &rule_path, &rule.to_string()).await?;
        self.api("POST", &trigger_path, &payload()).await?;
        self.api("DELETE", &rule_path, "").await?;
        self.api("DELETE", &trigger_path, "").await
    }

    /// Stores new code for the function `name`, and returns the record of a call.
    async fn deploy_and_call(&self, name: &str) -> anyhow::Result<Value> {
        let code = format!("function main(args) {{ console.log('{}'); return args; }}", random_text(16));
        self.node.put_action(name, &json!({ "exec": { "kind": self.nodejs.kind(), "code": code } })).await?;
        self.node.call(&self.node.request("POST", &format!("/actions/{name}?blocking=true"), b"{}")).await
    }

    async fn deploy_server(&self, name: &str) -> anyhow::Result<()> {
        self.deploy_and_visit(name, json!({ "form": "server", "command": "node app.mjs" })).await
    }

    async fn deploy_and_visit(&self, name: &str, app: Value) -> anyhow::Result<()> {
        let server = format!("{}console.log('started');", include_str!("../../floors/app.mjs"));
        let files = [("app.mjs", server), ("asset.json", json!(random_text(ASSET_BYTES)).to_string())];
        apps::deploy(self.node, self.nodejs, name, app, &files).await?;
        self.node.call(&apps::get(name, "/asset.json")).await.map(drop)
    }

    async fn api(&self, method: &str, path: &str, body: &str) -> anyhow::Result<()> {
        self.node.call(&self.node.request(method, path, body.as_bytes())).await.map(drop)
    }
}

fn payload() -> String {
    json!({ "text": random_text(PAYLOAD_BYTES) }).to_string()
}

/// Hexadecimal digits, which the store cannot compress away.
fn random_text(bytes: usize) -> String {
    let hasher = RandomState::new();
    (0..bytes / 16).map(|index| format!("{:016x}", hasher.hash_one(index))).collect()
}
