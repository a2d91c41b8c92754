//! The list of what a namespace without a user still has, and its text.

use std::collections::BTreeMap;

use protocol::EntityName;
use serde::{Deserialize, Serialize};

/// Kinds are plural nouns in snake case, so that a client can show those of a newer node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Leftovers {
    pub namespace: EntityName,
    /// The count of each kind that a purge removes; never zero.
    pub removable: BTreeMap<String, u64>,
    pub kept: Vec<Kept>,
    /// The nodes that may hold more, by name. Each reason continues "node 'name' ".
    #[serde(rename = "missingNodes")]
    pub missing_nodes: BTreeMap<String, String>,
}

/// Something that a purge cannot remove.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Kept {
    pub kind: String,
    /// `None` if it is not counted.
    pub count: Option<u64>,
    /// When it goes away, as a phrase.
    pub expires: String,
}

impl Leftovers {
    /// Such as `2 actions, 1 dead letter`.
    pub fn removable_text(&self) -> String {
        self.removable.iter().map(|(kind, count)| counted(kind, Some(*count))).collect::<Vec<_>>().join(", ")
    }

    pub fn kept_lines(&self) -> Vec<String> {
        self.kept.iter().map(|kept| format!("{}: {}", counted(&kept.kind, kept.count), kept.expires)).collect()
    }

    /// `None` if every node answered.
    pub fn missing_nodes_text(&self) -> Option<String> {
        let nodes: Vec<_> = self.missing_nodes.iter().map(|(name, reason)| format!("node '{name}' {reason}")).collect();
        (!nodes.is_empty())
            .then(|| format!("{}, and may still hold logs, records or usage of {}", nodes.join(", "), self.namespace))
    }

    /// All that is left, whether or not a purge removes it. `None` if there is nothing.
    pub fn inheritance_text(&self) -> Option<String> {
        let removable = (!self.removable.is_empty()).then(|| self.removable_text());
        let parts: Vec<String> = removable.into_iter().chain(self.kept_lines()).collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }
}

fn counted(kind: &str, count: Option<u64>) -> String {
    let noun = if kind == "apis" { "APIs".to_owned() } else { kind.replace('_', " ") };
    match count {
        None => noun,
        Some(1) => format!("1 {}", noun.strip_suffix('s').unwrap_or(&noun)),
        Some(count) => format!("{count} {noun}"),
    }
}
