//! Describes a pool of containers, and the terms on which a node admits its work.

use protocol::{ByteSize, EntityName, FullyQualifiedName, Revision};
use whisp_base::stable_hash::StableHasher;

use crate::workload::Workload;

/// Identifies the containers that are interchangeable. They never cross invoking namespaces or versions.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PoolId {
    /// The namespace that invokes, which need not be the action's own.
    pub namespace: EntityName,
    /// Changes whenever that namespace loses its last user, so that no later user of the name gets these containers.
    /// It is not part of [`Self::hash32`].
    pub generation: u64,
    /// The action as stored, with its provider's path.
    pub action: FullyQualifiedName,
    pub revision: Revision,
    /// A hash of the init parameters and secrets that the containers start with.
    pub environment: u64,
    pub workload: Workload,
}

impl PoolId {
    /// The hash by which gossip names the pool, which all releases compute alike. A collision affects only performance.
    pub fn hash32(&self) -> u32 {
        let hasher = StableHasher::new()
            .str(self.namespace.as_str())
            .str(&self.action.to_string())
            .u64(self.revision.0)
            .u64(self.environment);
        // An app's idle server is of no use to its tasks and workers.
        let hasher = match self.workload {
            Workload::Function | Workload::Server => hasher,
            Workload::Task => hasher.u64(2),
            Workload::Worker => hasher.u64(3),
        };
        hasher.finish() as u32
    }
}

/// The containers of a pool.
#[derive(Debug, Clone)]
pub struct PoolSpec {
    pub id: PoolId,
    /// The package binding of the call that has made the pool. Its parameters can be part of the pool's environment.
    pub binding: Option<FullyQualifiedName>,
    /// A resolved kind such as `nodejs:20`, or `blackbox`.
    pub kind: String,
    /// The image, for `blackbox`.
    pub image: Option<String>,
    /// The version was built with its own interpreter, which replaces that of its kind.
    pub has_own_runtime: bool,
    /// The function's code has large files, which the backend mounts.
    pub has_large_files: bool,
    /// The function asks for containers that are forks of one template.
    pub forks: bool,
    /// What a container occupies from its creation until it is destroyed.
    pub memory: ByteSize,
    /// The number of calls that one container serves at once; at least 1.
    pub slots: usize,
}

impl PoolSpec {
    /// A pool whose containers have only the runtime of `kind`, and serve one call at a time.
    pub fn new(id: PoolId, kind: &str, memory: ByteSize) -> Self {
        let kind = kind.to_owned();
        Self {
            id,
            binding: None,
            kind,
            image: None,
            has_own_runtime: false,
            has_large_files: false,
            forks: false,
            memory,
            slots: 1,
        }
    }

    /// Whether a prewarmed container of the same kind and memory can join the pool.
    pub(crate) fn can_use_stem_cell(&self) -> bool {
        let is_plain = self.image.is_none() && !self.has_own_runtime && !self.has_large_files;
        self.id.workload == Workload::Function && self.slots == 1 && is_plain && !self.forks
    }

    /// Whether the container is only a task of the node, which costs no container memory and starts at once.
    pub(crate) fn is_unpooled(&self) -> bool {
        self.memory == ByteSize(0) && self.kind == crate::kinds::BUILTIN
    }

    /// The kind as `whisp status` shows it.
    pub(crate) fn reported_kind(&self) -> String {
        let app = if self.id.workload.is_app() { "app/" } else { "" };
        let pinned = if self.has_own_runtime { "pinned/" } else { "" };
        format!("{app}{pinned}{}", self.kind)
    }

    /// A unique name for the container `counter` of node `node`: `wsk0_17_guest_hello`.
    pub(crate) fn container_name(&self, node: u64, counter: u64) -> String {
        container_name(node, counter, self.id.namespace.as_str(), self.id.action.name.as_str())
    }
}

/// What a node must know about a pool besides its [`PoolSpec`]. Terms change with the action and with the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AdmissionTerms {
    /// Only peers may run the work, for example because this node lacks its kind.
    pub must_leave: bool,
    /// This node's share of the action's `instances`.
    pub max_containers: Option<usize>,
    /// The action has an API key, so it may wait for other actions.
    pub may_call: bool,
    /// For a task or worker, the memory of one server of its app.
    pub server_memory: Option<ByteSize>,
}

/// Why admission gives a pool no container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitCause {
    Memory,
    Cpu,
    /// The action has this node's share of its `instances`.
    Instances,
    /// The remaining memory is reserved for servers, or for an earlier task or worker.
    ServerReserve,
    /// The remaining memory is reserved for the calls that running activations make.
    ChildReserve,
    /// The call is a child, and waiting parents hold the memory or the instances that it needs.
    Deadlock,
}

/// `wsk{node}_{counter}_{owner}_{what}`, the last two without anything but letters, digits and `_`.
///
/// Source: apache/openwhisk `ContainerProxy.containerName`.
pub(crate) fn container_name(node: u64, counter: u64, owner: &str, what: &str) -> String {
    let clean = |text: &str| text.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '_').collect::<String>();
    format!("wsk{node}_{counter}_{}_{}", clean(owner), clean(what))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_of_a_pool_is_frozen() {
        let (namespace, action) =
            (EntityName::new("caller").unwrap(), FullyQualifiedName::parse("guest/shop/order").unwrap());
        let mut pool = PoolId {
            namespace,
            action,
            revision: Revision(7),
            generation: 0,
            environment: 9,
            workload: Workload::Function,
        };
        for (workload, frozen) in [
            (Workload::Function, 0x1bf6_16f5),
            (Workload::Server, 0x1bf6_16f5),
            (Workload::Task, 0x8409_10e9),
            (Workload::Worker, 0x53ae_0e01),
        ] {
            pool.workload = workload;
            assert_eq!(pool.hash32(), frozen, "{workload:?}");
        }
    }

    #[test]
    fn names_keep_letters_digits_and_underscores() {
        assert_eq!(container_name(3, 17, "guest@mail.org", "say hello-2_b"), "wsk3_17_guestmailorg_sayhello2_b");
    }
}
