//! What an activation needs of a container.

use protocol::{ByteSize, EntityName, FullyQualifiedName, Revision};

use crate::{
    spec::{PoolId, PoolSpec, container_name},
    workload::Workload,
};

/// Which containers may be shared: they never cross invoking namespaces, nor revisions of an action.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PoolKey {
    /// The namespace that invokes, which need not be the action's own.
    pub namespace: EntityName,
    /// The action as stored, with its provider's path.
    pub action: FullyQualifiedName,
    pub revision: Revision,
    /// Identifies the containers' environment; see `ResolvedAction::environment` in the `node` library.
    pub environment: u64,
}

impl PoolKey {
    /// A short hash for gossip, equal on all nodes of one version. A collision affects only performance.
    pub fn hash32(&self) -> u32 {
        self.id().hash32()
    }

    pub(super) fn id(&self) -> PoolId {
        let Self { namespace, action, revision, environment } = self.clone();
        PoolId { namespace, action, revision, generation: 0, environment, workload: Workload::Function }
    }
}

/// A container as an activation needs it.
#[derive(Debug, Clone)]
pub struct Need {
    pub key: PoolKey,
    /// Resolved kind (`nodejs:20`), or `blackbox`.
    pub kind: String,
    /// The image, for `blackbox`.
    pub image: Option<String>,
    /// The action's memory limit: what the container occupies from its creation until it is destroyed.
    pub memory: ByteSize,
    /// Maximum concurrent activations per container; at least 1.
    pub slots: usize,
}

impl Need {
    /// A unique name for the container `counter` of node `node`: `wsk0_17_guest_hello`.
    pub fn container_name(&self, node: u64, counter: u64) -> String {
        container_name(node, counter, self.key.namespace.as_str(), self.key.action.name.as_str())
    }

    pub(super) fn spec(&self) -> PoolSpec {
        PoolSpec {
            binding: None,
            image: self.image.clone(),
            slots: self.slots,
            ..PoolSpec::new(self.key.id(), &self.kind, self.memory)
        }
    }

    pub(super) fn of(spec: &PoolSpec) -> Self {
        let PoolSpec { id, kind, image, memory, slots, .. } = spec.clone();
        let key =
            PoolKey { namespace: id.namespace, action: id.action, revision: id.revision, environment: id.environment };
        Self { key, kind, image, memory, slots }
    }
}
