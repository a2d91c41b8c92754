//! The workloads of the ordering benchmark, and a node that runs one of them.

use std::{cell::Cell, path::Path};

use anyhow::{Context, ensure};
use serde::Deserialize;

use crate::{
    endpoint::Target,
    floor::Runtime,
    http::{self, Client},
    load::burst,
    sections::{
        Bench,
        executed::{self, Drained},
    },
    whisp::{Backend, Setup, Whisp},
};

pub(super) const UNORDERED: Workload = Workload { name: "unordered", keys: 0, events: 6_000 };
pub(super) const MANY_KEYS: Workload = Workload { name: "1,000 keys", keys: 1_000, events: 6_000 };
pub(super) const ONE_KEY: Workload = Workload { name: "one key", keys: 1, events: 1_000 };

const ACTION: &str = "noop";
const KEY_HEADER: &str = "x-whisp-ordering-key";
/// The resolution of a record's times.
const ROUNDING_MS: u64 = 1;

#[derive(Clone, Copy)]
pub(super) struct Workload {
    pub name: &'static str,
    /// How many ordering keys the calls use in turn.
    keys: u32,
    /// The calls in one round of the comparison of rates.
    pub events: u64,
}

impl Workload {
    pub fn row_name(self, system: &str) -> String {
        format!("{system}, {}", self.name)
    }

    pub fn key_names(self) -> impl Iterator<Item = String> {
        (0..self.keys).map(|number| format!("key-{number}"))
    }
}

/// A node that runs nothing but one workload.
pub(super) struct WorkloadNode {
    pub whisp: Whisp,
    pub workload: Workload,
    calls: Target,
    accepted: Cell<u64>,
}

/// The times of an activation record, in milliseconds.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct RunInterval {
    start: u64,
    end: u64,
}

impl WorkloadNode {
    /// `memory` limits its containers. The backlog limit of [`Setup`] lets one key hold 100,000 events.
    pub async fn start(
        bench: &Bench,
        binary: &Path,
        name: &str,
        memory: &str,
        workload: Workload,
    ) -> anyhow::Result<Self> {
        let arguments = vec!["--memory".to_owned(), memory.to_owned()];
        let setup = Setup { arguments, prewarm: Some(Vec::new()), ..Setup::new(Backend::Process) };
        let whisp = Whisp::start(binary, &bench.folder, name, setup).await?;
        whisp.put_noop(ACTION, Runtime::Nodejs, "nodejs:default").await?;
        let request = whisp.accepted_invoke(ACTION);
        let requests = match workload.keys {
            0 => vec![request],
            _ => workload.key_names().map(|key| http::with_header(&request, KEY_HEADER, &key)).collect(),
        };
        let calls = Target::cycling(whisp.address(), requests, 202);
        Ok(Self { whisp, workload, calls, accepted: Cell::new(0) })
    }

    /// Sends `events` calls, and waits for their records.
    pub async fn run(&self, clients: u32, events: u64) -> anyhow::Result<Drained> {
        let load = burst(&self.calls, clients, events);
        let drained = executed::drain(load, async || self.whisp.recorded().await).await?;
        self.accepted.set(self.accepted.get() + events);
        Ok(drained)
    }

    /// Fails unless there was one successful run for each call. A failed activation has a record too.
    pub async fn verify_and_stop(self) -> anyhow::Result<()> {
        let (accepted, succeeded) = (self.accepted.get(), self.successes().await?);
        ensure!(succeeded == accepted, "{}: {succeeded} runs succeeded for {accepted} calls", self.workload.name);
        if self.workload.keys == 1 {
            self.check_newest_ran_serially().await?;
        }
        self.whisp.stop()
    }

    async fn successes(&self) -> anyhow::Result<u64> {
        let mut client = Client::open(&self.whisp.address()).await?;
        let response = client.call(&http::request("GET", "/metrics", None, b"")).await?;
        let mut total: u64 = 0;
        for line in String::from_utf8_lossy(response.body).lines() {
            if line.starts_with("openwhisk_action_status_total{") && line.contains(r#"status="success""#) {
                let (_, count) = line.rsplit_once(' ').with_context(|| format!("no value in `{line}`"))?;
                total += count.parse::<u64>()?;
            }
        }
        Ok(total)
    }

    /// A build that ignores the header would otherwise meet every target.
    async fn check_newest_ran_serially(&self) -> anyhow::Result<()> {
        let newest = self.whisp.call(&self.whisp.request("GET", "/activations?limit=200", b"")).await?;
        let mut runs: Vec<RunInterval> = serde_json::from_value(newest)?;
        runs.sort_unstable();
        for pair in runs.windows(2) {
            ensure!(pair[0].end <= pair[1].start + ROUNDING_MS, "two activations of one key overlapped: {pair:?}");
        }
        Ok(())
    }
}
