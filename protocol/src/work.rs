//! Accepted work that belongs to a trigger fire or to a [flow](crate::flow), and the shard ops that create it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    Activation, ActivationId, RawJson, SessionId,
    call::ActionCall,
    codec::{self, DecodeError},
    command::Finish,
    flow::Flow,
    retry::RetryTerms,
};

/// The payload of an accepted activation, as its shard stores it below feature level 3.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum StoredWork {
    /// A direct invocation.
    Action(ActionCall),
    /// The action of a rule. `work` has no arguments: they come from the [`FireInput`] of `fire`.
    Rule { work: ActionCall, fire: ActivationId },
    /// A step of a flow. `work` has no arguments: they are encrypted with the data key, because they may contain the
    /// caller's `authorization` header.
    Step {
        work: ActionCall,
        #[serde(with = "codec::bytes")]
        sealed_arguments: Vec<u8>,
        flow: Arc<Flow>,
    },
}

/// The first byte of an encoded [`StoredWork`]. A bare [`ActionCall`] begins with [`codec::VERSION`] instead.
const TAGGED: u8 = 0x80;

impl StoredWork {
    /// Encodes a direct invocation as a bare [`ActionCall`], which is all that feature level 1 can read.
    pub fn encode(&self) -> Vec<u8> {
        if let Self::Action(work) = self {
            return codec::encode(work);
        }
        let mut bytes = codec::encode_behind(1, self);
        bytes[0] = TAGGED;
        bytes
    }

    /// # Errors
    /// [`DecodeError`] unless `bytes` came from [`Self::encode`], with or without [`RetryTerms`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (_, bytes) = RetryTerms::detach(bytes);
        match bytes {
            [TAGGED, rest @ ..] => codec::decode(rest),
            _ => codec::decode(bytes).map(Self::Action),
        }
    }
}

/// An activation that an op accepts on behalf of the op's session.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewWork {
    /// An encoded [`Envelope`](crate::envelope::Envelope). `apply` reads only its [`RetryTerms`].
    #[serde(with = "codec::bytes")]
    pub work: Vec<u8>,
    /// As [`Accept::if_lost`](crate::command::Accept::if_lost).
    pub if_lost: Activation,
    /// The session already holds a container for it.
    pub started: bool,
}

/// Records a trigger fire and accepts the activations of its rules, all or nothing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Fire {
    /// The trigger's record, whose result is the payload. Its session owns the activations.
    pub trigger: Finish,
    /// As in [`FireInput`].
    pub parameters: RawJson,
    #[serde(with = "codec::bytes")]
    pub sealed_headers: Vec<u8>,
    pub activations: Vec<NewWork>,
    /// Refused if the namespace already has this many unfinished activations.
    pub backlog_limit: u32,
}

/// The input that the activations of one fire share. Stored once, until the last of them ends.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FireInput {
    /// The trigger's parameters, as a JSON object.
    pub parameters: RawJson,
    /// The value of `__ow_headers`, encrypted with the data key because it contains the caller's key.
    #[serde(with = "codec::bytes")]
    pub sealed_headers: Vec<u8>,
    pub payload: RawJson,
}

/// A step of a flow.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Step {
    pub work: NewWork,
    /// The records of the enclosing sequences and compositions, the innermost first. They fail if the step is lost.
    pub enclosing: Vec<Activation>,
}

/// Makes a flow durable at its current step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AcceptStep {
    pub owner: SessionId,
    pub step: Step,
    /// As in [`Fire`].
    pub backlog_limit: u32,
}

/// Finishes a step and accepts the next, all or nothing. Does nothing if `current` has already ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Advance {
    pub session: SessionId,
    /// The step that ended, or the flow itself if it is replaced by its first step.
    pub current: ActivationId,
    /// The records of the step and of the flows that end with it, the innermost first. A record without a result has
    /// that of its predecessor, so that a large result is in the entry only once.
    pub finished: Vec<Finish>,
    /// Not subject to the backlog limit.
    pub next: Option<Step>,
}

#[cfg(test)]
pub(crate) mod tests;
