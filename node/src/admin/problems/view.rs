//! The problems of members and Raft groups, derived from one node's view of them.

use std::sync::Arc;

use protocol::{NodeId, cluster::NodeTable};
use raft_store::GroupId;
use whisp_admin_api::{Problem, Severity, enumerate};
use whisp_cluster::{
    health::ClusterHealth,
    membership::{
        TableError,
        reachability::{Quorum, Reachable, VoterLayout},
    },
    raft::Groups,
};
use whisp_transport::liveness::Conditions;

use super::{CANNOT_CREATE_CONTAINERS, NO_LEADER, NO_QUORUM, NODE_DOWN, REMOVAL_PENDING, health, resources::Causes};

/// The cluster as this node sees it.
pub(super) struct View {
    here: NodeId,
    members: Vec<Member>,
    quorums: Vec<Quorum>,
    health: Arc<ClusterHealth>,
    is_unhealthy: bool,
    timer_advice: String,
    /// Local groups without a leader.
    leaderless: Vec<String>,
    pub creation_error: Option<String>,
    pub causes: Causes,
}

struct Member {
    node: NodeId,
    name: String,
    is_removed: bool,
    is_evicted: bool,
    stores_data: bool,
    /// `None` if it is unreachable.
    conditions: Option<Conditions>,
}

impl View {
    pub fn new(
        groups: &Groups,
        reachable: &Reachable,
        layout: &VoterLayout,
        conditions: impl Fn(NodeId) -> Conditions,
    ) -> Result<Self, TableError> {
        let table = groups.node_table()?.value;
        let roster = groups.roster();
        let quorums = layout.quorums(reachable);
        // A compute node that is down leaves by itself, unless stored data needs its settings.
        let matters = |node: NodeId| {
            roster.role(node).stores_data()
                || reachable.contains(node)
                || quorums.iter().any(|quorum| quorum.has_voter(node))
                || !roster.needed_settings(node).is_empty()
        };
        let members = table.0.iter().filter(|entry| matters(entry.node)).map(|entry| Member {
            node: entry.node,
            name: node_name(&table, entry.node),
            is_removed: entry.removed,
            is_evicted: roster.evicted.contains(&entry.node),
            stores_data: roster.role(entry.node).stores_data(),
            conditions: reachable.contains(entry.node).then(|| conditions(entry.node)),
        });
        let leaderless = groups.report().into_iter().filter(|group| group.leader.is_none());
        let leaderless = leaderless.map(|group| group.group).collect();
        Ok(Self {
            here: groups.node(),
            members: members.collect(),
            quorums,
            health: Arc::clone(&layout.health),
            is_unhealthy: groups.is_unhealthy(),
            timer_advice: groups.timer_advice(),
            leaderless,
            creation_error: None,
            causes: Causes::default(),
        })
    }

    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::from_iter(self.lost_quorum().or_else(|| self.missing_leader()));
        for member in &self.members {
            let found = match member.is_removed {
                true => Vec::from_iter(self.pending_removal(member)),
                false => self.of_member(member),
            };
            problems.extend(found.into_iter().map(|problem| problem.about(&member.name)));
        }
        problems.extend(health::of_links(&self.health, self.here, self.is_unhealthy, |node| self.name(node)));
        problems.sort_by_key(|problem| problem.severity);
        problems
    }

    fn lost_quorum(&self) -> Option<Problem> {
        let lost: Vec<&Quorum> = self.quorums.iter().filter(|quorum| quorum.is_lost()).collect();
        let first = lost.first()?;
        let mut missing: Vec<NodeId> = lost.iter().flat_map(|quorum| quorum.unreachable.iter().copied()).collect();
        missing.sort_unstable();
        missing.dedup();
        let runs = |node: &NodeId| self.members.iter().any(|it| it.node == *node && it.conditions.is_some());
        let (unhealthy, down): (Vec<NodeId>, Vec<NodeId>) = missing.into_iter().partition(runs);
        let names = |nodes: &[NodeId]| enumerate(nodes.iter().map(|node| self.name(*node)));
        let message = if first.group == GroupId::Meta {
            let (reachable, voters) = (first.reachable.len(), first.reachable.len() + first.unreachable.len());
            let effect = "writes, management reads and non-blocking invocations get 503";
            let state = if unhealthy.is_empty() { "reachable" } else { "reachable and healthy" };
            format!("no quorum: {reachable} of {voters} voters {state}, so {effect}")
        } else {
            let shards = enumerate(lost.iter().map(|quorum| quorum.group.to_string()));
            let effect = "their namespaces get 503 for non-blocking invocations, records and state";
            format!("no quorum in {shards}, so {effect}")
        };
        let fix = match (names(&down).as_str(), names(&unhealthy).as_str()) {
            (down, "") => format!("start or reconnect {down}; after a permanent loss, {}", self.rescue()),
            ("", unhealthy) => format!("resolve the problems of {unhealthy}"),
            (down, unhealthy) => format!("start or reconnect {down}, or resolve the problems of {unhealthy}"),
        };
        Some(Problem::new(NO_QUORUM, Severity::Error, message, fix))
    }

    /// How to save every replica that is left.
    fn rescue(&self) -> String {
        let survivors: Vec<&Member> = self
            .members
            .iter()
            .filter(|member| member.conditions.is_some() && (member.stores_data || member.node == self.here))
            .collect();
        let restore = "restore a new cluster from `whisp cluster backup FILE --offline --data-dir DIR";
        if survivors.len() <= 1 {
            return format!("stop this node and {restore}`");
        }
        let names = enumerate(survivors.iter().map(|member| member.name.clone()));
        format!("stop {names}, copy their data directories to one machine and {restore} --merge DIR...`")
    }

    fn pending_removal(&self, Member { node, name, conditions, .. }: &Member) -> Option<Problem> {
        let groups = self.quorums.iter().filter(|quorum| quorum.has_voter(*node));
        let groups = enumerate(groups.map(|quorum| quorum.group.to_string()));
        let message = format!("{name} was removed but still votes in {groups}");
        let keep = if conditions.is_some() { "keep it running until it exits" } else { "keep its data directory" };
        let fix = format!("{keep}; if this lasts, start or replace the nodes that are down or short of disk space");
        (!groups.is_empty()).then(|| Problem::new(REMOVAL_PENDING, Severity::Warning, message, fix))
    }

    fn missing_leader(&self) -> Option<Problem> {
        let message = format!("no leader of {}", enumerate(self.leaderless.iter().cloned()));
        let fix = "an election takes a few seconds; if this lasts, check the nodes' logs and the links between them";
        (!self.leaderless.is_empty()).then(|| Problem::new(NO_LEADER, Severity::Warning, message, fix))
    }

    fn of_member(&self, Member { node, name, is_evicted, conditions, .. }: &Member) -> Vec<Problem> {
        let Some(conditions) = conditions else {
            let fix = match self.quorums.iter().any(|quorum| quorum.is_lost() && quorum.has_voter(*node)) {
                true => "restart or reconnect it, and keep its data directory, which a quorum needs".to_owned(),
                false if *is_evicted => format!(
                    "it was evicted, so other nodes hold its data; restart it, or run `whisp node remove {}`",
                    node.0
                ),
                false => {
                    format!("restart or reconnect it; if it is lost, add a node and run `whisp node remove {}`", node.0)
                }
            };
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
        problems.extend(health::of_member(&self.health, *node, name));
        problems.extend(health::of_faults(&self.health, *node, name, &self.timer_advice));
        let causes = if is_here { &self.causes } else { &Causes::default() };
        problems.extend(causes.problems(name, conditions));
        for problem in problems.iter_mut().filter(|_| !is_here) {
            (problem.severity, problem.is_relayed) = (Severity::Warning, true);
        }
        problems
    }

    /// A group can have a voter that this node has not heard of.
    fn name(&self, node: NodeId) -> String {
        let member = self.members.iter().find(|member| member.node == node);
        member.map_or_else(|| format!("node {}", node.0), |member| member.name.clone())
    }
}

/// The name of `node`, with its ID if another node has the same name, as one that rejoined with an empty disk does.
pub(crate) fn node_name(table: &NodeTable, node: NodeId) -> String {
    match table.get(node).map(|entry| &entry.name).filter(|name| !name.is_empty()) {
        None => format!("node {}", node.0),
        Some(name) if table.members().any(|other| other.name == *name && other.node != node) => {
            format!("{name} (id {})", node.0)
        }
        Some(name) => name.clone(),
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
            is_removed: false,
            is_evicted: false,
            stores_data: true,
            conditions: (!down.contains(&id)).then(Conditions::default),
        };
        let quorum = |group, voters: &[u64]| {
            let (unreachable, reachable) = voters.iter().copied().map(NodeId).partition(|id| down.contains(&id.0));
            Quorum { group, reachable, unreachable }
        };
        let quorums = vec![quorum(GroupId::Meta, &[1, 2, 3, 4, 5]), quorum(GroupId::Shard(ShardId(0)), &[3, 4, 5])];
        View {
            here: NodeId(1),
            members: (1..=5).map(member).collect(),
            quorums,
            health: ClusterHealth::new(NodeId(1)).into(),
            is_unhealthy: false,
            timer_advice: String::new(),
            leaderless: vec![],
            creation_error: None,
            causes: Causes::default(),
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
    fn advice_after_a_lost_quorum_keeps_every_replica() {
        let problems = view(&[4, 5]).problems();
        assert!(problems[0].fix.contains("stop n1, n2 and n3, ") && problems[0].fix.ends_with("--merge DIR...`"));
        assert!(problems.iter().all(|it| !it.fix.contains("--without-shards") && !it.fix.contains("node remove")));
        assert!(view(&[2, 3, 4, 5]).problems()[0].fix.ends_with("--offline --data-dir DIR`"));
    }

    #[test]
    fn a_removed_node_is_reported_while_it_votes() {
        let mut view = view(&[]);
        view.members[2].is_removed = true;
        assert_eq!(summary(&view), ["Warning: n3 was removed but still votes in meta and shard 0"]);
        view.quorums.iter_mut().for_each(|quorum| quorum.reachable.retain(|voter| voter.0 != 3));
        assert_eq!(summary(&view), [""; 0]);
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
