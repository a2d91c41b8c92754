//! Calls that forward activations to another node.

use serde::{Deserialize, Serialize};

use super::{Call, PeerCall, gossip::NodeLoad};
use crate::{
    activation::Activation,
    call::ActionCall,
    flow::Flow,
    ids::{ActivationId, ShardId},
    task::Task,
};

/// Runs an activation on the receiver, with exactly the revision that `work` names.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunHere {
    pub work: ActionCall,
    /// The index of `meta` that the sender has applied, so that the receiver's view of the action is as recent.
    pub applied: u64,
    /// How much longer the caller, or the owner of accepted work, will wait, in milliseconds.
    pub wait_ms: u64,
    /// Set after several nodes have declined. The receiver must queue the work before it may return
    /// [`RunOutcome::Elsewhere`].
    pub must_stay: bool,
    /// For accepted work: the shard that grants its start, and its attempt. `None` if a caller waits for the result.
    pub accepted: Option<(ShardId, u32)>,
}

impl PeerCall for RunHere {
    const CALL: Call = Call::RUN_HERE;
    type Answer = RanHere;
}

/// [`RunHere`] for a step of a flow. If the step is or becomes accepted work, the receiver continues the flow.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunStep {
    pub run: RunHere,
    pub flow: Flow,
}

impl PeerCall for RunStep {
    const CALL: Call = Call::RUN_STEP;
    type Answer = RanHere;
}

/// [`RunHere`] for a task, which is always accepted work.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunTask {
    pub run: RunHere,
    pub task: Task,
}

impl PeerCall for RunTask {
    const CALL: Call = Call::RUN_TASK;
    type Answer = RanHere;
}

/// The outcome of a forwarded activation, and the receiver's current load.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RanHere {
    pub load: NodeLoad,
    pub outcome: RunOutcome,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RunOutcome {
    /// The activation ended, and its record is being stored. This copy has no logs.
    Done(Box<Activation>),
    /// The activation outlasted the caller's timeout. It is now accepted work, and will have a record.
    Accepted(ActivationId),
    /// The activation outlasted the caller's timeout, and may end without a record.
    StillRunning(ActivationId),
    /// Nothing ran, and the receiver cannot run the work.
    Bounced,
    /// Nothing ran, because another node appears to be a better choice.
    Elsewhere,
    /// Accepted work has started on the receiver, and will have a record.
    Started,
    /// Nothing ran, because the call is in a deadlock with its own callers. It needs feature level 7.
    Recursion,
}

/// Starts or stops draining the receiver. A draining node takes no new work and leads no group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    pub on: bool,
}

impl PeerCall for Drain {
    const CALL: Call = Call::DRAIN;
    type Answer = ();
}
