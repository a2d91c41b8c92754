//! The operator's step during a fault. The operator believes the cluster, so a wrong approval shows as a stall.

use std::fmt;

use anyhow::Result;
use rand::{rngs::StdRng, seq::SliceRandom};

use super::{
    Kind, Step,
    fault::Fault,
    testbed::{Testbed, name, names},
};
use crate::chaos::items;

/// A step with the nodes that it takes out of service.
pub(super) struct Maintenance {
    step: Step,
    pub nodes: Vec<usize>,
}

impl Maintenance {
    /// `None` if the cluster approves nothing that would leave a witness of `fault`.
    pub fn choose(step: Step, testbed: &Testbed, fault: &Fault, rng: &mut StdRng) -> Result<Option<Self>> {
        let witnesses = testbed.nodes_except(fault.impaired());
        let console = witnesses[0];
        let can_exit = |node: &usize| fault.kind != Kind::HangingDisk || !fault.nodes.contains(node);
        // A compute node that the fault touches may have left the cluster.
        let members = testbed.nodes().filter(|node| testbed.stores_data(*node) || witnesses.contains(node));
        let victims = members.clone().filter(|node| fault.nodes.contains(node));
        let mut choices: Vec<Vec<usize>> = match step {
            Step::Stop => members.filter(can_exit).map(|node| vec![node]).collect(),
            Step::Kill => members.map(|node| vec![node]).collect(),
            Step::StopVictim => victims.filter(can_exit).map(|node| vec![node]).collect(),
            Step::KillVictim => victims.map(|node| vec![node]).collect(),
            Step::Drain => witnesses.iter().map(|node| vec![*node]).collect(),
            Step::LoseZone => {
                let status = testbed.status(console)?;
                let zones = items(&status["tolerated_zones"]).iter().filter_map(|zone| zone.as_str());
                zones.map(|zone| testbed.nodes_in(zone)).collect()
            }
        };
        choices.retain(|nodes| witnesses.iter().any(|witness| !nodes.contains(witness)));
        choices.shuffle(rng);
        // The loss of a healthy voter is the hardest test of an approval, and that of a compute node the easiest.
        let ease = |node: &usize| (!testbed.stores_data(*node), fault.nodes.contains(node));
        choices.sort_by_key(|nodes| nodes.iter().map(ease).min());
        for nodes in choices {
            if matches!(step, Step::LoseZone | Step::Drain) || testbed.can_stop(console, nodes[0])? {
                return Ok(Some(Self { step, nodes }));
            }
        }
        Ok(None)
    }

    pub fn begin(&self, testbed: &mut Testbed) -> Result<()> {
        for &node in &self.nodes {
            match self.step {
                Step::Stop | Step::StopVictim => testbed.cluster.nodes[node].stop(),
                Step::Kill | Step::KillVictim | Step::LoseZone => testbed.cluster.nodes[node].kill(),
                Step::Drain => drop(testbed.command(node, &["node", "drain", &name(node)])?),
            }
        }
        Ok(())
    }

    /// Returns the nodes to service, and does not wait until they are ready.
    pub fn end(&self, testbed: &mut Testbed) -> Result<()> {
        for &node in &self.nodes {
            match self.step {
                Step::Stop | Step::Kill | Step::StopVictim | Step::KillVictim | Step::LoseZone => {
                    testbed.cluster.nodes[node].launch()
                }
                Step::Drain => drop(testbed.command(node, &["node", "undrain", &name(node)])?),
            }
        }
        Ok(())
    }
}

impl fmt::Display for Maintenance {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?} {}", self.step, names(&self.nodes))
    }
}
