//! 202s at the leader of a shard whose follower is 20 ms of round trip away. No commit can take less than that.

use std::{path::Path, time::Duration};

use anyhow::Context;

use super::{Bench, Options};
use crate::{
    cluster,
    comparison::{Comparison, System},
    endpoint::Target,
    floor::Runtime,
    report::Section,
    slow_link::{ROUND_TRIP, SlowLink},
    whisp::{Backend, Setup, Whisp},
};

const CLIENTS: [u32; 3] = [1, 8, 32];
const MEASURE: Duration = Duration::from_millis(1500);
const ACTION: &str = "noop";

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let binary = bench.whisp.as_ref().context("it has no floors")?;
    let rounds = bench.rounds(5, 2);
    let title = format!("202s on two nodes with {ROUND_TRIP:?} of round trip, medians of {rounds} rounds");
    let mut section = Section::new("round-trip", title);
    let mut pairs = Vec::new();
    if let Some(baseline) = &options.baseline {
        pairs.push(Pair::start(bench, baseline, "baseline").await?);
    }
    pairs.push(Pair::start(bench, binary, "whisp").await?);
    let systems: Vec<System<'_>> = pairs.iter().map(Pair::system).collect();
    let profiler = options.profiler.as_ref();
    Comparison { clients: &CLIENTS, rounds, duration: bench.time(MEASURE), profiler }
        .run(&systems, &mut section)
        .await?;
    drop(systems);
    pairs.into_iter().try_for_each(|pair| cluster::stop(pair.nodes))?;
    Ok(section)
}

/// Two nodes, of which the first leads all groups.
struct Pair {
    name: &'static str,
    nodes: Vec<Whisp>,
    _link: SlowLink,
}

impl Pair {
    async fn start(bench: &Bench, binary: &Path, name: &'static str) -> anyhow::Result<Self> {
        let addresses = [(); 2].map(|()| whisp_testkit::free_address());
        let link = SlowLink::start(addresses).await?;
        let mut nodes = Vec::new();
        for (index, address) in addresses.iter().enumerate() {
            let [own, advertised, seed] = [*address, link.addresses[index], link.addresses[0]].map(|at| at.to_string());
            let mut arguments =
                vec!["--cluster-addr", &own, "--advertise-addr", &advertised, "--token", cluster::TOKEN];
            arguments.extend(if index == 0 { ["--bootstrap-expect", "1"] } else { ["--join", &seed] });
            let arguments = arguments.into_iter().map(str::to_owned).collect();
            let setup = Setup { arguments, ..Setup::new(Backend::Simulated) };
            nodes.push(Whisp::start(binary, &bench.folder, &format!("round-trip-{name}-{index}"), setup).await?);
        }
        cluster::settle(&nodes).await?;
        nodes[1].command(&["node", "drain"])?;
        cluster::wait_for_groups(&nodes[0], |status, group| group["leader"] == status["node"]).await?;
        nodes[0].put_noop(ACTION, Runtime::Nodejs, "nodejs:default").await?;
        Ok(Self { name, nodes, _link: link })
    }

    fn system(&self) -> System<'_> {
        let leader = &self.nodes[0];
        let system = System::new(self.name, Target::fixed(leader.address(), leader.accepted_invoke(ACTION), 202));
        if self.name == "baseline" { system.on(&self.nodes) } else { system.against("baseline").on(&self.nodes) }
    }
}
