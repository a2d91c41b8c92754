//! What an activation needs of a container.

use std::hash::{DefaultHasher, Hash, Hasher};

use protocol::{ByteSize, EntityName, FullyQualifiedName, Revision};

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

/// These bits of `environment` mark the key of a pool for commands. The others still identify the environment.
const COMMAND_BITS: u64 = u64::MAX << 32;
/// Among the keys for commands, this bit marks those of workers.
const WORKER_BIT: u64 = 1 << 31;

impl PoolKey {
    /// The key for the tasks of this version of an app. No request has it.
    #[doc(hidden)]
    #[must_use]
    pub fn for_tasks(self) -> Self {
        Self { environment: (self.environment | COMMAND_BITS) & !WORKER_BIT, ..self }
    }

    /// Likewise for its workers.
    #[doc(hidden)]
    #[must_use]
    pub fn for_workers(self) -> Self {
        Self { environment: self.environment | COMMAND_BITS | WORKER_BIT, ..self }
    }

    #[doc(hidden)]
    pub fn is_for_commands(&self) -> bool {
        self.environment & COMMAND_BITS == COMMAND_BITS
    }

    /// A short hash for gossip, equal on all nodes of one version. A collision affects only performance.
    pub fn hash32(&self) -> u32 {
        let mut hasher = DefaultHasher::new();
        (self.namespace.as_str(), self.action.to_string(), self.revision.0, self.environment).hash(&mut hasher);
        hasher.finish() as u32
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

/// What the containers of a pool run.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkClass {
    Function,
    Server,
    Task,
    Worker,
}

impl WorkClass {
    pub(crate) fn is_command(self) -> bool {
        matches!(self, Self::Task | Self::Worker)
    }
}

/// What the admission policy must know about a request besides its [`Need`].
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default)]
pub struct AdmissionTerms {
    /// This node's share of the action's `instances`.
    pub max_containers: Option<usize>,
    /// The action has an API key, so it may wait for other actions.
    pub may_call: bool,
    /// The number of activations above this call.
    pub depth: u8,
    /// For a task or worker, the memory of one server of its app.
    pub server_memory: Option<ByteSize>,
}

impl AdmissionTerms {
    /// Deeper calls count as this deep.
    pub const MAX_DEPTH: u8 = 15;
}

impl Need {
    #[doc(hidden)]
    pub fn class(&self) -> WorkClass {
        match self.key.is_for_commands() {
            true if self.key.environment & WORKER_BIT == 0 => WorkClass::Task,
            true => WorkClass::Worker,
            false if self.kind.starts_with(crate::app::KIND_PREFIX) => WorkClass::Server,
            false => WorkClass::Function,
        }
    }

    /// The kind as backends and operators know it.
    pub(crate) fn runtime_kind(&self) -> &str {
        self.kind.trim_start_matches(crate::built::LARGE_FILES_PREFIX)
    }

    /// Whether the container is only a task of the node, which costs no container memory and starts at once.
    pub(crate) fn is_unpooled(&self) -> bool {
        self.memory == ByteSize(0) && self.kind == crate::kinds::BUILTIN
    }

    /// A unique name for the container `counter` of node `node`: `wsk0_17_guest_hello`.
    ///
    /// Source: apache/openwhisk `ContainerProxy.containerName`.
    pub fn container_name(&self, node: u64, counter: u64) -> String {
        container_name(node, counter, self.key.namespace.as_str(), self.key.action.name.as_str())
    }
}

/// `wsk{node}_{counter}_{owner}_{what}`, the last two without anything but letters, digits and `_`.
pub(crate) fn container_name(node: u64, counter: u64, owner: &str, what: &str) -> String {
    let clean = |text: &str| text.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '_').collect::<String>();
    format!("wsk{node}_{counter}_{}_{}", clean(owner), clean(what))
}

#[cfg(test)]
mod tests {
    use super::container_name;

    #[test]
    fn names_keep_letters_digits_and_underscores() {
        assert_eq!(container_name(3, 17, "guest@mail.org", "say hello-2_b"), "wsk3_17_guestmailorg_sayhello2_b");
    }
}
