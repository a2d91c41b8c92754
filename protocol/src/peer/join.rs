//! How nodes find together.

use serde::{Deserialize, Serialize};

use super::{Lane, PeerCall};
use crate::ids::NodeId;

/// Is the receiver in a cluster? Asked by a node that is in none, and by a member to tell where it is now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Greet {
    /// Where the asker is reached.
    pub address: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Greeted {
    Member,
    /// It waits for others to found one, and is reached here.
    Waiting {
        address: String,
    },
}

impl PeerCall for Greet {
    const ID: u16 = 30;
    const LANE: Lane = Lane::Control;
    type Answer = Greeted;
}

/// May the asker found the cluster? Who said yes to one says no to every other, until that one gives up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Follow {
    pub founder: String,
    /// It found too few that follow it, and founds nothing.
    pub gives_up: bool,
}

impl PeerCall for Follow {
    const ID: u16 = 31;
    const LANE: Lane = Lane::Control;
    type Answer = bool;
}

/// A new node asks a member to let it in. Accepted at feature level 1 only: see [`super::level::VersionedJoin`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// Made by the asker for its data directory, so that asking again gives the same number.
    pub ticket: String,
    pub name: String,
    pub address: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    pub node: NodeId,
    pub cluster_id: String,
    /// What credentials are verified and sealed with.
    pub data_key: [u8; 32],
    /// Every member with its address.
    pub members: Vec<(NodeId, String)>,
}

impl PeerCall for Join {
    const ID: u16 = 32;
    const LANE: Lane = Lane::Control;
    /// `Err`: why not, for a person. It may be asked again.
    type Answer = Result<Joined, String>;
}
