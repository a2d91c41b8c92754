//! CPU time of three idle nodes and their child processes, against three idle members of etcd over the same interval.

use std::time::{Duration, Instant};

use super::Bench;
use crate::{
    floor::Runtime,
    peers::etcd::{self, Etcd},
    process::cpu_time_with_descendants,
    report::{Budget, Section},
    whisp::{Backend, Whisp},
};

const REST: Duration = Duration::from_secs(12);
/// Long against the kernel's resolution of 10 ms per process.
const MEASURE: Duration = Duration::from_secs(21);

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let duration = bench.time(MEASURE);
    let mut section = Section::new("idle", format!("clusters of three without requests, for {duration:?}"));
    let nodes = bench.start_cluster("idle", Backend::Process).await?;
    let debian = Etcd::start(etcd::DEBIAN, &bench.folder).await?;
    let current = Etcd::start(etcd::CURRENT, &bench.folder).await?;
    // A cluster that has been used must become idle again.
    if let Some(node) = nodes.first() {
        node.put_noop("noop", Runtime::Nodejs, "nodejs:default").await?;
    }
    for node in &nodes {
        node.call(&node.accepted_invoke("noop")).await?;
    }
    tokio::time::sleep(bench.time(REST)).await;

    let whisp = nodes.iter().map(Whisp::pid).collect();
    let pids = |etcd: &Option<Etcd>| etcd.as_ref().map(Etcd::pids).unwrap_or_default();
    let clusters: [Vec<u32>; 3] = [whisp, pids(&debian), pids(&current)];
    let read = || clusters.iter().map(|pids| cpu_time_with_descendants(pids)).collect::<anyhow::Result<Vec<_>>>();
    let (start, before) = (Instant::now(), read()?);
    tokio::time::sleep(duration).await;
    let after = read()?;
    let [ours, of_debian, of_current] =
        [0, 1, 2].map(|at| 100.0 * after[at].saturating_sub(before[at]).div_duration_f64(start.elapsed()));

    if !nodes.is_empty() {
        section.add_fact("3 nodes", ours, "% of a core");
    }
    for (program, etcd, used) in [(etcd::DEBIAN, &debian, of_debian), (etcd::CURRENT, &current, of_current)] {
        match etcd {
            Some(etcd) => section.add_fact(format!("3 members of etcd {}", etcd.version), used, "% of a core"),
            None => section.warnings.push(format!("{program} is not installed")),
        }
    }
    if !nodes.is_empty() && debian.is_some() {
        section.budgets.push(Budget::at_most("CPU of 3 nodes against etcd", ours / of_debian, 1.3, "x"));
    }
    nodes.into_iter().try_for_each(Whisp::stop)?;
    Ok(section)
}
