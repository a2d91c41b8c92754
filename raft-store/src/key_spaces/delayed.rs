//! The [delayed calls](protocol::delay) of a shard. Their payloads are in [`Work`](super::Work), as those of dead letters
//! are, so that a call which becomes due is not copied.

use std::sync::Arc;

use protocol::{
    ActivationId,
    delay::{DelayedCall, DelayedSize},
    idempotency::KeyDigest,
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

/// The functions of one namespace whose due calls wait for a turn. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueQueue {
    /// All calls before this one are in [`DueByName`]. `None` if every call is.
    pub unsorted: Option<ActivationId>,
    /// The one that has waited longest for a turn is first.
    pub functions: Vec<DueFunction>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueFunction {
    /// As in [`DelayedCall::name`].
    pub name: Arc<str>,
    /// Its first call in [`DueByName`], where scans begin.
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
key_space!(
    /// Those [`DelayedCalls`] that have a key. From level 8, like all spaces that follow.
    CallsByKey = 0x56: (EntityName, KeyDigest) => ActivationId,
    |key, out| { out.text(key.0.as_str()).u128(key.1.0); }, |from| Some((from.name()?, KeyDigest(from.u128()?))));
key_space!(
    /// The reverse of [`CallsByKey`].
    DelayKeys = 0x57: ActivationId => KeyDigest, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The summary of each namespace's [`DueByName`].
    DueQueues = 0x90: EntityName => DueQueue,
    |key, out| out.rest(key.as_str()), |from| EntityName::new(from.rest()?).ok());
key_space!(
    /// Those [`DelayedCalls`] that are due, by their function.
    DueByName = 0x91: (EntityName, Arc<str>, ActivationId) => (),
    |key, out| { out.text(key.0.as_str()).text(&key.1).id(&key.2); },
    |from| Some((from.name()?, from.text()?.into(), from.id()?)));
key_space!(
    /// The unfinished work that began as a delayed call, with the name of that call.
    WokenCalls = 0x92: ActivationId => Arc<str>, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The number of [`WokenCalls`] with one name, or without a name that of all in the namespace.
    WokenCounts = 0x93: (EntityName, Option<Arc<str>>) => u64,
    |key, out| out.text(key.0.as_str()).rest(key.1.as_deref().unwrap_or_default()),
    |from| Some((from.name()?, Some(from.rest()?).filter(|name| !name.is_empty()).map(Arc::from))));
