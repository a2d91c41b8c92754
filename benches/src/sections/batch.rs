//! Functions that compute: batches against a local process pool, an app beside a batch, and an overload.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::json;

use super::{Bench, apps, executed};
use crate::{
    floor::{Interpreter, Runtime},
    http,
    load::{Sample, Target, burst, closed_loop, open_loop},
    process::clean_command,
    report::{Budget, Section},
    whisp::{Backend, Setup, Whisp},
};

const CODE: &str = "import time
def main(args):
    end = time.process_time() + 0.4
    while time.process_time() < end:
        pass
    return {}
";
const TIMEOUT_MS: u64 = 5000;
const CLIENTS: u32 = 16;
const VISITS_PER_SECOND: u32 = 50;
const MEASURE: Duration = Duration::from_secs(10);
const WARM_UP: Duration = Duration::from_secs(1);

/// The namespace that computes, which is not the app's.
struct BatchUser<'a> {
    node: &'a Whisp,
    authorization: String,
    kind: String,
}

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let mut section = Section::new("batch", "Python jobs that need 0.4 s of CPU and have 5 s, on a node with 6 GB");
    let arguments = vec!["--memory".to_owned(), "6GB".to_owned()];
    let Some(node) = bench.start("batch", Setup { arguments, ..Setup::new(Backend::Process) }).await? else {
        return Ok(section);
    };
    let python = Interpreter::find(Runtime::Python, &bench.folder)?;
    let cores = std::thread::available_parallelism()?.get() as u32;
    let user = BatchUser::create(&node, &python)?;

    for jobs in [64, 640].into_iter().take(bench.rounds(2, 1) as usize) {
        let floor = process_pool(bench, &python, CODE, cores, jobs)?;
        let name = format!("batch{jobs}");
        let elapsed = user.run_batch(&name, jobs).await?;
        section.add_fact(format!("{jobs} jobs in a process pool"), floor.as_secs_f64(), "s");
        let ratio = elapsed.div_duration_f64(floor);
        section.budgets.push(Budget::at_most(format!("{jobs} jobs against a process pool"), ratio, 1.15, "x"));
        let failures = user.failures(&name, jobs).await? as f64;
        section.budgets.push(Budget::at_most(format!("failures among {jobs} jobs"), failures, 0.0, "jobs"));
    }

    apps::deploy_server(&node, &Interpreter::find(Runtime::Nodejs, &bench.folder)?).await?;
    let site = Target::fixed(node.address(), apps::get("server", "/"), 200);
    let visit = || open_loop(&site, VISITS_PER_SECOND, CLIENTS, WARM_UP, MEASURE);
    let alone_ms = p99_ms(&visit().await?)?;
    let (beside, _) = tokio::try_join!(visit(), user.run_batch("beside", 32 * u64::from(cores)))?;
    section.add_fact("p99 of the app alone", alone_ms, "ms");
    let limit_ms = (3.0 * alone_ms).max(20.0);
    section.budgets.push(Budget::at_most("p99 of the app beside a batch", p99_ms(&beside)?, limit_ms, "ms"));

    let calls = Target::fixed(node.address(), user.request("POST", "/actions/beside?blocking=true", b"{}"), 200);
    let peak = closed_loop(&calls, cores, WARM_UP, MEASURE).await?.rate();
    let overloaded = closed_loop(&calls, 10 * cores, WARM_UP, MEASURE).await?.rate();
    section.budgets.push(Budget::at_least(
        "successes with ten clients per core, against one",
        overloaded / peak,
        0.9,
        "x",
    ));
    node.stop()?;
    Ok(section)
}

pub(super) fn process_pool(
    bench: &Bench,
    python: &Interpreter,
    code: &str,
    cores: u32,
    jobs: u64,
) -> anyhow::Result<Duration> {
    let script = format!(
        "{code}import multiprocessing\nmultiprocessing.get_context('fork').Pool({cores}).map(main, range({jobs}), 1)"
    );
    let began = Instant::now();
    ensure!(
        clean_command(&python.program, &bench.folder).args(["-c", &script]).status()?.success(),
        "the process pool failed"
    );
    Ok(began.elapsed())
}

fn p99_ms(sample: &Sample) -> anyhow::Result<f64> {
    ensure!(sample.failures == 0, "a visit failed: {:?}", sample.first_failure);
    Ok(sample.latency.value_at_quantile(0.99) as f64 / 1e6)
}

impl<'a> BatchUser<'a> {
    fn create(node: &'a Whisp, python: &Interpreter) -> anyhow::Result<Self> {
        let key = node.command(&["user", "create", "cruncher"])?;
        Ok(Self { node, authorization: format!("Basic {}", STANDARD.encode(key.trim_ascii())), kind: python.kind() })
    }

    fn request(&self, method: &str, path: &str, body: &[u8]) -> Vec<u8> {
        http::request(method, &format!("/api/v1/namespaces/_{path}"), Some(&self.authorization), body)
    }

    /// Creates the action `name`, so that the batch is its first burst.
    async fn run_batch(&self, name: &str, jobs: u64) -> anyhow::Result<Duration> {
        let limits = json!({ "timeout": TIMEOUT_MS, "memory": 128 });
        let action = json!({ "exec": { "kind": self.kind, "code": CODE }, "limits": limits }).to_string();
        let path = format!("/actions/{name}");
        self.node.call(&self.request("PUT", &path, action.as_bytes())).await?;
        let calls = Target::fixed(self.node.address(), self.request("POST", &path, b"{}"), 202);
        let count = self.request("GET", &format!("/activations?count=true&name={name}"), b"");
        let recorded = async || self.node.call(&count).await?["activations"].as_u64().context("no count");
        Ok(executed::drain(burst(&calls, CLIENTS, jobs), recorded).await?.sample.elapsed)
    }

    async fn failures(&self, name: &str, jobs: u64) -> anyhow::Result<u64> {
        const PAGE: usize = 200;
        let mut successes: usize = 0;
        for skip in (0..jobs).step_by(PAGE) {
            let list = self.request("GET", &format!("/activations?name={name}&limit={PAGE}&skip={skip}"), b"");
            let page = self.node.call(&list).await?;
            successes += page.as_array().context("no list")?.iter().filter(|record| record["statusCode"] == 0).count();
        }
        Ok(jobs - successes as u64)
    }
}
