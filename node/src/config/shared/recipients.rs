//! For whom a manual backup is encrypted.
//!
//! Nodes declare their `backups.recipients` in the roster, which are public keys. So a backup finds them on a node whose
//! file has none, and in the data directory of a stopped node.

use std::collections::BTreeSet;

use protocol::NodeId;
use whisp_cluster::roster::Roster;

use super::UNSET;
use crate::{
    backup_encryption::{Recipient, parse_recipients},
    config::NodeConfig,
};

/// Its value is the sorted keys, separated by spaces.
pub(crate) const KEY: &str = "backups.recipients";

/// Why a backup would not be encrypted as the operator has configured it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnknownRecipients {
    #[error("this node has no backups.recipients, and the other nodes have different ones")]
    Disputed,
    #[error("the cluster has backups.recipients, but only in the files of nodes that last ran an earlier release")]
    Undeclared,
    #[error("this release cannot read the cluster's backups.recipients: {0}")]
    Unreadable(String),
}

/// The entry of a node's profile, if the node has recipients.
pub(super) fn declared(config: &NodeConfig) -> Option<(String, String)> {
    let keys: BTreeSet<String> = config.backup_recipients.iter().map(ToString::to_string).collect();
    (!keys.is_empty()).then(|| (KEY.to_owned(), Vec::from_iter(keys).join(" ")))
}

/// The recipients of `node`, or else those on which the others agree. Empty if no member has any.
pub(crate) fn of(roster: &Roster, node: Option<NodeId>) -> Result<Vec<Recipient>, UnknownRecipients> {
    let own = roster.declarations(KEY).find(|(other, _)| Some(*other) == node);
    let values: BTreeSet<&String> = match own {
        Some((_, value)) => [value].into(),
        None => roster.declarations(KEY).map(|(_, value)| value).collect(),
    };
    match values.first() {
        Some(_) if values.len() > 1 => Err(UnknownRecipients::Disputed),
        Some(value) => parse_recipients(value.split(' ')).map_err(UnknownRecipients::Unreadable),
        // Up to 0.7.0, a node declared only a fingerprint of its section, which had to have recipients.
        None if roster.declarations("backups").any(|(_, value)| value != UNSET) => Err(UnknownRecipients::Undeclared),
        None => Ok(Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use whisp_cluster::roster::NodeProfile;

    use super::*;
    use crate::backup_encryption::generate;

    #[test]
    fn a_backup_is_unencrypted_only_if_no_member_has_recipients() {
        let [a, b] = [(); 2].map(|()| generate().1.to_string());
        let (a, b, nothing, earlier) = (a.as_str(), b.as_str(), ("backups", UNSET), ("backups", "fingerprint 01"));
        // What nodes 1 to 3 declare, and the recipients of a backup on node 1.
        for (declarations, expected) in [
            ([nothing, nothing, nothing], Ok("")),
            ([nothing, (KEY, a), earlier], Ok(a)),
            ([(KEY, b), (KEY, a), (KEY, a)], Ok(b)),
            ([nothing, (KEY, a), (KEY, b)], Err(UnknownRecipients::Disputed)),
            ([nothing, nothing, earlier], Err(UnknownRecipients::Undeclared)),
        ] {
            let mut roster = Roster::default();
            for (node, (key, value)) in (1..).zip(declarations) {
                let settings = [(key.to_owned(), value.to_owned())].into();
                roster.set_profile(NodeId(node), NodeProfile { settings, ..NodeProfile::default() });
            }
            let found =
                of(&roster, Some(NodeId(1))).map(|keys| keys.iter().map(ToString::to_string).collect::<String>());
            assert_eq!(found, expected.map(str::to_owned), "{declarations:?}");
        }
    }
}
