//! The accepted work of a shard: payloads, owners, fences and parents.

use std::sync::Arc;

use protocol::{Activation, ActivationId, SessionId, ids::NodeId, names::EntityName, work::FireInput};
use serde::{Deserialize, Serialize};

use super::define::{KeySpace, key_space};
use crate::keys::{KeyReader, KeyWriter};

/// Accepted work without its payload, so that starting it rewrites little. `legacy/unfinished.rs` encodes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnfinishedValue {
    pub namespace: EntityName,
    pub owner: Option<SessionId>,
    pub attempt: u32,
    pub started: Option<SessionId>,
    /// Whether it waits for earlier work with its ordering key. It then has no owner, and is at attempt 0.
    pub is_blocked: bool,
}

impl UnfinishedValue {
    pub fn unstarted(namespace: EntityName, owner: Option<SessionId>, attempt: u32) -> Self {
        Self { namespace, owner, attempt, started: None, is_blocked: false }
    }

    pub fn blocked(namespace: EntityName) -> Self {
        Self { is_blocked: true, ..Self::unstarted(namespace, None, 0) }
    }

    /// The session whose fencing affects the work: the one that started it, or else its owner.
    pub fn holder(&self) -> Option<SessionId> {
        self.started.or(self.owner)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkValue {
    #[serde(with = "protocol::codec::bytes")]
    pub work: Vec<u8>,
}

key_space!(
    /// Accepted work that has not ended.
    UnfinishedSpace = 0x21: ActivationId => UnfinishedValue,
    |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The payload of unfinished work. Only `apply/activations/payloads.rs` reads and writes this space and [`IfLost`].
    Work = 0x22: ActivationId => WorkValue, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The record that unfinished work gets if its node is lost.
    IfLost = 0x23: ActivationId => Activation, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The number of unfinished activations per namespace.
    Backlog = 0x24: EntityName => u32,
    |key, out| out.rest(key.as_str()), |from| EntityName::new(from.rest()?).ok());
key_space!(
    /// The highest fenced incarnation of each node.
    Fences = 0x25: NodeId => u64, |key, out| { out.u64(key.0); }, |from| from.u64().map(NodeId));
key_space!(
    /// Unfinished work by its holder. From feature level 3, granting a start replaces the value with the time, a `u64` of
    /// milliseconds since the epoch.
    Holders = 0x26: (SessionId, ActivationId) => (),
    |key, out| { out.session(key.0).id(&key.1); }, |from| Some((from.session()?, from.id()?)));

/// The parent of an unfinished activation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Parent {
    /// A fire, whose input it shares.
    Fire(ActivationId),
    /// The sequences and compositions that enclose it, as the records they get if it is lost.
    Flows(Vec<Activation>),
}

key_space!(
    /// The parents of unfinished rule activations and steps.
    Parents = 0x28: ActivationId => Parent, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The inputs of fires that have unfinished activations.
    FireInputs = 0x29: ActivationId => FireInput, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The number of unfinished activations of each fire.
    FireReferences = 0x2a: ActivationId => u64, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// Unfinished tasks by namespace, app and process.
    UnfinishedTasks = 0x37: (EntityName, String, String, ActivationId) => (),
    |key, out| { out.text(key.0.as_str()).text(&key.1).text(&key.2).id(&key.3); },
    |from| Some((from.name()?, from.text()?.to_owned(), from.text()?.to_owned(), from.id()?)));
key_space!(
    /// The unfinished step of each outermost flow. From level 7.
    CurrentSteps = 0x7a: ActivationId => ActivationId, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The unfinished step of each flow that runs inside another. From level 8.
    NestedSteps = 0x98: ActivationId => ActivationId, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The owner and the bytes of each large value of [`Work`] and [`FireInputs`]. From level 7.
    PayloadSizes = 0x7c: ActivationId => (EntityName, Arc<str>, u64), |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The sum of [`PayloadSizes`] per namespace and name.
    PayloadsByName = 0x7d: (EntityName, Arc<str>) => u64,
    |key, out| { out.text(key.0.as_str()).text(&key.1); }, |from| Some((from.name()?, from.text()?.into())));
