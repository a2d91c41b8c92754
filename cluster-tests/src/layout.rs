//! The voters that a settled cluster has, given the roles and zones of its running nodes.

use std::collections::BTreeMap;

use serde_json::Value;

const SHARD_REPLICAS: usize = 3;
const META_VOTERS: usize = 5;

/// The zone of each running node that stores data, by its ID.
pub(crate) struct Layout(BTreeMap<u64, Option<String>>);

impl Layout {
    /// `list` is the output of `whisp node list --json`, in which earlier releases have neither roles nor zones.
    pub fn new(running: impl Iterator<Item = u64>, list: &[Value]) -> Self {
        let entries = running.map(|id| (id, list.iter().find(|node| node["id"] == id).unwrap_or(&Value::Null)));
        let storing = entries.filter(|(_, node)| node["role"] != "compute");
        Self(storing.map(|(id, node)| (id, node["zone"].as_str().map(str::to_owned))).collect())
    }

    pub fn shard_replicas(&self) -> usize {
        self.0.len().min(SHARD_REPLICAS)
    }

    /// Whether no zone needs to hold a majority of any group.
    pub fn tolerates_zone_loss(&self) -> bool {
        self.0.values().all(Option::is_some) && self.zone_sizes(self.0.keys()).len() >= SHARD_REPLICAS
    }

    /// Whether `group`, from `whisp status --json`, has the right number of voters in the right places.
    pub fn is_complete(&self, group: &Value) -> bool {
        let voters: Vec<u64> = group["voters"].as_array().into_iter().flatten().filter_map(Value::as_u64).collect();
        let wanted = if group["group"] == "meta" { self.meta_voters() } else { self.shard_replicas() };
        if voters.len() != wanted || !voters.iter().all(|voter| self.0.contains_key(voter)) {
            return false;
        }
        !self.tolerates_zone_loss() || self.zone_sizes(voters.iter()).iter().all(|size| 2 * size < wanted)
    }

    fn meta_voters(&self) -> usize {
        let per_zone = if self.tolerates_zone_loss() { META_VOTERS / 2 } else { META_VOTERS };
        let candidates: usize = self.zone_sizes(self.0.keys()).into_iter().map(|size| size.min(per_zone)).sum();
        let voters = candidates.clamp(1, META_VOTERS);
        voters - usize::from(voters.is_multiple_of(2))
    }

    fn zone_sizes<'n>(&self, nodes: impl Iterator<Item = &'n u64>) -> Vec<usize> {
        let mut sizes = BTreeMap::new();
        for node in nodes {
            *sizes.entry(&self.0[node]).or_insert(0) += 1;
        }
        sizes.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each character is a node: a letter is its zone, `-` has none, and `*` is a compute node.
    fn is_complete(nodes: &str, group: &str, voters: &[u64]) -> bool {
        let entry = |(id, node): (u64, char)| match node {
            '-' => json!({ "id": id }),
            '*' => json!({ "id": id, "role": "compute" }),
            zone => json!({ "id": id, "role": "all", "zone": zone }),
        };
        let list: Vec<Value> = (1..).zip(nodes.chars()).map(entry).collect();
        Layout::new(1..=list.len() as u64, &list).is_complete(&json!({ "group": group, "voters": voters }))
    }

    #[test]
    fn compute_nodes_do_not_vote() {
        assert!(is_complete("---**", "meta", &[1, 2, 3]));
        assert!(!is_complete("-----", "meta", &[1, 2, 3]));
        assert!(!is_complete("---**", "shard 0", &[1, 2, 4]));
        assert!(is_complete("-**", "shard 0", &[1]));
    }

    #[test]
    fn none_of_three_zones_has_a_majority() {
        assert!(!is_complete("abca", "shard 0", &[1, 2, 4]));
        assert!(is_complete("abba", "shard 0", &[1, 2, 4]));
        assert!(is_complete("abcaa", "meta", &[1, 2, 3]));
        assert!(is_complete("abcaba", "meta", &[1, 2, 3, 4, 5]));
        assert!(!is_complete("abcaba", "meta", &[1, 2, 3, 4, 6]));
    }
}
