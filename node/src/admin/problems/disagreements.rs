//! The problems of members whose settings, zones or clocks do not fit together.

use std::collections::BTreeMap;

use protocol::{NodeId, cluster::NodeTable};
use whisp_admin_api::{Problem, Severity, enumerate};
use whisp_cluster::{membership::TableError, peer_clocks::ClockVerdict, roster::Roster};
use whisp_entities::requirements::KEY_SETTING;

use super::{CLOCK_OFFSET, Diagnosis, SETTINGS_DIFFER, ZONES, node_name};
use crate::config::shared::{RETENTION, Sharing, is_retention_held, recipients};

/// For each list of nodes in a message.
const MAX_NAMED: usize = 5;

pub(super) fn find(node: &Diagnosis) -> Result<Vec<Problem>, TableError> {
    let members = Declarations { table: &node.groups.node_table()?.value, roster: &node.groups.roster() };
    let mut problems = Vec::from_iter(members.missing_zones());
    // The fingerprint of `backups` covers the recipients, whose keys are too long for a message.
    for (key, stored) in members.roster.settings.iter().filter(|(key, _)| *key != recipients::KEY) {
        problems.extend(members.difference(key, stored).or_else(|| members.only_on_compute_nodes(key)));
    }
    problems.extend(members.held_retention());
    problems.extend(members.pending_restarts());
    if let ClockVerdict::Disputed { spread_ms } = node.clocks.verdict() {
        let message = format!("the nodes' clocks are {} apart, and no majority agrees", span(spread_ms));
        let fix = "synchronize the clocks, and start or remove the nodes that are down; until then, schedules \
                   and expiry can be late";
        problems.push(Problem::new(CLOCK_OFFSET, Severity::Error, message, fix));
    }
    Ok(problems)
}

pub(super) fn span(ms: u64) -> String {
    match (ms + 500) / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", (seconds + 30) / 60),
        seconds => format!("{} h", (seconds + 1800) / 3600),
    }
}

struct Declarations<'a> {
    table: &'a NodeTable,
    roster: &'a Roster,
}

impl Declarations<'_> {
    fn difference(&self, key: &str, stored: &str) -> Option<Problem> {
        let is_key = key.starts_with(KEY_SETTING);
        let mut by_value: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
        for (node, profile) in self.members().filter_map(|node| Some((node, self.roster.profiles.get(&node)?))) {
            let missing = (is_key && profile.labels.role.runs_code()).then_some("nothing");
            if let Some(value) = profile.settings.get(key).map(String::as_str).or(missing) {
                by_value.entry(value).or_default().push(node);
            }
        }
        if by_value.len() < 2 {
            return None;
        }
        let values: Vec<String> =
            by_value.iter().map(|(value, nodes)| format!("{value} on {}", self.names(nodes))).collect();
        let meanwhile = match Sharing::of(key) {
            _ if key == RETENTION => "the longest applies".to_owned(),
            _ if is_key => format!("work that needs the key runs only on nodes with {stored}"),
            Sharing::Live => format!("{stored} applies"),
            Sharing::AtStart | Sharing::Compared => "each uses its own".to_owned(),
        };
        let fix = format!("restart these nodes with one value, or remove those that are lost; until then, {meanwhile}");
        Some(warning(SETTINGS_DIFFER, format!("the setting {key} differs: {}", values.join("; ")), fix))
    }

    fn only_on_compute_nodes(&self, key: &str) -> Option<Problem> {
        let nodes: Vec<NodeId> = self.roster.declarations(key).map(|(node, _)| node).collect();
        let is_anchored = nodes.iter().any(|node| self.roster.role(*node).stores_data());
        let message = format!(
            "the cluster takes the setting {key} from compute nodes ({}), which are not meant to last",
            self.names(&nodes)
        );
        let is_in_effect = key != RETENTION || !is_retention_held(self.roster);
        (is_in_effect && !is_anchored && Sharing::of(key) == Sharing::Live)
            .then(|| warning(SETTINGS_DIFFER, message, "set it on the nodes that store data, or on none"))
    }

    fn held_retention(&self) -> Option<Problem> {
        let nodes: Vec<NodeId> = self.roster.declarations(RETENTION).map(|(node, _)| node).collect();
        let message = format!("the setting {RETENTION} is below its default only on {}", self.names(&nodes));
        let fix = "set it on a majority of the nodes that store data, or on none; until then, the default applies";
        is_retention_held(self.roster).then(|| warning(SETTINGS_DIFFER, message, fix))
    }

    fn pending_restarts(&self) -> impl Iterator<Item = Problem> {
        let mut by_key: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
        for (node, profile) in &self.roster.profiles {
            profile.awaits_restart.iter().for_each(|key| by_key.entry(key).or_default().push(*node));
        }
        by_key.into_iter().map(|(key, nodes)| {
            let message = format!("the setting {key} has changed since the start of {}", self.names(&nodes));
            warning(SETTINGS_DIFFER, message, "restart these nodes one at a time")
        })
    }

    fn missing_zones(&self) -> Option<Problem> {
        let storing = self.members().filter(|node| self.roster.role(*node).stores_data());
        let (with, without): (Vec<_>, Vec<_>) = storing.partition(|node| self.roster.zone(*node).is_some());
        let message = format!("other nodes have a zone, but there is none for {}", self.names(&without));
        let fix = "restart these nodes with --zone; until then, each counts as a zone of its own";
        (!with.is_empty() && !without.is_empty()).then(|| warning(ZONES, message, fix))
    }

    fn members(&self) -> impl Iterator<Item = NodeId> {
        self.table.members().map(|entry| entry.node)
    }

    fn names(&self, nodes: &[NodeId]) -> String {
        let more = (nodes.len() > MAX_NAMED).then(|| format!("{} more", nodes.len() - MAX_NAMED));
        enumerate(nodes.iter().take(MAX_NAMED).map(|node| node_name(self.table, *node)).chain(more))
    }
}

fn warning(kind: &str, message: String, fix: impl Into<String>) -> Problem {
    Problem::new(kind, Severity::Warning, message, fix)
}
