//! `whisp app scale`.

use std::{
    collections::BTreeMap,
    thread,
    time::{Duration, Instant},
};

use whisp_client::{Connection, Route, commands::table::print_table, output};
use whisp_plan::shell;
use whisp_public_api::bodies::apps::{ScaleReport, ScaleRequest, WorkerType};

use super::own_name;
use crate::{
    Error,
    host::{self, Host},
};

/// Nodes that have room take a worker within 3 s.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(clap::Args)]
pub struct Scale {
    /// The app, as [PACKAGE/]NAME
    name: String,
    /// How many workers of a type to run, such as worker=2; other types keep their counts
    #[arg(value_name = "TYPE=COUNT", value_parser = parse_count)]
    counts: Vec<(String, u32)>,
    #[command(flatten)]
    connection: Connection,
}

impl Scale {
    pub(super) fn run(self) -> Result<(), Error> {
        let mut counts = BTreeMap::new();
        for (worker_type, count) in &self.counts {
            if counts.insert(worker_type.as_str(), *count).is_some() {
                return Err(Error::Failed(format!("`{worker_type}` is given more than once")));
            }
        }
        let host = Host::open(&self.connection)?;
        let name = own_name(&host, &self.name)?;
        let route = host::route("scales", &host.own(&name));
        let report = if counts.is_empty() { host.client.get_as(&route) } else { set(&host, &route, &counts) };
        let report = report.map_err(|error| error.context(format_args!("cannot scale app {name}")))?;
        if self.connection.json {
            output::json(&report)?;
        } else {
            print(&report)?;
        }
        let unplaced = unplaced(&report);
        if !unplaced.is_empty() {
            output::warning(format_args!(
                "no node has taken {} yet: none has memory for it, or none can run it; a namespace's workers may use \
                 up to half of each node's memory",
                unplaced.join(", ")
            ));
        }
        Ok(())
    }
}

/// The names of the workers that wait for a node.
fn unplaced(report: &ScaleReport) -> Vec<String> {
    let mut names = Vec::new();
    for (name, workers) in report.workers.iter().filter(|(_, workers)| workers.command.is_some()) {
        let vacant = workers.nodes.iter().enumerate().filter(|(_, node)| node.is_none());
        names.extend(vacant.map(|(index, _)| format!("{name}.{}", index + 1)));
    }
    names
}

fn print(report: &ScaleReport) -> Result<(), whisp_client::Error> {
    if report.workers.is_empty() {
        return output::line("The app has no workers. Add a line `worker: COMMAND` to its Procfile, and deploy it.");
    }
    let row = |(name, workers): (&String, &WorkerType)| {
        let mut nodes: Vec<&str> = workers.nodes.iter().flatten().map(String::as_str).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let nodes = if nodes.is_empty() { "-".to_owned() } else { nodes.join(", ") };
        let command = workers.command.as_deref().unwrap_or("(not in this version)");
        let count = workers.count.to_string();
        [name.as_str(), &count, &nodes, command].map(|text| output::clean(text).into_owned()).to_vec()
    };
    print_table(&["TYPE", "COUNT", "NODES", "COMMAND"], report.workers.iter().map(row))
}

/// The command that gives a copy of `app` the workers that it runs now, if it runs any.
pub(crate) fn command_for_copy(host: &Host, app: &str) -> Result<Option<String>, whisp_client::Error> {
    let report: ScaleReport = host.client.get_as(&host::route("scales", &host.own(app)))?;
    let running = report.workers.iter().filter(|(_, workers)| workers.count > 0 && workers.command.is_some());
    let counts: Vec<String> = running.map(|(name, workers)| format!("{name}={}", workers.count)).collect();
    Ok((!counts.is_empty()).then(|| format!("whisp app scale {} {}", shell::quote(app), counts.join(" "))))
}

/// Stores the counts, and waits briefly for nodes to take the workers.
fn set(host: &Host, route: &Route, counts: &BTreeMap<&str, u32>) -> Result<ScaleReport, whisp_client::Error> {
    let mut report: ScaleReport = host
        .client
        .put(
            route,
            &ScaleRequest {
                workers: counts.iter().map(|(name, count)| ((*name).to_owned(), *count as usize)).collect(),
            },
        )?
        .success()?
        .json()?;
    let began = Instant::now();
    while !unplaced(&report).is_empty() && began.elapsed() < PLACEMENT_TIMEOUT {
        thread::sleep(POLL_INTERVAL);
        // The counts are stored, so a failed read must not fail the command.
        let Ok(newer) = host.client.get_as(route) else { break };
        report = newer;
    }
    Ok(report)
}

fn parse_count(text: &str) -> Result<(String, u32), &'static str> {
    const EXPECTED: &str = "expected a type and a whole number, such as worker=2";
    let (worker_type, count) = text.split_once('=').ok_or(EXPECTED)?;
    // `+1` would parse as 1, but reads as one more.
    if worker_type.is_empty() || count.starts_with('+') {
        return Err(EXPECTED);
    }
    Ok((worker_type.to_owned(), count.parse().map_err(|_| EXPECTED)?))
}
