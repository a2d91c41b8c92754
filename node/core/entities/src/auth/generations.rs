//! The generations of namespaces, and which of them were purged.
//!
//! A generation ends when a namespace loses its last user, and the next one is numbered by the revision of that write.
//! Nodes key containers and logs by generation. They learn of a generation before they learn of its users, so nothing
//! depends on a message that a node might miss.

use std::{collections::HashMap, sync::Arc};

use protocol::{EntityName, Revision, codec, identity::UserDeletion, purge::PurgeMarker};

use super::{Authenticator, Directory};

/// Reads this node's replica. Cheap to clone.
#[derive(Clone)]
pub struct Generations(Arc<Directory>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Generation {
    /// 0 until the namespace first loses its last user at feature level 4 or later.
    pub number: u64,
    /// When this node learned of it. Whatever started here earlier belongs to an earlier generation, even if the node
    /// was cut off.
    pub since_ms: u64,
}

impl Generations {
    pub fn new(directory: Arc<Directory>) -> Self {
        Self(directory)
    }

    pub fn current(&self, namespace: &EntityName) -> Generation {
        self.0.with_generations(|index| index.current(namespace))
    }

    /// The oldest generation that has not been purged.
    pub fn oldest(&self, namespace: &EntityName) -> Generation {
        self.0.with_generations(|index| index.oldest.get(namespace).copied().unwrap_or_default())
    }

    /// [`Self::oldest`] for each namespace that was purged.
    pub fn purged(&self) -> HashMap<EntityName, Generation> {
        self.0.with_generations(|index| index.oldest.clone())
    }
}

impl Authenticator {
    pub fn generations(&self) -> Generations {
        Generations(self.shared_directory())
    }
}

#[derive(Default)]
pub(super) struct GenerationIndex {
    current: HashMap<EntityName, Generation>,
    oldest: HashMap<EntityName, Generation>,
}

impl GenerationIndex {
    pub fn current(&self, namespace: &EntityName) -> Generation {
        self.current.get(namespace).copied().unwrap_or_default()
    }

    /// Follows a [`UserDeletion`] that this node learns of at `since_ms`.
    pub fn put_deletion(&mut self, key: &str, revision: Revision, since_ms: u64) {
        if let Some(namespace) = UserDeletion::emptied_namespace(key) {
            self.current.insert(namespace, Generation { number: revision.0, since_ms });
        }
    }

    /// Follows a [`PurgeMarker`].
    pub fn put_marker(&mut self, key: &str, value: &[u8]) {
        let (Ok(namespace), Ok(PurgeMarker { generation })) = (EntityName::new(key), codec::decode(value)) else {
            return tracing::error!(namespace = key, "failed to decode the marker of a purge");
        };
        let current = self.current(&namespace);
        let since_ms = if current.number == generation { current.since_ms } else { 0 };
        self.oldest.insert(namespace, Generation { number: generation, since_ms });
    }

    /// Corrects the times of an index that was read from a snapshot at `now_ms`, and replaces `previous`.
    pub fn keep_times(&mut self, previous: &Self, now_ms: u64) {
        for (namespace, generation) in self.current.iter_mut().chain(&mut self.oldest) {
            let mut known = previous.current.get(namespace).into_iter().chain(previous.oldest.get(namespace));
            match known.find(|known| known.number == generation.number) {
                Some(known) => *generation = *known,
                None if previous.current(namespace).number < generation.number => generation.since_ms = now_ms,
                None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An index in which `ns` was purged in the generation `purged`, and is now in `current`.
    fn index(purged: Option<u64>, current: u64, since_ms: u64) -> GenerationIndex {
        let mut index = GenerationIndex::default();
        index.put_deletion("ns/", Revision(current), since_ms);
        index.put_deletion("ns/colleague", Revision(99), 99);
        if let Some(generation) = purged {
            index.put_marker("ns", &codec::encode(&PurgeMarker { generation }));
        }
        index
    }

    fn times(index: &GenerationIndex) -> [u64; 2] {
        let namespace = EntityName::new("ns").unwrap();
        [index.oldest[&namespace].since_ms, index.current(&namespace).since_ms]
    }

    #[test]
    fn a_later_generation_does_not_extend_a_purge() {
        let mut live = index(Some(5), 5, 100);
        live.put_deletion("ns/", Revision(8), 200);
        assert_eq!(times(&live), [100, 200]);
        assert_eq!(times(&index(Some(5), 8, 200)), [0, 200]);
    }

    #[test]
    fn a_snapshot_dates_only_the_generations_that_the_node_has_missed() {
        let after = |previous: GenerationIndex, current| {
            let mut read = index(Some(5), current, 1);
            read.keep_times(&previous, 300);
            times(&read)
        };
        assert_eq!(after(GenerationIndex::default(), 5), [300, 300]);
        assert_eq!(after(index(None, 2, 100), 8), [300, 300]);
        assert_eq!(after(index(None, 5, 100), 5), [100, 100]);
        assert_eq!(after(index(None, 5, 100), 8), [100, 300]);
    }

    #[test]
    fn the_marker_is_frozen() {
        whisp_testkit::frozen::assert_sample::<PurgeMarker>("purge-marker");
    }
}
