//! What is wrong with the cluster and what to do about it, for `whisp status`, `whisp doctor`, the dashboard and metrics.

use std::{fmt, sync::Arc};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::gauge::ConstGauge,
};
use protocol::NodeId;
use raft_store::GroupId;
use serde::{Deserialize, Serialize};
use whisp_cluster::{membership::reachability::Quorum, raft::Groups};
use whisp_containers::Pools;
use whisp_invoke::Invoker;
use whisp_transport::liveness::Conditions;

use super::NodesError;
use crate::{backup, config::NodeConfig, metrics::list};

const NO_QUORUM: &str = "no_quorum";
const NO_LEADER: &str = "no_leader";
const NODE_DOWN: &str = "node_down";
const CANNOT_CREATE_CONTAINERS: &str = "cannot_create_containers";
const DISK_FULL: &str = "disk_full";
const PACKET_LOSS: &str = "packet_loss";
const BACKUP: &str = "backup";
const KINDS: [&str; 7] = [NO_QUORUM, NO_LEADER, NODE_DOWN, CANNOT_CREATE_CONTAINERS, DISK_FULL, PACKET_LOSS, BACKUP];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Problem {
    /// Text, so that a command can show the kinds of a later release.
    pub kind: String,
    pub severity: Severity,
    pub message: String,
    /// The next step.
    pub fix: String,
    /// Another node reports this about itself, and its own metrics count it.
    #[serde(skip)]
    is_relayed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// This node refuses requests or cannot run actions.
    Error,
    Warning,
}

impl Problem {
    fn new(kind: &str, severity: Severity, message: String, fix: impl Into<String>) -> Self {
        Self { kind: kind.to_owned(), severity, message, fix: fix.into(), is_relayed: false }
    }

    pub fn disk_full(node: &str) -> Self {
        let message = format!("{node} refuses writes and non-blocking invocations because its disk is almost full");
        Self::new(DISK_FULL, Severity::Error, message, "free some space; the node then recovers by itself")
    }
}

/// Where the problems come from. Asks no other node, so it is as quick without a quorum.
#[derive(Clone)]
pub(crate) struct Diagnosis {
    pub config: Arc<NodeConfig>,
    pub groups: Groups,
    pub invoker: Invoker,
    pub pools: Pools,
}

/// The cluster as this node sees it.
struct View {
    here: NodeId,
    members: Vec<Member>,
    quorums: Vec<Quorum>,
    /// Local groups without a leader.
    leaderless: Vec<String>,
    creation_error: Option<String>,
}

struct Member {
    node: NodeId,
    name: String,
    /// `None` if it is unreachable.
    conditions: Option<Conditions>,
}

impl Diagnosis {
    /// Errors come first.
    pub fn problems(&self) -> Result<Vec<Problem>, NodesError> {
        let (here, reachable) = (self.groups.node(), self.groups.reachable());
        let conditions = |node: NodeId| match node == here {
            true => self.invoker.conditions(),
            false => self.invoker.members().conditions(node),
        };
        let table = self.groups.node_table()?.value;
        let members = table.members().map(|entry| Member {
            node: entry.node,
            name: if entry.name.is_empty() { format!("node {}", entry.node.0) } else { entry.name.clone() },
            conditions: reachable.contains(entry.node).then(|| conditions(entry.node)),
        });
        let leaderless = self.groups.report().into_iter().filter(|group| group.leader.is_none());
        let view = View {
            here,
            members: members.collect(),
            quorums: self.groups.quorums(&reachable)?,
            leaderless: leaderless.map(|group| group.group).collect(),
            creation_error: self.pools.creation_error(),
        };
        let backup = backup::problem(&self.groups, &self.config);
        let backup = backup.map(|problem| Problem::new(BACKUP, Severity::Warning, problem.summary, problem.next_step));
        Ok(view.problems().into_iter().chain(backup).collect())
    }
}

impl View {
    fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::from_iter(self.lost_quorum().or_else(|| self.missing_leader()));
        for member in &self.members {
            problems.extend(self.of_member(member));
        }
        problems.sort_by_key(|problem| problem.severity);
        problems
    }

    fn lost_quorum(&self) -> Option<Problem> {
        let lost: Vec<&Quorum> = self.quorums.iter().filter(|quorum| quorum.is_lost()).collect();
        let first = lost.first()?;
        let mut missing: Vec<NodeId> = lost.iter().flat_map(|quorum| quorum.unreachable.iter().copied()).collect();
        missing.sort_unstable();
        missing.dedup();
        let start = format!("start or reconnect {}", enumerate(missing.into_iter().map(|node| self.name(node))));
        let (message, last_resort) = if first.group == GroupId::Meta {
            let (reachable, voters) = (first.reachable(), first.voters);
            let effect = "writes, management reads and non-blocking invocations get 503";
            (
                format!("no quorum: {reachable} of {voters} voters reachable, so {effect}"),
                "stop this node and restore a new cluster from `whisp cluster backup FILE --offline --data-dir DIR`",
            )
        } else {
            let shards = enumerate(lost.iter().map(|quorum| quorum.group.to_string()));
            let effect = "their namespaces get 503 for non-blocking invocations, records and state";
            (
                format!("no quorum in {shards}, so {effect}"),
                "restore a new cluster from `whisp cluster backup FILE --without-shards N,...`",
            )
        };
        Some(Problem::new(
            NO_QUORUM,
            Severity::Error,
            message,
            format!("{start}; after a permanent loss, {last_resort}"),
        ))
    }

    fn missing_leader(&self) -> Option<Problem> {
        let message = format!("no leader of {}", enumerate(self.leaderless.iter().cloned()));
        let fix = "an election takes a few seconds; if this lasts, check the nodes' logs and the links between them";
        (!self.leaderless.is_empty()).then(|| Problem::new(NO_LEADER, Severity::Warning, message, fix))
    }

    fn of_member(&self, Member { node, name, conditions }: &Member) -> Vec<Problem> {
        let Some(conditions) = conditions else {
            let fix =
                format!("restart or reconnect it; if it is lost, add a node and run `whisp node remove {}`", node.0);
            return vec![Problem::new(NODE_DOWN, Severity::Warning, format!("{name} is down or unreachable"), fix)];
        };
        let (is_here, mut problems) = (*node == self.here, Vec::new());
        if conditions.cannot_create_containers {
            let cause = self.creation_error.as_ref().filter(|_| is_here).map(|error| format!(": {error}"));
            let message = format!("{name} cannot create containers{}", cause.unwrap_or_default());
            let fix = "run `whisp doctor` on its host; other nodes take its work until it recovers";
            problems.push(Problem::new(CANNOT_CREATE_CONTAINERS, Severity::Error, message, fix));
        }
        if conditions.is_disk_short {
            problems.push(Problem::disk_full(name));
        }
        if conditions.loses_packets {
            let message = format!("{name} loses packets on its links to other nodes");
            let fix = "check its network interface and switch port, or the whole network if most nodes lose packets";
            problems.push(Problem::new(PACKET_LOSS, Severity::Warning, message, fix));
        }
        for problem in problems.iter_mut().filter(|_| !is_here) {
            (problem.severity, problem.is_relayed) = (Severity::Warning, true);
        }
        problems
    }

    /// A group can still have a voter that was removed.
    fn name(&self, node: NodeId) -> String {
        let member = self.members.iter().find(|member| member.node == node);
        member.map_or_else(|| format!("node {}", node.0), |member| member.name.clone())
    }
}

/// `a, b and c`.
fn enumerate(items: impl Iterator<Item = String>) -> String {
    match items.collect::<Vec<_>>().as_slice() {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        one => one.concat(),
    }
}

impl fmt::Debug for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Diagnosis")
    }
}

impl Collector for Diagnosis {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let problems = match self.problems() {
            Ok(problems) => problems,
            // Zeroes would claim that nothing is wrong.
            Err(error) => {
                tracing::error!(%error, "failed to collect the metric of problems");
                return Ok(());
            }
        };
        let mut samples = list::PROBLEMS.encode(&mut encoder)?;
        KINDS.into_iter().try_for_each(|kind| {
            let count = problems.iter().filter(|problem| problem.kind == kind && !problem.is_relayed).count();
            ConstGauge::new(count as i64).encode(samples.encode_family(&[("kind", kind)])?)
        })
    }
}

#[cfg(test)]
mod tests {
    use protocol::ShardId;

    use super::*;

    /// Node 1 of five. All vote in `meta`, and 3 to 5 in shard 0.
    fn view(down: &[u64]) -> View {
        let member = |id| Member {
            node: NodeId(id),
            name: format!("n{id}"),
            conditions: (!down.contains(&id)).then(Conditions::default),
        };
        let quorum = |group, voters: &[u64]| {
            let unreachable = voters.iter().filter(|id| down.contains(id)).copied().map(NodeId).collect();
            Quorum { group, voters: voters.len(), unreachable }
        };
        let quorums = vec![quorum(GroupId::Meta, &[1, 2, 3, 4, 5]), quorum(GroupId::Shard(ShardId(0)), &[3, 4, 5])];
        View {
            here: NodeId(1),
            members: (1..=5).map(member).collect(),
            quorums,
            leaderless: vec![],
            creation_error: None,
        }
    }

    fn summary(view: &View) -> Vec<String> {
        let line =
            |problem: &Problem| format!("{:?}: {}", problem.severity, problem.message.split(", so").next().unwrap());
        view.problems().iter().map(line).collect()
    }

    #[test]
    fn a_lost_quorum_comes_before_the_nodes_that_are_down() {
        assert_eq!(summary(&view(&[])), [""; 0]);
        assert_eq!(summary(&view(&[2])), ["Warning: n2 is down or unreachable"]);
        assert_eq!(summary(&view(&[2, 3])).len(), 2);
        assert_eq!(summary(&view(&[4, 5]))[..2], ["Error: no quorum in shard 0", "Warning: n4 is down or unreachable"]);
        let minority = View { leaderless: vec!["meta".to_owned()], ..view(&[2, 4, 5]) };
        assert_eq!(
            summary(&minority)[..2],
            ["Error: no quorum: 2 of 5 voters reachable", "Warning: n2 is down or unreachable"]
        );
        assert!(minority.problems()[0].fix.starts_with("start or reconnect n2, n4 and n5; "));
        assert_eq!(summary(&View { leaderless: vec!["meta".to_owned()], ..view(&[]) }), ["Warning: no leader of meta"]);
    }

    #[test]
    fn a_fault_is_an_error_on_its_own_node_and_a_warning_on_others() {
        let mut view = View { here: NodeId(2), creation_error: Some("no cgroup".to_owned()), ..view(&[]) };
        let broken = Conditions { cannot_create_containers: true, ..Conditions::default() };
        view.members[0].conditions = Some(broken);
        view.members[1].conditions = Some(broken);
        view.members[2].conditions = Some(Conditions { is_drained: true, ..Conditions::default() });
        assert_eq!(
            summary(&view),
            ["Error: n2 cannot create containers: no cgroup", "Warning: n1 cannot create containers"]
        );
        assert_eq!(view.problems().iter().map(|problem| problem.is_relayed).collect::<Vec<_>>(), [false, true]);
    }
}
