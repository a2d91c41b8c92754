//! The [delayed calls](protocol::delay) of a shard. Their payloads are in [`Work`](super::Work), as those of dead letters
//! are, so that a call which becomes due is not copied.

use protocol::{
    ActivationId,
    delay::{DelayedCall, DelayedSize},
    names::EntityName,
};
use serde::{Deserialize, Serialize};

use super::define::{KeySpace, key_space};
use crate::keys::{KeyReader, KeyWriter};

/// The delayed calls of one namespace, which has at least one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayedQueue {
    pub size: DelayedSize,
    /// The call that is due first. Scans begin there, and so pass over no tombstones of earlier calls.
    pub first: ActivationId,
}

key_space!(
    /// The calls that wait, in the order of their due times.
    DelayedCalls = 0x53: (EntityName, ActivationId) => DelayedCall,
    |key, out| { out.text(key.0.as_str()).id(&key.1); }, |from| Some((from.name()?, from.id()?)));
key_space!(
    /// The summary of each namespace's [`DelayedCalls`].
    DelayedQueues = 0x54: EntityName => DelayedQueue,
    |key, out| out.rest(key.as_str()), |from| EntityName::new(from.rest()?).ok());
key_space!(
    /// The namespaces by the due time of their first call. One with a full backlog therefore costs the timer one key.
    DelayTimers = 0x55: (u64, EntityName) => (),
    |key, out| { out.u64(key.0).text(key.1.as_str()); }, |from| Some((from.u64()?, from.name()?)));
