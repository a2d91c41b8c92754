//! Which shared settings end when a node is removed, and whether the cluster would miss them.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use protocol::NodeId;
use whisp_admin_api::enumerate;
use whisp_cluster::roster::Roster;

use super::{AT_START, LIVE, UNSET, defaults};

/// Reviews the removal of one node, and remembers what it ends.
pub(crate) struct SettingsReview {
    node: NodeId,
    ended: Mutex<BTreeSet<String>>,
}

impl SettingsReview {
    pub fn new(node: NodeId) -> Self {
        Self { node, ended: Mutex::default() }
    }

    /// The error names the settings that stored data needs, and those that would return to their defaults on other nodes.
    pub fn check(&self, before: &Roster, after: &Roster) -> Result<(), String> {
        let ended = || before.settings.keys().filter(|key| ends(before, after, self.node, key));
        let mut needed = BTreeSet::from_iter(before.needed_settings(self.node));
        needed.extend(ended().filter(|key| is_missed(before, after, key)).cloned());
        *self.ended.lock() = ended().chain(&needed).cloned().collect();
        if needed.is_empty() {
            return Ok(());
        }
        Err(format!("the cluster depends on its {}, which no other member has", enumerate(needed.into_iter())))
    }

    /// Logs and returns the keys that the last check found. Call it once the node is removed.
    pub fn report(self) -> Vec<String> {
        let ended = self.ended.into_inner();
        for key in &ended {
            tracing::warn!(node = %self.node, key, "a shared setting ends with the node that had it");
        }
        ended.into_iter().collect()
    }
}

/// Whether `node` sets `key`, and is either the last to do so or the reason for the cluster's value.
fn ends(before: &Roster, after: &Roster, node: NodeId, key: &str) -> bool {
    let is_set = before.declarations(key).any(|(other, value)| other == node && value != UNSET);
    let changes = before.agrees(node, key) && before.settings.get(key) != after.settings.get(key);
    is_set && (is_unset(after, key) || changes)
}

/// Whether the end of `key` changes the other nodes in a way that no file asks for. Of the keys that nodes only compare,
/// `backups` alone works for the whole cluster.
fn is_missed(before: &Roster, after: &Roster, key: &str) -> bool {
    let adoptable = LIVE.iter().chain(AT_START).find(|adoptable| adoptable.name == key);
    let default = adoptable.map(|adoptable| (adoptable.get)(&defaults()));
    is_unset(after, key) && default.map_or(key == "backups", |default| before.settings.get(key) != Some(&default))
}

fn is_unset(roster: &Roster, key: &str) -> bool {
    roster.declarations(key).all(|(_, value)| value == UNSET)
}

#[cfg(test)]
mod tests {
    use whisp_cluster::roster::{NodeProfile, needed::RETENTION_DEFAULTS};

    use super::*;
    use crate::config::shared::RETENTION;

    const KEY: &str = "parameter_storage.keys.a";

    #[test]
    fn the_roster_knows_the_default_retentions() {
        for (name, default) in RETENTION_DEFAULTS {
            let key = LIVE.iter().find(|key| key.name == name).unwrap();
            assert_eq!((key.get)(&defaults()), default, "{name}");
        }
    }

    #[test]
    fn a_removal_names_what_it_ends_and_protects_what_the_cluster_needs() {
        // The values of nodes 1 and 2, the node to remove, and whether the key is named and the removal refused.
        for (key, values, removed, expected) in [
            ("gateway.max_apis", ["7", ""], 1, (true, true)),
            ("gateway.max_apis", ["7", "7"], 1, (false, false)),
            ("gateway.max_apis", ["7", "8"], 1, (true, false)),
            ("gateway.max_apis", ["7", "8"], 2, (false, false)),
            ("backups", [UNSET, "x"], 1, (false, false)),
            ("backups", [UNSET, "x"], 2, (true, true)),
            ("images.enabled", [UNSET, "x"], 2, (true, false)),
            (KEY, ["x", "x"], 1, (false, false)),
            (KEY, ["x", "y"], 1, (true, true)),
            (KEY, ["x", "y"], 2, (false, false)),
            (RETENTION, ["7d", ""], 1, (true, false)),
            (RETENTION, ["90d", "365d"], 2, (true, true)),
            ("versions.keep", ["99", ""], 1, (true, true)),
        ] {
            let mut before = Roster::default();
            for (node, value) in (1..).zip(values) {
                let settings = (!value.is_empty()).then(|| (key.to_owned(), value.to_owned())).into_iter().collect();
                before.set_profile(NodeId(node), NodeProfile { settings, ..NodeProfile::default() });
            }
            let mut after = before.clone();
            after.set_profile(NodeId(removed), NodeProfile::default());
            let review = SettingsReview::new(NodeId(removed));
            let is_refused = review.check(&before, &after).is_err();
            assert_eq!((review.report() == [key], is_refused), expected, "{key} {values:?} without {removed}");
        }
    }
}
