//! What the witnesses must say about a fault: in their problems, their tolerance, `can-stop` and `/ready?quorum`.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{
    Kind,
    fault::Fault,
    probe::send,
    testbed::{Group, Testbed, ZONES, name},
};
use crate::chaos::items;

/// The kinds of problems that blame a node or a link.
const BLAMING: [&str; 7] =
    ["link_down", "node_down", "node_stalled", "node_behind", "disk_full", "disk_slow", "packet_loss"];

/// The actual state of the cluster. The default is a healthy one.
#[derive(Default)]
pub(super) struct Truth {
    kind: Option<Kind>,
    /// The victim, or the two ends of a link.
    victims: Vec<usize>,
    /// The voters that a cautious cluster may leave out of its count.
    doubtful: Vec<usize>,
}

impl Truth {
    pub fn during(fault: &Fault, testbed: &Testbed) -> Self {
        // A link to a compute node matters to no quorum.
        let victims = fault.impaired().to_vec();
        let affects_voters = victims.iter().all(|node| testbed.stores_data(*node));
        let doubtful = match fault.kind {
            Kind::NarrowLinks => testbed.nodes().collect(),
            _ if affects_voters => victims.clone(),
            _ => Vec::new(),
        };
        Self { kind: Some(fault.kind), victims, doubtful }
    }

    /// Asks every witness for its status, and the one whose `turn` it is for `can-stop`. Returns the groups.
    pub fn check(&self, testbed: &Testbed, turn: usize) -> Result<Vec<Group>> {
        let witnesses = testbed.nodes_except(&self.victims);
        let mut statuses = Vec::new();
        for &witness in &witnesses {
            let status = testbed.status(witness)?;
            let problems = items(&status["problems"]);
            self.check_blame(problems).with_context(|| name(witness))?;
            ensure!(self.is_named(problems), "{} does not name the fault: {}", name(witness), status["problems"]);
            if self.kind == Some(Kind::Fragments) {
                let silent = testbed.silent_nodes(witness)?;
                ensure!(silent.is_empty(), "{} does not list {} as live", name(witness), silent.join(", "));
            }
            statuses.push(status);
        }
        let groups = testbed.groups(&statuses);
        for (&witness, status) in witnesses.iter().zip(&statuses) {
            self.check_tolerance(testbed, &groups, status).with_context(|| name(witness))?;
            send(&testbed.cluster.nodes[witness].api(), "GET", "//ready?quorum", None, 200)
                .with_context(|| name(witness))?;
        }
        let console = witnesses[turn % witnesses.len()];
        for node in testbed.nodes().filter(|node| testbed.stores_data(*node)) {
            let approves = testbed.can_stop(console, node)?;
            let verdict = if approves { "approves an outage" } else { "refuses needlessly" };
            ensure!(
                self.survives(&groups, &[node]) != Some(!approves),
                "{}: `can-stop {}` {verdict}",
                name(console),
                name(node)
            );
        }
        Ok(groups)
    }

    /// No problem may blame a healthy node, or claim an outage.
    fn check_blame(&self, problems: &[Value]) -> Result<()> {
        for problem in problems {
            let is_founded = match self.kind {
                Some(Kind::SlowDisks) => problem["kind"] == "disk_slow",
                // The full queue of a narrow link drops packets.
                Some(Kind::NarrowLinks) => problem["kind"] == "node_behind" || problem["kind"] == "packet_loss",
                _ => self.victims.iter().any(|victim| mentions(problem, *victim)),
            };
            let is_unfounded = is_blaming(problem) && !is_founded;
            ensure!(
                !is_unfounded && problem["kind"] != "no_quorum",
                "false {}: {}",
                problem["kind"],
                problem["message"]
            );
        }
        Ok(())
    }

    /// A narrow link need not be named, because its node may keep up.
    fn is_named(&self, problems: &[Value]) -> bool {
        let needs_name = |kind: &Kind| !kind.is_narrow() && !kind.is_harmless() && *kind != Kind::NarrowLinks;
        self.kind.filter(needs_name).is_none_or(|kind| problems.iter().any(|problem| self.names(kind, problem)))
    }

    fn names(&self, fault: Kind, problem: &Value) -> bool {
        let names_victim = self.victims.iter().any(|victim| mentions(problem, *victim));
        let names_timers = ["message", "fix"].iter().any(|text| problem[text].to_string().contains("election_min"));
        match (fault, problem["kind"].as_str().unwrap_or_default()) {
            (Kind::SlowDisks, "disk_slow") => names_timers,
            // Heavy loss may silence a node's gossip altogether.
            (Kind::SlowDisk, "disk_slow") | (Kind::PacketLoss, "packet_loss" | "node_down") => names_victim,
            (Kind::SlowDisks | Kind::SlowDisk | Kind::PacketLoss, _) | (_, "disk_slow" | "packet_loss") => false,
            (_, "link_down") => self.victims.iter().all(|victim| mentions(problem, *victim)),
            _ => is_blaming(problem) && names_victim,
        }
    }

    fn check_tolerance(&self, testbed: &Testbed, groups: &[Group], status: &Value) -> Result<()> {
        let losses = Vec::from_iter(testbed.nodes().map(|node| self.survives(groups, &[node])));
        let least = u64::from(losses.iter().all(|survives| *survives == Some(true)));
        let most = u64::from(!losses.contains(&Some(false)));
        let stated = status["tolerated_failures"].as_u64().context("the status has no tolerance")?;
        ensure!((least..=most).contains(&stated), "tolerated_failures is wrongly {stated}");
        for zone in ZONES {
            let survives = self.survives(groups, &testbed.nodes_in(zone));
            let is_in = |list: &str| items(&status[list]).iter().any(|listed| listed == zone);
            ensure!(!is_in("tolerated_zones") || survives != Some(false), "zone {zone} is wrongly tolerated");
            ensure!(!is_in("required_zones") || survives != Some(true), "zone {zone} is wrongly required");
            ensure!(self.kind.is_some() || is_in("tolerated_zones"), "zone {zone} is not tolerated");
        }
        Ok(())
    }

    /// Whether every group keeps a working quorum without the `lost` nodes. `None` if that depends on a doubtful voter.
    fn survives(&self, groups: &[Group], lost: &[usize]) -> Option<bool> {
        let is_broken = self.kind.is_some_and(|kind| kind.has_peer() || kind.disables_voter());
        let mut is_certain = true;
        for group in groups.iter().filter(|group| lost.iter().any(|node| group.voters.contains(node))) {
            // The lost node may be the leader, and no voter is fast enough to elect another.
            if self.kind == Some(Kind::SlowDisks) {
                return Some(false);
            }
            let quorum = group.voters.len() / 2 + 1;
            let left = Vec::from_iter(group.voters.iter().filter(|voter| !lost.contains(voter)));
            // A quorum cannot include a broken disk, a lossy node, or both ends of a broken link.
            let unusable = usize::from(is_broken && self.victims.iter().all(|victim| left.contains(&victim)));
            if left.len() - unusable < quorum {
                return Some(false);
            }
            is_certain &= left.iter().filter(|voter| !self.is_doubtful(group, ***voter)).count() >= quorum;
        }
        is_certain.then_some(true)
    }

    /// A leader with a narrow link makes its followers lag, and the tolerance counts only voters that have caught up.
    fn is_doubtful(&self, group: &Group, voter: usize) -> bool {
        let is_led_by_victim = group.leader.is_some_and(|leader| self.victims.contains(&leader));
        self.doubtful.contains(&voter) || (is_led_by_victim && self.kind.is_some_and(Kind::is_narrow))
    }
}

fn is_blaming(problem: &Value) -> bool {
    BLAMING.iter().any(|kind| problem["kind"] == *kind)
}

fn mentions(problem: &Value, node: usize) -> bool {
    let message = problem["message"].as_str().unwrap_or_default();
    message.split(|character: char| !character.is_alphanumeric()).any(|word| word == name(node))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn truth(kind: Kind, victims: &[usize]) -> Truth {
        Truth { kind: Some(kind), victims: victims.to_vec(), doubtful: victims.to_vec() }
    }

    #[test]
    fn a_quorum_needs_working_disks_and_links() {
        let verdicts = |truth: Truth, voters: usize| {
            let groups = [Group { voters: (0..voters).collect(), ..Group::default() }];
            [0, 1, 2].map(|node| truth.survives(&groups, &[node]))
        };
        assert_eq!(verdicts(Truth::default(), 3), [Some(true); 3]);
        assert_eq!(verdicts(truth(Kind::FullDisk, &[0]), 3), [Some(true), Some(false), Some(false)]);
        assert_eq!(verdicts(truth(Kind::FullDisk, &[0]), 5), [Some(true); 3]);
        assert_eq!(verdicts(truth(Kind::Link, &[0, 1]), 3), [None, None, Some(false)]);
        assert_eq!(verdicts(truth(Kind::GossipPort, &[0]), 3), [Some(true), None, None]);
        assert_eq!(verdicts(truth(Kind::SlowDisk, &[0]), 3), [Some(true), Some(false), Some(false)]);
        assert_eq!(verdicts(truth(Kind::PacketLoss, &[0]), 3), [Some(true), Some(false), Some(false)]);
        assert_eq!(verdicts(truth(Kind::SlowDisks, &[]), 5), [Some(false); 3]);
    }

    #[test]
    fn one_slow_disk_is_named_and_many_name_the_timers() {
        let problem = |kind: &str, fix: &str| [json!({ "kind": kind, "message": "n1 is slow", "fix": fix })];
        assert!(truth(Kind::SlowDisk, &[0]).is_named(&problem("disk_slow", "")));
        assert!(!truth(Kind::SlowDisk, &[0]).is_named(&problem("node_behind", "")));
        assert!(truth(Kind::SlowDisk, &[1]).check_blame(&problem("disk_slow", "")).is_err());
        assert!(truth(Kind::SlowDisks, &[]).is_named(&problem("disk_slow", "set election_min")));
        assert!(!truth(Kind::SlowDisks, &[]).is_named(&problem("disk_slow", "")));
        assert!(truth(Kind::SlowDisks, &[]).check_blame(&problem("node_stalled", "")).is_err());
    }

    #[test]
    fn problems_must_name_the_fault_and_no_healthy_node() {
        let link = truth(Kind::Link, &[0, 1]);
        let problem = |kind: &str, message: &str| [json!({ "kind": kind, "message": message })];
        let right = problem("link_down", "n1 cannot reach n2");
        assert!(link.is_named(&right) && link.check_blame(&right).is_ok());
        assert!(!link.is_named(&[]));
        assert!(!link.is_named(&problem("link_down", "n1 cannot reach n3")));
        assert!(!link.is_named(&problem("packet_loss", "n1 loses packets")));
        assert!(link.check_blame(&problem("node_down", "n3 is down")).is_err());
        assert!(Truth::default().check_blame(&right).is_err());
    }

    #[test]
    fn the_followers_of_a_congested_leader_are_doubtful_until_another_node_leads() {
        let survives_victim = |kind, leader| {
            let group = Group { leader: Some(leader), voters: vec![0, 1, 2], ..Group::default() };
            truth(kind, &[0]).survives(&[group], &[0])
        };
        assert_eq!(survives_victim(Kind::Congestion, 0), None);
        assert_eq!(survives_victim(Kind::Congestion, 1), Some(true));
        assert_eq!(survives_victim(Kind::FullDisk, 0), Some(true));
    }
}
