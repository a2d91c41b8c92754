//! Holds, which retain the version of an action that serves a map.
//!
//! A hold has a copy of its version in the [archive](crate::entity::history), where blob collection, backups and quotas
//! find it. No history lists that copy, so it goes only with its hold or its action.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    ActivationId, FullyQualifiedName, Revision,
    command::MetaKey,
    document::Table,
    entity::{SemVer, history::archive_prefix},
};

/// The tables in which a hold has a document: an empty one that lists it, the entity, and the inline code.
pub const HOLD_TABLES: [Table; 3] = [Table::VERSION_HOLDS, Table::ARCHIVED_ACTIONS, Table::ARCHIVED_CODE];

/// The version that serves a map, as the map's shard stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldVersion {
    /// The name under which the action is stored.
    pub action: FullyQualifiedName,
    pub binding: Option<FullyQualifiedName>,
    /// Not [pinned](Revision::pinned).
    pub revision: Revision,
    pub version: SemVer,
    /// The index from which `meta` has the version and its hold. A backup of an earlier index cannot serve the map.
    pub taken_at: Revision,
}

/// Names the hold of one map, which is in the namespace of `action`. Its text is the key of the hold's documents.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HoldKey {
    pub action: FullyQualifiedName,
    pub revision: Revision,
    pub map: ActivationId,
}

impl HoldKey {
    /// `None` for any other key, such as that of a version in a history.
    pub fn parse(key: &str) -> Option<Self> {
        let (action, rest) = key.split_once('#')?;
        let (revision, map) = rest.split_once('@')?;
        Some(Self {
            action: FullyQualifiedName::parse(action).ok()?,
            revision: Revision(revision.parse().ok()?),
            map: map.parse().ok()?,
        })
    }

    /// The prefix of all holds on one version.
    pub fn prefix(action: &FullyQualifiedName, revision: Revision) -> String {
        format!("{}{}@", archive_prefix(action), revision.0)
    }

    /// In the order of [`HOLD_TABLES`].
    pub fn meta_keys(&self) -> [MetaKey; 3] {
        HOLD_TABLES.map(|table| MetaKey::Document(table, self.to_string()))
    }
}

impl fmt::Display for HoldKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", Self::prefix(&self.action, self.revision), self.map)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_key_is_frozen_and_differs_from_that_of_an_earlier_version() {
        let text = "me@example.org/p/a#7@01010101010101010101010101010101";
        let action = FullyQualifiedName::parse("me@example.org/p/a").unwrap();
        let key = HoldKey { action, revision: Revision(7), map: ActivationId::from_bytes([1; 16]) };
        assert_eq!(key.to_string(), text);
        assert_eq!(HoldKey::parse(text), Some(key));
        assert_eq!(HoldKey::parse("me@example.org/p/a#7"), None);
    }
}
