//! Errors of proposals and of opening the groups.

use protocol::{ErrorCode, messages};
use raft_store::GroupId;

/// Why a proposal has no reply.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// Nothing was written.
    #[error("{what} ({0})", what = self.text())]
    NotLeader(String),
    /// Unlike [`Self::Timeout`], it leaves no write in doubt.
    #[error("{}", messages::READ_TIMEOUT)]
    ReadTimeout,
    #[error("not committed in time; the outcome is unknown")]
    Timeout,
    /// Backpressure: writes arrive faster than they commit, and the op was not proposed.
    #[error("proposal queue is full; nothing was proposed")]
    Busy,
    #[error("{bytes} bytes do not fit into one log entry")]
    TooLarge { bytes: usize },
    #[error("Raft group failed: {0}")]
    Fatal(String),
    #[error("the node is stopping")]
    Stopped,
}

impl ProposeError {
    /// Whether the error is transient, so that a retry may succeed. The proposal may already have been committed.
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::Timeout | Self::ReadTimeout | Self::Busy | Self::NotLeader(_))
    }

    /// The message for the client of a management request.
    pub fn text(&self) -> &'static str {
        match self {
            Self::ReadTimeout => messages::READ_TIMEOUT,
            Self::NotLeader(_) => messages::NO_LEADER,
            Self::Timeout => messages::NOT_CONFIRMED,
            Self::Busy => messages::WRITES_QUEUE,
            Self::TooLarge { .. } => messages::default_text(ErrorCode::TooLarge),
            Self::Stopped => messages::NODE_STOPS,
            Self::Fatal(_) => messages::default_text(ErrorCode::Unavailable),
        }
    }
}

/// Why the groups did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Open(#[from] raft_store::OpenError),
    #[error(transparent)]
    Store(#[from] raft_store::StoreError),
    #[error("failed to start group {group}: {reason}")]
    Group { group: GroupId, reason: String },
    #[error("failed to initialize cluster settings: {0}")]
    Settings(String),
}
