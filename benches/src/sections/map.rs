//! Data work through the command line: maps against Dask and a process pool, their growth, and a large upload.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::ensure;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Bench, batch::process_pool};
use crate::{
    floor::{Interpreter, Runtime},
    peers::dask,
    process::{self, MIB, Owned},
    report::{Budget, Section},
    whisp::Whisp,
};

const NOOP: &str = "def main(args):\n    return args\n";
const BUSY: &str = "import time
def main(args):
    end = time.process_time() + 0.1
    while time.process_time() < end:
        pass
    return args
";
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

struct MapBench<'a> {
    bench: &'a Bench,
    node: Whisp,
    python: Interpreter,
    cores: u32,
}

/// One command of the client. Memory is the peak of `RssAnon`.
#[derive(Default)]
struct CommandCost {
    seconds: f64,
    node_mb: f64,
    client_mb: f64,
}

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let mut section = Section::new("map", "unbatched Python items on one node with default settings");
    let Some(binary) = &bench.whisp else { return Ok(section) };
    // Dask looks for its public address, and opens ports on every interface.
    let has_routes = fs::read_to_string("/proc/net/route")?.lines().count() > 1;
    ensure!(!has_routes, "this needs a network namespace with only loopback, which `./dev bench map` makes");
    let arguments = ["--backend", "process"].map(str::to_owned);
    let node = Whisp::launch(binary, &bench.folder, "map", "", &arguments, &[]).await?;
    let python = Interpreter::find(Runtime::Python, &bench.folder)?;
    for (name, code) in [("noop", NOOP), ("busy", BUSY)] {
        node.put_action(name, &json!({ "exec": { "kind": python.kind(), "code": code } })).await?;
    }
    let maps = MapBench { bench, node, python, cores: std::thread::available_parallelism()?.get() as u32 };
    // The upload is first, so that it cannot reuse memory that a map has freed.
    maps.upload(&mut section).await?;
    maps.against_pool(&mut section).await?;
    maps.against_dask(&mut section).await?;
    maps.growth(&mut section).await?;
    maps.node.stop()?;
    Ok(section)
}

impl MapBench<'_> {
    async fn upload(&self, section: &mut Section) -> anyhow::Result<()> {
        let size_mb = u64::from(self.bench.rounds(1024, 128));
        let project = self.bench.folder.join("with-model");
        fs::create_dir(&project)?;
        fs::write(project.join("__main__.py"), NOOP)?;
        io::copy(&mut File::open("/dev/urandom")?.take(size_mb << 20), &mut File::create(project.join("model.bin"))?)?;
        let before_mb = anonymous_mb(self.node.pid())?;
        let mut create = self.node.client();
        create.args(["action", "create", "model"]).arg(&project).stdout(Stdio::null());
        let cost = self.run(&mut create).await?;
        ensure!(self.node.blob_bytes()? >> 20 >= size_mb, "the model was not stored");
        // Otherwise the node would unpack it during the next measurement.
        self.node.time_invocation("model").await?;
        section.add_fact(format!("upload of {size_mb} MB"), cost.seconds, "s");
        section.budgets.extend([
            Budget::at_most("the node's growth during the upload", cost.node_mb - before_mb, 50.0, "MB"),
            Budget::at_most("the client's memory during the upload", cost.client_mb, 50.0, "MB"),
        ]);
        Ok(())
    }

    async fn against_pool(&self, section: &mut Section) -> anyhow::Result<()> {
        let items = self.bench.rounds(200, 50) * self.cores;
        let pool = process_pool(self.bench, &self.python, BUSY, self.cores, items.into())?.as_secs_f64();
        let ratio = pool / self.map("busy", items).await?.seconds;
        section.budgets.push(Budget::at_least("items of 100 ms against a process pool", ratio, 0.9, "x"));
        Ok(())
    }

    async fn against_dask(&self, section: &mut Section) -> anyhow::Result<()> {
        let items = self.bench.rounds(5000, 2000);
        let dask = dask::map_noops(&self.bench.folder, self.cores, items)?;
        self.map("noop", 1000).await?;
        let rate = f64::from(items) / self.map("noop", items).await?.seconds;
        section.add_fact(format!("{items} no-ops in Dask {}", dask.version), dask.items_per_second, "/s");
        section.add_fact(format!("{items} no-ops"), rate, "/s");
        section.budgets.push(Budget::at_least("no-ops against Dask", rate / dask.items_per_second, 3.0, "x"));
        Ok(())
    }

    async fn growth(&self, section: &mut Section) -> anyhow::Result<()> {
        let items = self.bench.rounds(100_000, 5000);
        let small = self.map("noop", items).await?;
        let large = self.map("noop", 10 * items).await?;
        for (items, cost) in [(items, &small), (10 * items, &large)] {
            section.add_fact(format!("{items} no-ops"), f64::from(items) / cost.seconds, "/s");
            section.add_fact(format!("the node's memory with {items}"), cost.node_mb, "MB");
            section.add_fact(format!("the client's memory with {items}"), cost.client_mb, "MB");
        }
        let ratios = [
            ("time per item", large.seconds / 10.0 / small.seconds),
            ("the node's memory", large.node_mb / small.node_mb),
            ("the client's memory", large.client_mb / small.client_mb),
        ];
        for (what, ratio) in ratios {
            section.budgets.push(Budget::at_most(format!("{what} with ten times the items"), ratio, 1.2, "x"));
        }
        Ok(())
    }

    /// Fails unless the output has every result, in order.
    async fn map(&self, action: &str, items: u32) -> anyhow::Result<CommandCost> {
        let [inputs, results] = ["inputs.jsonl", "results.jsonl"].map(|name| self.bench.folder.join(name));
        fs::write(&inputs, (0..items).map(|n| format!("{{\"n\":{n}}}\n")).collect::<String>())?;
        let mut command = self.node.client();
        command.args(["action", "map", action]).arg(inputs).stdout(File::create(&results)?);
        let cost = self.run(&mut command).await?;
        let mut count: u32 = 0;
        for line in BufReader::new(File::open(results)?).lines() {
            ensure!(serde_json::from_str::<Value>(&line?)?["n"] == count, "result {count} is wrong");
            count += 1;
        }
        ensure!(count == items, "{items} inputs gave {count} results");
        Ok(cost)
    }

    async fn run(&self, command: &mut Command) -> anyhow::Result<CommandCost> {
        let log = self.bench.folder.join("client.log");
        let began = Instant::now();
        let mut client = Owned::spawn(command.stderr(File::create(&log)?), Signal::KILL)?;
        let mut cost = CommandCost::default();
        loop {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            if let Some(status) = client.ended()? {
                ensure!(status.success(), "the client failed: {}", fs::read_to_string(log)?);
                return Ok(CommandCost { seconds: began.elapsed().as_secs_f64(), ..cost });
            }
            cost.node_mb = cost.node_mb.max(anonymous_mb(self.node.pid())?);
            // The client may have exited since the check.
            cost.client_mb = cost.client_mb.max(anonymous_mb(client.id()).unwrap_or(0.0));
        }
    }
}

fn anonymous_mb(pid: u32) -> anyhow::Result<f64> {
    Ok(process::memory(pid)?.anonymous_bytes as f64 / MIB)
}
