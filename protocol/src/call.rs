//! One call of an action, as nodes pass it on and send it to each other.
//!
//! Its bytes are frozen, and have fewer fields than it does. Only [`legacy`] knows how they hold the others.

mod arguments;
mod chain;
pub mod legacy;
mod lineage;
mod origin;
mod parentage;

use serde::{Deserialize, Serialize};

pub use self::{
    arguments::{Arguments, Setter},
    chain::{CallChain, Sender},
    lineage::{Lineage, TaskStart},
    origin::{FaasTrigger, TraceOrigin},
    parentage::{MAX_WAITING_ACTIONS, ParentId, Parentage},
};
use crate::{ActivationId, EntityName, FullyQualifiedName, Revision, identity::Identity};

/// What to run, for whom, and with which input.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ActionCall {
    pub activation_id: ActivationId,
    /// The resolved action, named by the provider's package rather than by a binding.
    pub action: FullyQualifiedName,
    /// `namespace/name` of the package binding it was called through.
    pub binding: Option<FullyQualifiedName>,
    #[serde(with = "legacy::version")]
    pub version: Version,
    pub subject: String,
    /// The caller's namespace.
    pub namespace: EntityName,
    pub principal: Principal,
    pub lineage: Lineage,
    /// Without init parameters.
    pub arguments: Arguments,
    /// Init parameters that the payload overrode, as names and values for the environment of `/init`.
    pub init_env: Vec<(String, String)>,
    pub cause: Option<ActivationId>,
    /// When the request arrived, milliseconds since the epoch; `waitTime` counts from here.
    pub received_ms: u64,
    /// Set by `X-OW-EXTRA-LOGGING: on`, which stores the record regardless of the store level.
    pub extra_logging: bool,
}

/// Which version of the action was chosen, and by whom.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Version {
    /// The node chose the current version, or a side of a canary.
    Routed(Revision),
    /// The caller chose it, so it runs even after an update.
    Pinned(Revision),
    /// A retryable flow could not resolve its next action. Each attempt of this step tries again.
    Unresolved,
}

/// Who invoked the work. The key itself is never stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// The user whom the records name.
    pub subject: String,
    pub namespace: EntityName,
    pub principal: Principal,
}

/// On whose behalf work runs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Principal {
    /// The key with this uuid.
    Key(String),
    /// The work of feeds and web actions belongs to the namespace, and outlives any one user. The generation changes
    /// whenever the namespace loses its last user.
    Namespace { generation: u64 },
}

impl ActionCall {
    /// A direct call without input, which is received at the time in its `id`.
    pub fn new(
        id: ActivationId,
        action: FullyQualifiedName,
        version: Version,
        caller: Caller,
        lineage: Lineage,
    ) -> Self {
        Self {
            activation_id: id,
            action,
            binding: None,
            version,
            subject: caller.subject,
            namespace: caller.namespace,
            principal: caller.principal,
            lineage,
            arguments: Arguments::default(),
            init_env: Vec::new(),
            cause: None,
            received_ms: id.unix_ms(),
            extra_logging: false,
        }
    }

    pub fn caller(&self) -> Caller {
        Caller { subject: self.subject.clone(), namespace: self.namespace.clone(), principal: self.principal.clone() }
    }

    /// Whether this is a web call whose visitor got 202 while it was queued.
    pub fn is_accepted_web_call(&self) -> bool {
        self.lineage.chain.accepted_web_call == Some(self.activation_id)
    }

    /// Who chose the input of this call, or of the flow that it is a step of.
    pub fn sender(&self) -> Sender {
        self.lineage.chain.sender.unwrap_or(Sender::Member)
    }
}

impl Version {
    pub fn is_pinned(self) -> bool {
        matches!(self, Self::Pinned(_))
    }

    pub fn revision(self) -> Option<Revision> {
        match self {
            Self::Routed(revision) | Self::Pinned(revision) => Some(revision),
            Self::Unresolved => None,
        }
    }
}

impl From<&Identity> for Caller {
    fn from(identity: &Identity) -> Self {
        let principal = Principal::Key(identity.uuid.clone());
        Self { subject: identity.subject.clone(), namespace: identity.namespace.clone(), principal }
    }
}

impl Principal {
    pub fn key_uuid(&self) -> Option<&str> {
        match self {
            Self::Key(uuid) => Some(uuid),
            Self::Namespace { .. } => None,
        }
    }
}
