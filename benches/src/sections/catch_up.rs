//! A third node behind a slow link gets the records that two others hold, against the time that their bytes need.

use std::{
    collections::BTreeMap,
    fs::File,
    io::Read,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use clap::{Args, ValueEnum, value_parser};
use serde::Deserialize;

use super::{Bench, Options};
use crate::{
    cluster, http,
    report::{Budget, Section},
    shaped_link::{ShapedLink, Side},
    whisp::{Backend, Setup, Whisp},
};

const RECORD_BYTES: usize = 250_000;
const NAMESPACES: usize = 8;
const ECHO: &str = "/api/v1/namespaces/whisk.system/actions/utils/echo?blocking=true";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time for a node to start, beyond four times the ideal, before the measurement fails.
const START_ALLOWANCE: Duration = Duration::from_secs(60);

#[derive(Debug, Default, Args)]
pub struct CatchUpOptions {
    /// The data that the node of the catch-up section lacks [default: 200, or 20 in a quick run]
    #[arg(long, value_parser = value_parser!(u32).range(1..=10_000))]
    megabytes: Option<u32>,
    /// The bandwidth of its link in Mbit/s [default: 10 and 50 in turn]
    #[arg(long, value_parser = value_parser!(u32).range(1..=10_000))]
    mbit: Option<u32>,
    /// Why it lacks the data [default: both in turn]
    #[arg(long)]
    case: Option<Case>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Case {
    /// It was stopped
    Restart,
    /// It is new
    Join,
}

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let binary = bench.whisp.as_ref().context("it has no floors")?;
    let CatchUpOptions { megabytes, mbit, case } = options.catch_up;
    let megabytes = megabytes.unwrap_or(if bench.quick { 20 } else { 200 });
    let mut section = Section::new("catch-up", format!("one node of three lacks {megabytes} MB of records"));
    for mbit in mbit.map_or(vec![10, 50], |mbit| vec![mbit]) {
        for case in case.map_or(vec![Case::Restart, Case::Join], |case| vec![case]) {
            let run = Run { binary, folder: &bench.folder, megabytes, mbit, case };
            run.measure(&mut section).await.with_context(|| run.name())?;
        }
    }
    Ok(section)
}

struct Run<'a> {
    binary: &'a Path,
    folder: &'a Path,
    megabytes: u32,
    mbit: u32,
    case: Case,
}

impl Run<'_> {
    fn name(&self) -> String {
        format!("{:?} at {} Mbit/s", self.case, self.mbit)
    }

    async fn measure(&self, section: &mut Section) -> anyhow::Result<()> {
        let link = ShapedLink::new()?;
        let (first, second) = tokio::try_join!(self.start(1, Side::Near), self.start(2, Side::Near))?;
        let mut nodes = vec![first, second];
        cluster::settle(&nodes).await?;
        let mut stopped = None;
        if let Case::Restart = self.case {
            nodes.push(link.on_far_side(self.start(3, Side::Far)).await?);
            cluster::settle(&nodes).await?;
            nodes[2].terminate()?;
            stopped = nodes.pop();
        }
        write_records(&nodes[0], self.megabytes).await?;
        let goal = groups(&nodes[0])?;
        let terms_before = unplanned_terms(&nodes)?;

        link.limit(self.mbit)?;
        let began = Instant::now();
        let far = match stopped {
            Some(mut node) => link.on_far_side(node.start_again()).await.map(|_| node)?,
            None => link.on_far_side(self.start(3, Side::Far)).await?,
        };
        let ready = began.elapsed();
        let ideal = Duration::from_secs_f64(8.0 * f64::from(self.megabytes) / f64::from(self.mbit));
        wait_for(&far, &goal, 4 * ideal + START_ALLOWANCE).await?;
        let took = began.elapsed();
        let (bytes, drops) = link.traffic()?;
        nodes.push(far);
        let terms = unplanned_terms(&nodes)?;
        let elections: i64 = terms.iter().zip(terms_before).map(|(after, before)| (after - before).max(0)).sum();

        let name = self.name();
        section.add_fact(format!("{name}, until ready"), ready.as_secs_f64(), "s");
        section.add_fact(format!("{name}, until caught up"), took.as_secs_f64(), "s");
        section.add_fact(format!("{name}, sent with headers"), bytes / 1e6, "MB");
        section.add_fact(format!("{name}, dropped"), drops, "packets");
        let ratio = took.div_duration_f64(ideal);
        section.budgets.push(Budget::at_most(format!("{name}, against the time of the bytes"), ratio, 1.5, "x"));
        section.budgets.push(Budget::at_most(format!("{name}, elections"), elections as f64, 0.0, ""));
        cluster::stop(nodes)
    }

    /// Nodes 1 and 2 found the cluster.
    async fn start(&self, number: u16, side: Side) -> anyhow::Result<Whisp> {
        let address = |number: u16, side: Side| format!("{}:{}", side.address(), 7230 + number);
        let (own, seeds) = (address(number, side), [1, 2].map(|seed| address(seed, Side::Near)).join(","));
        let expect = if number <= 2 { "2" } else { "0" };
        let arguments =
            ["--cluster-addr", &own, "--join", &seeds, "--bootstrap-expect", expect, "--token", cluster::TOKEN];
        // The stopped node must keep its shards, however long the records take to write.
        let tables = "[cluster]\nevict_after = \"24h\"\n".to_owned();
        let setup =
            Setup { tables, arguments: arguments.map(str::to_owned).to_vec(), ..Setup::new(Backend::Simulated) };
        Whisp::start(self.binary, self.folder, &format!("catch-up-{number}"), setup).await
    }
}

/// Writes records of random text, in namespaces of several shards.
async fn write_records(node: &Whisp, megabytes: u32) -> anyhow::Result<()> {
    let mut users = Vec::new();
    for number in 0..NAMESPACES {
        let key = node.command(&["user", "create", &format!("tenant{number}")])?;
        users.push(format!("Basic {}", STANDARD.encode(key.trim_ascii())));
    }
    let (mut source, mut random) = (File::open("/dev/urandom")?, vec![0; RECORD_BYTES / 4 * 3]);
    for user in users.iter().cycle().take(megabytes as usize * 1_000_000 / RECORD_BYTES) {
        source.read_exact(&mut random)?;
        let body = format!(r#"{{"text":"{}"}}"#, STANDARD.encode(&random));
        node.call(&http::request("POST", ECHO, Some(user), body.as_bytes())).await?;
    }
    Ok(())
}

/// A node's replica of a group.
#[derive(Debug, Deserialize)]
struct Group {
    group: String,
    term: i64,
    last_log: u64,
    applied: u64,
    voters: Vec<u64>,
}

fn groups(node: &Whisp) -> anyhow::Result<BTreeMap<String, Group>> {
    let groups: Vec<Group> = serde_json::from_value(node.status()?["groups"].take())?;
    Ok(groups.into_iter().map(|group| (group.group.clone(), group)).collect())
}

/// Waits until `node` has applied the logs of `goal`, and votes in all groups.
async fn wait_for(node: &Whisp, goal: &BTreeMap<String, Group>, within: Duration) -> anyhow::Result<()> {
    let deadline = Instant::now() + within;
    loop {
        let now = groups(node)?;
        let is_done = |goal: &Group| {
            now.get(&goal.group).is_some_and(|now| now.applied >= goal.last_log && now.voters.len() == 3)
        };
        if goal.values().all(is_done) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the node did not catch up within {within:?}: {now:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Each group's term, less the terms that the near nodes have begun by handing over leadership.
fn unplanned_terms(nodes: &[Whisp]) -> anyhow::Result<Vec<i64>> {
    let groups = groups(&nodes[0])?;
    let log: String = nodes[..2].iter().map(Whisp::log).collect();
    let count =
        |text: &str, group: &str| log.lines().filter(|line| line.contains(text) && line.contains(group)).count();
    let handovers = |group| count("transferring leadership", group) as i64 - count("did not take over", group) as i64;
    Ok(groups.iter().map(|(name, group)| group.term - handovers(name)).collect())
}
