//! Accepted work as its shard stores it: one versioned envelope, in which every property has a field.
//!
//! The [older formats](legacy) of levels 1 and 2 stay readable for good:
//! a dead letter may be redriven years after it was written. To add a field, add a variant to [`Versioned`].

mod legacy;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    ActivationId, FullyQualifiedName,
    call::{ActionCall, Caller, Version, legacy::StoredLineage},
    codec::{self, DecodeError},
    flow::Flow,
    map::{ItemTerms, SharedParameters},
    ordering::OrderingTerms,
    retry::RetryTerms,
    task::Task,
    trace::TraceContext,
};

/// The first byte of an encoded envelope. No older format begins with it.
const TAG: u8 = 0x82;

#[derive(Serialize, Deserialize)]
enum Versioned<T> {
    V1(T),
    /// From feature level 4.
    Ordered(OrderingTerms, T),
}

impl<T> Versioned<T> {
    fn into_parts(self) -> (Option<OrderingTerms>, T) {
        match self {
            Self::V1(rest) => (None, rest),
            Self::Ordered(ordering, rest) => (Some(ordering), rest),
        }
    }
}

/// The payload of one unfinished activation or dead letter.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Envelope {
    /// Set for the work as it was accepted with a key. The shard itself passes the key on to steps and redrives.
    #[serde(skip)]
    pub ordering: Option<OrderingTerms>,
    /// `apply` reads only this and `ordering`. They are first, so that the rest need not be decoded.
    pub terms: Option<RetryTerms>,
    /// `None` for work that starts with its acceptance and has no retries: no node ever reads it back.
    pub work: Option<Work>,
}

/// What to run, for whom, and with which input.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Work {
    /// The id at acceptance, which sealed input is bound to. Retries and redrives run under other ids.
    pub id: ActivationId,
    /// The name under which the action is stored, or for [`Version::Unresolved`] the name that a flow invoked.
    pub action: FullyQualifiedName,
    /// The package binding that the action was invoked through.
    pub binding: Option<FullyQualifiedName>,
    pub version: Version,
    pub caller: Caller,
    pub lineage: StoredLineage,
    pub trace: Option<TraceContext>,
    pub cause: Option<ActivationId>,
    pub received_ms: u64,
    pub extra_logging: bool,
    pub input: Input,
    /// The position of the sequence or composition that the work is a step of.
    pub flow: Option<Arc<Flow>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Input {
    /// As in [`ActionCall`]. A sealed `init_env` is the JSON array of its pairs.
    Own { arguments: Guarded<String>, init_env: Guarded<Vec<(String, String)>> },
    /// The [input](crate::work::FireInput) that all activations of this fire share.
    Fire(ActivationId),
    /// The command of a task, whose action is an app. From feature level 4.
    Task(Arc<Task>),
    /// The JSON object `arguments`, over the `parameters` of the map that accepted the work. From feature level 5.
    Map { parameters: Option<SharedParameters>, arguments: String },
    /// The same for an item from feature level 6, whose parameters only its map stores.
    Item { terms: ItemTerms, arguments: String },
    /// Like [`Self::Own`], for a [delayed call](crate::delay). It holds none of the action's parameters, and the ID of its
    /// work carries the due time. From feature level 7.
    Delayed { arguments: Guarded<String>, init_env: Guarded<Vec<(String, String)>> },
}

/// A value that is encrypted with the data key if it may hold credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guarded<T> {
    Plain(T),
    Sealed(#[serde(with = "codec::bytes")] Vec<u8>),
}

impl Envelope {
    pub fn encode(mut self) -> Vec<u8> {
        if self == Self::default() {
            return Vec::new();
        }
        let versioned = match self.ordering.take() {
            Some(ordering) => Versioned::Ordered(ordering, self),
            None => Versioned::V1(self),
        };
        let mut bytes = codec::encode_behind(1, &versioned);
        bytes[0] = TAG;
        bytes
    }

    /// Reads the bytes of any level.
    ///
    /// # Errors
    /// [`DecodeError`] unless they came from [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        match bytes {
            [TAG, rest @ ..] => {
                let (ordering, envelope) = codec::decode::<Versioned<Self>>(rest)?.into_parts();
                Ok(Self { ordering, ..envelope })
            }
            _ => legacy::decode(bytes),
        }
    }
}

/// The terms in `bytes` of any level, without decoding the work.
pub(crate) fn terms(bytes: &[u8]) -> Option<RetryTerms> {
    match bytes {
        [TAG, rest @ ..] => codec::decode_prefix::<Versioned<_>>(rest).ok()?.into_parts().1,
        _ => RetryTerms::detach(bytes).0,
    }
}

/// [`Envelope::ordering`] in `bytes` of any level, without decoding the work.
pub fn ordering(bytes: &[u8]) -> Option<OrderingTerms> {
    let [TAG, rest @ ..] = bytes else { return None };
    codec::decode_prefix::<Versioned<()>>(rest).ok()?.into_parts().0
}

impl Work {
    /// `call` with `input` in place of its own.
    pub fn new(call: &ActionCall, input: Input, flow: Option<Arc<Flow>>) -> Self {
        Self {
            id: call.activation_id,
            action: call.action.clone(),
            binding: call.binding.clone(),
            version: call.version,
            caller: call.caller(),
            lineage: StoredLineage::new(&call.lineage),
            trace: call.lineage.trace,
            cause: call.cause,
            received_ms: call.received_ms,
            extra_logging: call.extra_logging,
            input,
            flow,
        }
    }

    /// The invocation without its input.
    pub fn call(&self) -> ActionCall {
        let lineage = self.lineage.with_trace(self.trace);
        ActionCall {
            binding: self.binding.clone(),
            cause: self.cause,
            received_ms: self.received_ms,
            extra_logging: self.extra_logging,
            ..ActionCall::new(self.id, self.action.clone(), self.version, self.caller.clone(), lineage)
        }
    }
}
