//! The settings that stored data depends on. Only a forced removal may end one.

use protocol::NodeId;

use super::{KEY_SETTING, NodeProfile, Roster};

const RETENTION: &str = "activations.retention";
/// The keys that say how much data is kept, with their defaults. A test compares these with the configuration's.
pub const RETENTION_DEFAULTS: [(&str, &str); 3] = [(RETENTION, "7d"), ("maps.retention", "7d"), ("versions.keep", "0")];
const UNITS: [(&str, u64); 6] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1), ("", 1)];

impl Roster {
    /// The settings of `node` without which stored data would become unreadable or be deleted.
    pub fn needed_settings(&self, node: NodeId) -> Vec<String> {
        let mut after = self.clone();
        after.removed.insert(node);
        after.set_profile(node, NodeProfile::default());
        let mut needed = self.keys_only_on(node);
        for (key, default) in RETENTION_DEFAULTS {
            if after.kept(key, default) < self.kept(key, default) {
                needed.push(key.to_owned());
            }
        }
        needed
    }

    /// The keys with which the cluster keeps more data than it would by default.
    pub fn raised_retentions(&self) -> impl Iterator<Item = &'static str> {
        let raised = RETENTION_DEFAULTS.into_iter().filter(|(key, default)| self.kept(key, default) > amount(default));
        raised.map(|(key, _)| key)
    }

    /// The parameter keys that no member has apart from `node` and evicted ones.
    fn keys_only_on(&self, node: NodeId) -> Vec<String> {
        let others = || self.profiles.keys().filter(|other| **other != node && !self.evicted.contains(other));
        let own = self.settings.keys().filter(|key| key.starts_with(KEY_SETTING) && self.agrees(node, key));
        own.filter(|key| !others().any(|other| self.agrees(*other, key))).cloned().collect()
    }

    /// The amount in effect. Records get the longest value, and at least the default until the key is confirmed.
    fn kept(&self, key: &str, default: &str) -> Option<u64> {
        let mut values = vec![self.settings.get(key).map_or(default, String::as_str)];
        if key == RETENTION {
            values.extend(self.declarations(key).map(|(_, value)| value.as_str()));
            values.extend((!self.confirmed.contains(key)).then_some(default));
        }
        values.into_iter().filter_map(amount).max()
    }
}

/// A count, or a duration in milliseconds.
fn amount(text: &str) -> Option<u64> {
    UNITS.iter().find_map(|(unit, factor)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(*factor))
}
