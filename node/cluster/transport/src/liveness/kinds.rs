//! Which action kinds each peer runs and how much memory it has, according to gossip. No I/O, no clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::NodeId;

/// The gossip key. Its value is the node's kinds, one per line.
pub(super) const KEY: &str = "kinds.1";
/// Its value is the node's memory for containers, in MB.
pub(super) const MEMORY_KEY: &str = "memory.1";
/// Maximum size of the value. A longer list is published as [`UNKNOWN`].
const MAX_BYTES: usize = 1024;
const UNKNOWN: &str = "*";
/// How long the kinds of a node are remembered after it was last seen, so that a restart is not taken for a loss.
const RESTART_GRACE: Duration = Duration::from_secs(60);

/// The kinds of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KindList {
    lines: Arc<str>,
    pub memory_mb: Option<u64>,
}

impl KindList {
    pub fn new(kinds: &[String]) -> Self {
        Self { lines: kinds.join("\n").into(), memory_mb: None }
    }

    pub fn decode(value: &str) -> Option<Self> {
        (value != UNKNOWN).then(|| Self { lines: value.into(), memory_mb: None })
    }

    pub fn with_memory(self, memory_mb: Option<u64>) -> Self {
        Self { memory_mb, ..self }
    }

    pub fn encode(&self) -> &str {
        if self.lines.len() > MAX_BYTES { UNKNOWN } else { &self.lines }
    }

    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.lines.lines()
    }

    pub fn contains(&self, kind: &str) -> bool {
        self.iter().any(|known| known == kind)
    }
}

/// A snapshot of the kinds of the other nodes.
#[derive(Debug, Default)]
pub struct PeerKinds {
    /// Live nodes that have published their kinds.
    live: BTreeMap<NodeId, KindList>,
    /// The last kinds of nodes that are dead or starting again, and when they were last seen.
    absent: BTreeMap<NodeId, (KindList, Instant)>,
}

impl PeerKinds {
    /// Whether `node` runs `kind`. `None` if it has not said: it is dead or still starting.
    pub fn runs(&self, node: NodeId, kind: &str) -> Option<bool> {
        self.live.get(&node).map(|kinds| kinds.contains(kind))
    }

    /// Whether `node` is live and has published its kinds.
    pub fn knows(&self, node: NodeId) -> bool {
        self.live.contains_key(&node)
    }

    /// The kinds that any live peer runs.
    pub fn all(&self) -> BTreeSet<&str> {
        self.live.values().flat_map(KindList::iter).collect()
    }

    /// Whether a node that ran `kind` disappeared within the last minute and has not published its kinds since.
    pub fn may_return(&self, kind: &str) -> bool {
        self.absent.values().any(|(kinds, _)| kinds.contains(kind))
    }

    /// Whether `node` has said that it has less than `memory_mb` for containers.
    pub fn is_smaller_than(&self, node: NodeId, memory_mb: u64) -> bool {
        self.live.get(&node).and_then(|kinds| kinds.memory_mb).is_some_and(|own| own < memory_mb)
    }

    /// Whether a peer that is live or may return has `memory_mb` for containers, and runs `kind` if that is given.
    pub fn any_has_memory(&self, kind: Option<&str>, memory_mb: u64) -> bool {
        let mut all = self.live.values().chain(self.absent.values().map(|(kinds, _)| kinds));
        all.any(|kinds| kinds.memory_mb >= Some(memory_mb) && kind.is_none_or(|kind| kinds.contains(kind)))
    }

    /// The snapshot that follows this one when gossip lists `live`.
    pub(super) fn updated(&self, live: BTreeMap<NodeId, KindList>, now: Instant) -> Self {
        let earlier = self.absent.iter().map(|(node, entry)| (*node, entry.clone()));
        let all = earlier.chain(self.live.iter().map(|(node, kinds)| (*node, (kinds.clone(), now))));
        let absent = all.filter(|(node, (_, seen))| !live.contains_key(node) && now < *seen + RESTART_GRACE).collect();
        Self { live, absent }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(kinds: &[&str]) -> KindList {
        KindList::new(&kinds.iter().map(|kind| (*kind).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn the_encoding_is_frozen() {
        let kinds = list(&["nodejs:20", "python:3.11"]);
        assert_eq!((KEY, kinds.encode()), ("kinds.1", "nodejs:20\npython:3.11"));
        assert_eq!(KindList::decode("nodejs:20\npython:3.11"), Some(kinds));
        assert_eq!(KindList::decode("").map(|kinds| kinds.iter().count()), Some(0));
        assert_eq!((list(&["nodejs:20"; 200]).encode(), KindList::decode("*")), ("*", None));
    }

    #[test]
    fn a_node_may_return_until_it_does_or_the_grace_ends() {
        let (node, now) = (NodeId(1), Instant::now());
        let live = PeerKinds::default().updated([(node, list(&["python:3.11"]))].into(), now);
        assert_eq!((live.runs(node, "python:3.11"), live.runs(node, "python:3.1")), (Some(true), Some(false)));
        assert!(!live.may_return("python:3.11"));

        let gone = live.updated([].into(), now).updated([].into(), now + RESTART_GRACE / 2);
        assert_eq!((gone.runs(node, "python:3.11"), gone.all().len()), (None, 0));
        assert!(gone.may_return("python:3.11") && !gone.may_return("nodejs:20"));
        assert!(!gone.updated([].into(), now + RESTART_GRACE).may_return("python:3.11"));
        assert!(!gone.updated([(node, list(&["python:3.12"]))].into(), now).may_return("python:3.11"));
    }
}
