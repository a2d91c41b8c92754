//! The operations on an app. A version, task or secret is named by the index of the operation that made it.

use crate::operation::Index;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Its release command and its server each wait for a [`Self::Proceed`]. A canary gets all requests.
    Deploy {
        release: Option<Fate>,
        server: Fate,
        has_worker: bool,
        is_canary: bool,
    },
    /// Its server waits likewise.
    SetVariables {
        server: Fate,
    },
    Restart,
    Rollback,
    /// Lets the rollout's release command exit, or its server start.
    Proceed,
    CancelRollout,
    Promote,
    Abort,
    /// An update without a rollout. It is only tried during one.
    Update,
    Delete,
    Scale(usize),
    /// The command runs until [`Self::EndTask`].
    Run {
        fate: Fate,
        retries: u32,
    },
    EndTask(Index),
    CancelTask(TaskName),
    /// Redrives a task that became a dead letter because its app was deleted.
    RedriveOrphan(TaskName),
    /// Sets a schedule that ticks every second, and whose command never exits.
    Schedule,
    Unschedule,
    RotateSecret,
    /// Kills the node and starts it again.
    Crash,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Succeeds,
    Fails,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskName {
    Release(Index),
    Run(Index),
    Tick,
}
