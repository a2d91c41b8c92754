//! Activations that run on another node than the one that was asked.

use serde::{Deserialize, Serialize};

use super::{Lane, PeerCall, gossip::NodeLoad};
use crate::{
    activation::Activation,
    command::AcceptedWork,
    flow::Flow,
    ids::{ActivationId, ShardId},
};

/// Runs an activation on the node that gets this. Exactly the revision that `work` names.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunHere {
    pub work: AcceptedWork,
    /// Index of `meta` that the sender has applied: what it knows of the action is known there, too.
    pub applied: u64,
    /// How long the caller goes on waiting, or the owner of accepted work, in milliseconds.
    pub wait_ms: u64,
    /// Several nodes have sent it back: it is not to be answered with [`RunOutcome::Elsewhere`] before it has stood in line.
    pub must_stay: bool,
    /// Of accepted work: its shard, which grants its start, and its attempt. `None`: a caller waits for the result.
    pub accepted: Option<(ShardId, u32)>,
}

impl PeerCall for RunHere {
    const ID: u16 = 50;
    const LANE: Lane = Lane::Invocations;
    type Answer = RanHere;
}

/// [`RunHere`] for a step of a flow. If the step is or becomes accepted work, the receiver continues the flow.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunStep {
    pub run: RunHere,
    pub flow: Flow,
}

impl PeerCall for RunStep {
    const ID: u16 = 52;
    const LANE: Lane = Lane::Invocations;
    type Answer = RanHere;
}

/// What became of it, and how busy the node is now.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RanHere {
    pub load: NodeLoad,
    pub outcome: RunOutcome,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RunOutcome {
    /// It ended, and its record is on its way. Without logs.
    Done(Box<Activation>),
    /// It still ran when the caller's time was over, and ends in a record.
    Accepted(ActivationId),
    /// The same, but it may end without one.
    StillRunning(ActivationId),
    /// Nothing ran, and nothing can here.
    Bounced,
    /// Nothing ran: another node seems better for it.
    Elsewhere,
    /// Accepted work has started here, and ends in its record.
    Started,
}

/// From now on the node that gets this takes no new work and leads nothing, or does again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    pub on: bool,
}

impl PeerCall for Drain {
    const ID: u16 = 51;
    const LANE: Lane = Lane::Control;
    type Answer = ();
}
