//! How many small apps keep their processes when they are visited in turn, and how fast they then answer.

use std::time::Instant;

use anyhow::ensure;
use serde_json::json;

use super::{deploy, get};
use crate::{
    floor::{Interpreter, Runtime},
    http::Client,
    load::histogram,
    report::{Budget, Row, Section},
    sections::Bench,
    whisp::{Backend, Setup, Whisp},
};

/// The values of `--memory`, each with its number of apps. 576 MB is the default of a 1 GB machine.
const NODES: [(&str, usize); 2] = [("2GB", 60), ("576MB", 15)];
/// Answers with a value that identifies its process.
const SERVER: &str = "const instance = String(Math.random());
require('node:http').createServer((_, response) => response.end(instance)).listen(process.env.PORT);";

pub(in crate::sections) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let mut section = Section::new("app-density", "small Node.js apps, visited in turn");
    let nodejs = Interpreter::find(Runtime::Nodejs, &bench.folder)?;
    for (memory, count) in NODES {
        let setup = Setup { arguments: vec!["--memory".to_owned(), memory.to_owned()], ..Setup::new(Backend::Process) };
        let Some(mut node) = bench.start("app-density", setup).await? else { break };
        let names: Vec<String> = (0..count).map(|number| format!("app{number}")).collect();
        for name in &names {
            let app = json!({ "form": "server", "command": "node app.js" });
            // Apps with the same code would share its files.
            deploy(&node, &nodejs, name, app, &[("app.js", format!("{SERVER} // {name}"))]).await?;
        }
        // Stops the servers of the rollouts, so that each first visit is a cold start.
        node.kill_and_restart().await?;
        visit_in_turn(&node, &names, bench.rounds(5, 1), &format!("{count} in {memory}"), &mut section).await?;
        node.stop()?;
    }
    Ok(section)
}

async fn visit_in_turn(
    node: &Whisp,
    names: &[String],
    rounds: u32,
    load: &str,
    section: &mut Section,
) -> anyhow::Result<()> {
    let mut client = Client::open(&node.address()).await?;
    let (mut first, mut later) = (histogram(), histogram());
    // `None` once the app has restarted.
    let mut instances: Vec<Option<Vec<u8>>> = Vec::new();
    for name in names {
        let (took, instance) = visit(&mut client, name).await?;
        first.saturating_record(took);
        instances.push(Some(instance));
    }
    for _ in 0..rounds {
        for (name, known) in names.iter().zip(&mut instances) {
            let (took, instance) = visit(&mut client, name).await?;
            later.saturating_record(took);
            known.take_if(|known| *known != instance);
        }
    }
    let first = Row::of_timings("cold start of each app", load, &first);
    let later = Row::of_timings("visits in turn", load, &later).over(Some(&first));
    let warm = instances.iter().flatten().count();
    section.budgets.extend([
        Budget::at_least(format!("{load}, apps that stay warm"), warm as f64, names.len() as f64, ""),
        Budget::at_most(format!("{load}, p50 against a cold start"), later.p50_us / first.p50_us, 0.05, "x"),
    ]);
    section.rows.extend([first, later]);
    Ok(())
}

/// Returns the latency in nanoseconds, and the body.
async fn visit(client: &mut Client, app: &str) -> anyhow::Result<(u64, Vec<u8>)> {
    let (request, began) = (get(app, "/"), Instant::now());
    let response = client.call(&request).await?;
    let took = began.elapsed().as_nanos() as u64;
    ensure!(response.status == 200, "{app}: {} {}", response.status, String::from_utf8_lossy(response.body));
    Ok((took, response.body.to_vec()))
}
