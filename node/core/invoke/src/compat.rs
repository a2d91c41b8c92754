//! The released constructor and entry point. Callers match its error exhaustively, so that enum cannot grow with
//! [`InvocationError`].

use prometheus_client::registry::Registry;
use protocol::ActivationId;
use whisp_containers::AcquireError;

use crate::{
    Invocation, InvocationError, Invoked, Invoker, Parts, Setup, activations::dead_letters::DeadLetters,
    config::DEFAULT_DEAD_LETTERS,
};

impl Invoker {
    /// An invoker with the default limit of dead letters, and without tracing.
    pub fn new(parts: Parts) -> Self {
        let dead_letters =
            DeadLetters::register(parts.groups.clone(), DEFAULT_DEAD_LETTERS.into(), &mut Registry::default());
        Self::start(Setup {
            config: parts.config.clone().into(),
            parts,
            dead_letters,
            max_call_depth: crate::config::DEFAULT_MAX_CALL_DEPTH.into(),
            tracer: None,
            app_logs: None,
            grants: None,
            new_responder: None,
        })
    }

    /// Runs or accepts an invocation. The work continues if this future is dropped.
    ///
    /// # Errors
    /// [`InvokeError`]. A failed *activation* is no error: it is [`Invoked::Done`].
    pub async fn invoke(&self, invocation: Invocation) -> Result<Invoked, InvokeError> {
        Ok(self.invoke_admitted(self.admit(invocation), None).await?)
    }
}

/// Why an invocation has neither a result nor was accepted. Nothing ran, except with [`Self::StillRunning`].
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}", InvocationError::from(self.clone()))]
pub enum InvokeError {
    Overloaded,
    /// The forwarding node must schedule it again.
    SentBack,
    /// The namespace has too much unfinished work, or too many dead letters.
    BacklogFull {
        count: u32,
        allowed: u32,
    },
    /// The arguments and stored parameters exceed a Raft entry.
    TooLarge,
    NoSpace,
    /// The outbox might have no space for the record.
    RecordsWait,
    NotRecorded(String),
    /// The activation runs, and may end without a record.
    StillRunning(ActivationId),
    Stopping,
}

impl From<InvocationError> for InvokeError {
    fn from(error: InvocationError) -> Self {
        match error {
            InvocationError::Overloaded | InvocationError::NoMemory(_) => Self::Overloaded,
            InvocationError::SentBack => Self::SentBack,
            InvocationError::BacklogFull { count, allowed } => Self::BacklogFull { count, allowed },
            InvocationError::TooLarge => Self::TooLarge,
            InvocationError::NoSpace | InvocationError::OverDiskShare => Self::NoSpace,
            InvocationError::RecordsWait => Self::RecordsWait,
            InvocationError::NotRecorded(reason) => Self::NotRecorded(reason),
            InvocationError::StillRunning(id) => Self::StillRunning(id),
            InvocationError::Stopping => Self::Stopping,
            InvocationError::DeadLettersFull { size, limit } => {
                let clamp = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
                Self::BacklogFull { count: clamp(size.count), allowed: clamp(limit.count) }
            }
            InvocationError::DelayedCallsFull { .. } => Self::NotRecorded(error.to_string()),
            InvocationError::Ordering(refusal) => Self::NotRecorded(refusal.to_string()),
            InvocationError::RefusedInput(_) | InvocationError::Recursion | InvocationError::TooDeep { .. } => {
                Self::NotRecorded(error.to_string())
            }
            InvocationError::Key(refusal) => Self::NotRecorded(refusal.to_string()),
        }
    }
}

impl From<InvokeError> for InvocationError {
    fn from(error: InvokeError) -> Self {
        match error {
            InvokeError::Overloaded => Self::Overloaded,
            InvokeError::SentBack => Self::SentBack,
            InvokeError::BacklogFull { count, allowed } => Self::BacklogFull { count, allowed },
            InvokeError::TooLarge => Self::TooLarge,
            InvokeError::NoSpace => Self::NoSpace,
            InvokeError::RecordsWait => Self::RecordsWait,
            InvokeError::NotRecorded(reason) => Self::NotRecorded(reason),
            InvokeError::StillRunning(id) => Self::StillRunning(id),
            InvokeError::Stopping => Self::Stopping,
        }
    }
}

impl From<AcquireError> for InvokeError {
    fn from(error: AcquireError) -> Self {
        InvocationError::from(error).into()
    }
}
