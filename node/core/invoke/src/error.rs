//! The errors of an invocation. A failed activation is not one of them.

use protocol::{ActivationId, messages};
use whisp_containers::{AcquireError, backend::CreateError};

/// Why a call that is in a deadlock with callers of its own action does not run.
const RECURSION: &str = "The call is part of a recursion that cannot finish: its callers \
    wait for it, and hold the memory or the instances that it needs.";

/// Accepted work in a recursion ends like that of an action whose container cannot start through the user's fault.
pub(crate) fn recursion_failure() -> AcquireError {
    CreateError::Developer(RECURSION.to_owned()).into()
}

/// Why an invocation has neither a result nor was accepted.
#[derive(Debug, Clone, thiserror::Error)]
pub enum InvocationError {
    /// Nothing ran.
    #[error("System is overloaded, try again later.")]
    Overloaded,
    /// Like `Overloaded`, with an explanation that is not for anonymous callers.
    #[error("System is overloaded, try again later. {0}")]
    NoMemory(String),
    /// Nothing ran: the forwarding node must schedule it again. Never sent to clients.
    #[error("Another node has capacity for the activation.")]
    SentBack,
    /// Nothing ran.
    #[error("Too many accepted activations wait in the namespace (count: {count}, allowed: {allowed}).")]
    BacklogFull { count: u32, allowed: u32 },
    /// Nothing ran: arguments and stored parameters together are more than an entry of the log.
    #[error(
        "{} A fire, and a call that is non-blocking, has a key or outlasts its wait in the queue, is stored first. It \
         can have 2 MB of arguments and parameters, even if limits.payload_size is higher.",
        messages::default_text(protocol::ErrorCode::TooLarge)
    )]
    TooLarge,
    /// Nothing ran.
    #[error("{}", messages::DISK_FULL)]
    NoSpace,
    /// Nothing ran.
    #[error("{}", messages::OVER_DISK_SHARE)]
    OverDiskShare,
    /// Nothing ran: the outbox might have no space for its record.
    #[error("{}", messages::RECORDS_WAIT)]
    RecordsWait,
    /// Nothing ran.
    #[error("The activation could not be recorded: {0}")]
    NotRecorded(String),
    /// It runs, and may end without a record.
    #[error("The activation {0} is still running, not yet recorded.")]
    StillRunning(ActivationId),
    /// Nothing ran.
    #[error("{}", messages::NODE_STOPS)]
    Stopping,
    /// Nothing ran.
    #[error(
        "The action or its namespace has too many dead letters (count: {} of {}, bytes: {} of {}). Redrive or purge them.",
        size.count, limit.count, size.bytes, limit.bytes
    )]
    DeadLettersFull { size: protocol::retry::DeadLetterSize, limit: protocol::retry::DeadLetterSize },
    /// Nothing ran.
    #[error(
        "The namespace has too many delayed calls (count: {} of {}, bytes: {} of {}). Cancel some, wait until they start, or ask for a higher `delayed_calls.max_count` or `max_size`.",
        size.count, limit.count, size.bytes, limit.bytes
    )]
    DelayedCallsFull { size: protocol::delay::DelayedSize, limit: protocol::delay::DelayedSize },
    /// Nothing ran, because of the request's idempotency key.
    #[error(transparent)]
    Key(protocol::idempotency::KeyRefusal),
    /// Nothing ran, because of the work that its ordering key already has.
    #[error(transparent)]
    Ordering(Box<protocol::ordering::OrderingRefusal>),
    /// No component ran, because a web request has a name that its flow does not take from outside.
    #[error("{0}")]
    RefusedInput(&'static str),
    /// Nothing ran.
    #[error("{RECURSION}")]
    Recursion,
    /// Nothing ran.
    #[error(
        "The call is nested more than {allowed} blocking calls deep, so it is probably an endless recursion. An operator \
         can raise activations.max_call_depth."
    )]
    TooDeep { allowed: u32 },
}

impl InvocationError {
    /// The text for the action's owner, if the call got 503 because the cluster lacked something to run it.
    pub fn shortage(&self) -> Option<String> {
        match self {
            Self::Overloaded | Self::NoMemory(_) | Self::NoSpace | Self::OverDiskShare | Self::RecordsWait => {
                Some(self.to_string())
            }
            Self::NotRecorded(_) => Some(messages::NOT_RECORDED.to_owned()),
            _ => None,
        }
    }
}

impl From<AcquireError> for InvocationError {
    fn from(error: AcquireError) -> Self {
        match error {
            AcquireError::ShuttingDown => Self::Stopping,
            _ => Self::Overloaded,
        }
    }
}
