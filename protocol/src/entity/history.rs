//! The earlier versions of an action, and its canary.
//!
//! The current version is the action's entity. An update copies the entity and its inline code to [`archive_keys`] and
//! lists them in the action's [`History`], in the same transaction. Deleting the entity deletes all of these.

use serde::{Deserialize, Serialize};

use super::version::SemVer;
use crate::{
    command::MetaKey,
    document::{Document, Table},
    ids::Revision,
    names::FullyQualifiedName,
};

/// The tables that hold earlier versions: their entities, and their inline code.
pub const ARCHIVE_TABLES: [Table; 2] = [Table::ARCHIVED_ACTIONS, Table::ARCHIVED_CODE];

/// The index of an action's earlier versions, stored under the action's name. Absent if there are none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// Newest first.
    pub versions: Vec<VersionId>,
    pub canary: Option<Canary>,
}

impl Document for History {
    const TABLE: Table = Table::ACTION_HISTORIES;
}

/// Identifies one version. Clients may set the version number, so only the revision is unique.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionId {
    /// The revision that the entity had while this version was current.
    pub revision: Revision,
    pub version: SemVer,
}

/// A split of invocations between the current version, called the candidate, and an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Canary {
    /// One of [`History::versions`].
    pub stable: VersionId,
    /// The percentage of invocations that run the candidate.
    pub weight: u8,
    /// When these two versions were first paired, in milliseconds since the epoch.
    pub started_ms: u64,
}

/// The keys of an earlier version: of its encoded [`Entity`](super::Entity), and of its raw inline code.
pub fn archive_keys(name: &FullyQualifiedName, revision: Revision) -> [MetaKey; 2] {
    ARCHIVE_TABLES.map(|table| MetaKey::Document(table, format!("{}{}", archive_prefix(name), revision.0)))
}

/// The prefix of the keys of all earlier versions of `name`. No name contains `#`.
pub fn archive_prefix(name: &FullyQualifiedName) -> String {
    format!("{name}#")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EntityName, codec, command::MetaOp};

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
    }

    #[test]
    fn stored_bytes_are_frozen() {
        let stable = VersionId { revision: Revision(7), version: SemVer::FIRST };
        let history = History { versions: vec![stable], canary: Some(Canary { stable, weight: 10, started_ms: 9 }) };
        let id = "0700000000000000000000000000000001000000";
        assert_eq!(hex(&codec::encode(&history)), format!("010100000000000000{id}01{id}0a0900000000000000"));

        let copy = MetaOp::Copy { from: MetaKey::Setting("a".into()), to: MetaKey::Setting("b".into()) };
        assert_eq!(hex(&codec::encode(&copy)), "01030000000500000001000000000000006105000000010000000000000062");

        let keys = archive_keys(&FullyQualifiedName::parse("ns/p/a").unwrap(), Revision(7));
        assert_eq!(keys, [14, 15].map(|table| MetaKey::Document(Table(table), "ns/p/a#7".into())));
    }

    #[test]
    fn the_separator_is_illegal_in_names() {
        assert!(EntityName::new("a#1").is_err());
    }
}
