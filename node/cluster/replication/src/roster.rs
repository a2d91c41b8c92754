//! What the members have declared about themselves, and what the cluster has concluded. No I/O.
//!
//! The node table is frozen, so the roster is a second setting of `meta`. Both change in one transaction. It is empty below
//! feature level 5 and in a restored cluster, and a node without a profile has the role `all`.

pub mod needed;

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    NodeId, Revision,
    cluster::{NodeEntry, NodeTable},
};
use serde::{Deserialize, Serialize};
pub use whisp_admin_api::{NodeLabels, NodeRole};

/// The setting with the most memory, in MB, that any member has had for containers. Unlike the roster it never shrinks and
/// survives a restore, so that stored actions stay valid. A cluster that was founded below feature level 5 lacks it.
pub(crate) const LARGEST_MEMORY_SETTING: &str = "largest_memory";

/// Replaces the ticket of a node that has removed itself. The table is frozen, and has no field for that.
const LEFT: &str = "left";

/// Precedes the ID of a parameter key in the settings.
pub const KEY_SETTING: &str = "parameter_storage.keys.";

/// Values in a normalized spelling, by configuration key.
pub type SettingValues = BTreeMap<String, String>;

/// The part of a node's configuration that concerns its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeProfile {
    pub labels: NodeLabels,
    /// Its memory for users' containers.
    pub memory_mb: u64,
    /// The settings that must agree, as far as the node sets them. Secrets appear as fingerprints.
    pub settings: SettingValues,
    /// The keys whose new values the node adopts only when it restarts.
    pub awaits_restart: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    pub profiles: BTreeMap<NodeId, NodeProfile>,
    /// The members that have been down for `cluster.evict_after`, and on which no group depends.
    pub evicted: BTreeSet<NodeId>,
    /// The cluster's value of each key that some member sets.
    pub settings: SettingValues,
    /// Those of these keys that a majority of the storage nodes has set at some time.
    pub confirmed: BTreeSet<String>,
    /// Compute nodes leave the table, but their IDs are not given to others.
    highest_departed: u64,
    /// The most memory that a departed compute node had.
    departed_memory_mb: u64,
    removed: BTreeSet<NodeId>,
}

/// The node table and the roster at one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeRegistry {
    pub revision: Revision,
    pub table: NodeTable,
    pub roster: Roster,
}

impl Roster {
    pub const SETTING: &str = "roster";

    pub fn labels(&self, node: NodeId) -> &NodeLabels {
        static NONE: NodeLabels =
            NodeLabels { role: NodeRole::All, zone: None, tags: BTreeSet::new(), architecture: None };
        self.profiles.get(&node).map_or(&NONE, |profile| &profile.labels)
    }

    pub fn role(&self, node: NodeId) -> NodeRole {
        self.labels(node).role
    }

    pub fn zone(&self, node: NodeId) -> Option<&str> {
        self.labels(node).zone.as_deref()
    }

    /// How many of `nodes`, apart from `node`, fail together with it. A node without a zone fails alone.
    pub(crate) fn zone_mates(&self, node: NodeId, nodes: impl IntoIterator<Item = NodeId>) -> usize {
        let Some(zone) = self.zone(node) else { return 0 };
        nodes.into_iter().filter(|other| *other != node && self.zone(*other) == Some(zone)).count()
    }

    /// The nodes that set `key`, with their values.
    pub fn declarations<'a>(&'a self, key: &'a str) -> impl Iterator<Item = (NodeId, &'a String)> {
        self.profiles.iter().filter_map(move |(node, profile)| Some((*node, profile.settings.get(key)?)))
    }

    /// Whether `node` sets `key` to the cluster's value, or no node sets it.
    pub fn agrees(&self, node: NodeId, key: &str) -> bool {
        self.profiles.get(&node).and_then(|profile| profile.settings.get(key)) == self.settings.get(key)
    }

    /// Whether a member has `memory_mb` for containers, or a compute node had, so that another like it may come.
    pub fn expects_memory(&self, memory_mb: u64) -> bool {
        self.departed_memory_mb >= memory_mb || self.profiles.values().any(|profile| profile.memory_mb >= memory_mb)
    }

    pub fn set_profile(&mut self, node: NodeId, profile: NodeProfile) {
        self.profiles.insert(node, profile);
        self.settle();
    }

    fn settle(&mut self) {
        let keys: BTreeSet<&String> = self.profiles.values().flat_map(|profile| profile.settings.keys()).collect();
        self.settings = keys.into_iter().filter_map(|key| Some((key.clone(), self.next_value(key)?))).collect();
        let is_confirmed = |key: &&String| self.confirmed.contains(*key) || self.is_set_by_majority(key);
        self.confirmed = self.settings.keys().filter(is_confirmed).cloned().collect();
    }

    fn is_set_by_majority(&self, key: &str) -> bool {
        let counts = |node: &NodeId| self.role(*node).stores_data() && !self.removed.contains(node);
        let setting = self.declarations(key).filter(|(node, _)| counts(node)).count();
        2 * setting > self.profiles.keys().copied().filter(counts).count()
    }

    /// A value changes once all nodes that set it agree. Compute nodes count only if no other node sets it.
    fn next_value(&self, key: &str) -> Option<String> {
        let (storing, compute): (Vec<_>, Vec<_>) =
            self.declarations(key).partition(|(node, _)| self.role(*node).stores_data());
        let deciding = if storing.is_empty() { compute } else { storing };
        let (_, first) = *deciding.first()?;
        let is_disputed = deciding.iter().any(|(_, value)| *value != first);
        Some(self.settings.get(key).filter(|_| is_disputed).unwrap_or(first).clone())
    }
}

impl NodeRegistry {
    /// The members that may vote and hold shards.
    pub fn storage_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.table.members().map(|entry| entry.node).filter(|node| self.roster.role(*node).stores_data())
    }

    /// The members that were not evicted.
    pub fn active_members(&self) -> impl Iterator<Item = &NodeEntry> {
        self.table.members().filter(|entry| !self.roster.evicted.contains(&entry.node))
    }

    pub fn next_id(&self) -> NodeId {
        self.table.next().max(NodeId(self.roster.highest_departed + 1))
    }

    pub fn is_removed(&self, node: NodeId) -> bool {
        self.table.get(node).is_some_and(|entry| entry.removed)
    }

    /// Records that `node` has removed itself.
    pub fn mark_left(&mut self, node: NodeId) {
        self.table.0.iter_mut().filter(|entry| entry.node == node).for_each(|entry| LEFT.clone_into(&mut entry.ticket));
    }

    /// Whether `node` has removed itself, and so may return as a new member.
    pub fn has_left(&self, node: NodeId) -> bool {
        self.table.get(node).is_some_and(|entry| entry.removed && entry.ticket == LEFT)
    }

    /// Deletes the member `node` if it is a compute node, unless stored data needs its settings. Unlike a removed
    /// node, it may rejoin.
    pub fn depart(&mut self, node: NodeId) {
        if self.roster.role(node).stores_data() || self.table.get(node).is_none_or(|entry| entry.removed) {
            return;
        }
        if !self.roster.needed_settings(node).is_empty() {
            return;
        }
        self.table.0.retain(|entry| entry.node != node);
        let memory_mb = self.roster.profiles.remove(&node).map_or(0, |profile| profile.memory_mb);
        self.roster.departed_memory_mb = self.roster.departed_memory_mb.max(memory_mb);
        self.roster.highest_departed = self.roster.highest_departed.max(node.0);
    }

    /// Derives the rest of the roster after a change. A removed node keeps its labels, because it may still vote.
    pub fn normalize(&mut self) {
        for entry in self.table.0.iter().filter(|entry| entry.removed) {
            self.roster.evicted.remove(&entry.node);
            if let Some(profile) = self.roster.profiles.get_mut(&entry.node) {
                self.roster.removed.insert(entry.node);
                *profile = NodeProfile { labels: profile.labels.clone(), ..NodeProfile::default() };
            }
        }
        self.roster.settle();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl NodeRegistry {
        /// One node for each letter of `zones`, where `-` stands for no zone.
        pub fn in_zones(zones: &str) -> Self {
            let mut registry = Self { revision: Revision(0), table: NodeTable::default(), roster: Roster::default() };
            zones.chars().for_each(|zone| _ = registry.add(NodeRole::All, zone));
            registry
        }

        pub fn add(&mut self, role: NodeRole, zone: char) -> NodeId {
            let (node, text) = (self.next_id(), String::new);
            self.table.0.push(NodeEntry { node, name: text(), address: text(), ticket: text(), removed: false });
            let labels = NodeLabels { role, zone: (zone != '-').then(|| zone.to_string()), ..NodeLabels::default() };
            self.roster.profiles.insert(node, NodeProfile { labels, ..NodeProfile::default() });
            node
        }
    }

    #[test]
    fn a_setting_changes_once_the_files_agree_and_ends_with_the_last_file() {
        let mut registry = NodeRegistry::in_zones("---");
        registry.add(NodeRole::Compute, '-');
        for (node, value, stored) in [
            (1, Some("x"), Some("x")),
            (2, Some("x"), Some("x")),
            (4, Some("z"), Some("x")),
            (1, Some("y"), Some("x")),
            (2, Some("y"), Some("y")),
            (1, None, Some("y")),
            (2, None, Some("z")),
            (4, None, None),
            (3, Some("x"), Some("x")),
        ] {
            let settings = value.map(|value| ("key".to_owned(), value.to_owned())).into_iter().collect();
            let profile = NodeProfile { settings, ..registry.roster.profiles[&NodeId(node)].clone() };
            registry.roster.set_profile(NodeId(node), profile);
            assert_eq!(registry.roster.settings.get("key").map(String::as_str), stored, "{node} sets {value:?}");
        }
        registry.table.0[2].removed = true;
        registry.normalize();
        assert_eq!(registry.roster.settings, SettingValues::new());
    }

    #[test]
    fn the_last_compute_node_with_a_parameter_key_stays() {
        let mut registry = NodeRegistry::in_zones("-");
        let nodes = [(); 2].map(|()| registry.add(NodeRole::Compute, '-'));
        for node in nodes {
            let settings = [(format!("{KEY_SETTING}a"), "x".to_owned())].into();
            registry.roster.set_profile(node, NodeProfile { settings, ..registry.roster.profiles[&node].clone() });
        }
        nodes.into_iter().for_each(|node| registry.depart(node));
        assert_eq!(nodes.map(|node| registry.table.get(node).is_some()), [false, true]);
    }

    #[test]
    fn only_a_compute_node_departs_and_its_id_is_not_reused() {
        let mut registry = NodeRegistry::in_zones("-");
        let compute = registry.add(NodeRole::Compute, 'a');
        [NodeId(1), compute].into_iter().for_each(|node| registry.depart(node));
        assert_eq!((registry.table.0.len(), registry.roster.profiles.len(), registry.next_id()), (1, 1, NodeId(3)));
    }
}
