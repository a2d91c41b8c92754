//! Maps the cluster's problems to incidents: one for each kind and node. No I/O.

use protocol::incident::{Finding, IncidentKey, IncidentKind};
use whisp_admin_api::Problem;

use crate::notifications::operators;

const NODE_DOWN: &str = "node_down";

pub(super) fn key_of(problem: &Problem) -> IncidentKey {
    IncidentKey {
        process: problem.node.clone(),
        ..IncidentKey::new(&operators(), IncidentKind::Cluster, &problem.kind)
    }
}

/// `None` while the node is down, which hides its other problems without ending them.
pub(super) fn assess(key: &IncidentKey, problems: &[Problem]) -> Option<Finding> {
    let of_node = || problems.iter().filter(|problem| problem.node == key.process);
    let messages: Vec<&str> =
        of_node().filter(|problem| problem.kind == key.name).map(|problem| &*problem.message).collect();
    if messages.is_empty() {
        return of_node().all(|problem| problem.kind != NODE_DOWN).then_some(Finding::Healthy);
    }
    Some(Finding::Down { message: messages.join("; "), count: messages.len() as u64 })
}

/// Release 0.5.0 opened one incident for all nodes. It lasts while a node in its `message` still has the problem.
pub(super) fn is_shared_with_failing_node(key: &IncidentKey, message: &str, problems: &[Problem]) -> bool {
    let mut failing =
        problems.iter().filter(|problem| problem.kind == key.name).filter_map(|problem| problem.node.as_ref());
    key.process.is_none() && failing.any(|node| format!(" {message} ").contains(&format!(" {node} ")))
}

#[cfg(test)]
mod tests {
    use whisp_admin_api::Severity;

    use super::*;

    fn problem(kind: &str, node: &str) -> Problem {
        Problem::new(kind, Severity::Warning, format!("{node} fails"), "").about(node)
    }

    #[test]
    fn each_node_has_its_own_incidents_and_going_down_ends_none() {
        let finding = |kind, node| assess(&key_of(&problem(kind, node)), &[problem(NODE_DOWN, "n1")]);
        assert_eq!(finding(NODE_DOWN, "n1"), Some(Finding::Down { message: "n1 fails".to_owned(), count: 1 }));
        assert_eq!(finding(NODE_DOWN, "n2"), Some(Finding::Healthy));
        assert_eq!(finding("disk_full", "n1"), None);
    }

    #[test]
    fn an_incident_of_the_previous_release_lasts_as_long_as_its_outages() {
        let key = IncidentKey::new(&operators(), IncidentKind::Cluster, NODE_DOWN);
        let lasts = |node| is_shared_with_failing_node(&key, "n2 is down; n10 is down", &[problem(NODE_DOWN, node)]);
        assert_eq!(["n2", "n10", "n1"].map(lasts), [true, true, false]);
    }
}
