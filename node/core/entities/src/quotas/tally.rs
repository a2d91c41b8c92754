//! Adds up the bytes of stored entities. Code and dependencies that several versions of one action share count once, so a
//! restart, a rollback or a changed variable needs no room for a second copy. A chunk of a large file counts once per
//! namespace, and so does a set of system programs. Other toolchains belong to no namespace.

use std::{collections::HashMap, sync::Arc};

use protocol::{
    FullyQualifiedName,
    built::BuildRecord,
    codec,
    entity::{Action, Entity},
    large_file::{ChunkHash, UnusedUploads, chunks_of},
    toolchain::PinnedToolchain,
};

/// What [`Entity`] adds to the encoding of an action.
const ENTITY_TAG_BYTES: u64 = 4;

/// What one version of an entity stores.
#[derive(Debug, Clone)]
pub(crate) struct Footprint {
    own_bytes: u64,
    archives: Arc<[Archive]>,
}

/// An action's code or dependency layer, or a chunk.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Archive {
    /// `None` if the whole namespace shares it.
    action: Option<FullyQualifiedName>,
    sha256: String,
    bytes: u64,
}

impl Footprint {
    /// A corrupt entity counts without code, and is reported when it is used.
    pub fn of(entity: &[u8]) -> Self {
        let archives = match codec::decode(entity) {
            Ok(Entity::Action(action)) => Archive::all_of(&action),
            _ => Arc::default(),
        };
        Self { own_bytes: entity.len() as u64, archives }
    }

    /// The same as [`Self::of`] its stored entity.
    pub fn of_action(action: &Action) -> Self {
        Self { own_bytes: codec::encoded_len(action) + ENTITY_TAG_BYTES, archives: Archive::all_of(action) }
    }

    /// What it takes if it shares nothing.
    pub fn bytes(&self) -> u64 {
        self.own_bytes + self.archives.iter().map(|archive| archive.bytes).sum::<u64>()
    }

    /// Roughly the memory that it takes.
    pub fn weight(&self) -> usize {
        (self.archives.len() + 1) * 2 * size_of::<Archive>()
    }

    pub fn of_uploads(document: &[u8]) -> Self {
        let unused: UnusedUploads = codec::decode(document).unwrap_or_default();
        Self { own_bytes: 0, archives: unused.sized_chunks().into_iter().map(Archive::chunk).collect() }
    }

    /// Whether its cost depends on what the rest of the namespace stores.
    pub fn is_sharing(&self) -> bool {
        self.archives.iter().any(|archive| archive.action.is_none())
    }
}

impl Archive {
    fn all_of(action: &Action) -> Arc<[Self]> {
        let archive = |sha256, bytes| Self { action: Some(action.fqn()), sha256, bytes };
        let BuildRecord { layer, toolchains, .. } = BuildRecord::of(action).unwrap_or_default();
        let code = action.exec.code().map(|code| archive(hex::encode(code.sha256), code.size));
        let layer = layer.filter(|layer| layer.chunks.is_empty()).map(|layer| archive(layer.sha256, layer.size));
        let programs = toolchains.iter().filter(|pin| !pin.programs.is_empty()).map(Self::programs);
        code.into_iter().chain(layer).chain(programs).chain(chunks_of(action).into_iter().map(Self::chunk)).collect()
    }

    /// Two sets count in full even if they share packages, because nodes unpack each.
    fn programs(pin: &PinnedToolchain) -> Self {
        let hashes: String = pin.packages.iter().map(|package| package.sha256.as_str()).collect();
        Self::chunk((ChunkHash::of(hashes.as_bytes()), pin.packages.iter().map(|package| package.size).sum()))
    }

    fn chunk((hash, bytes): (ChunkHash, u64)) -> Self {
        Self { action: None, sha256: hash.to_string(), bytes }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Tally {
    references: HashMap<Archive, usize>,
    bytes: u64,
}

impl Tally {
    pub fn of<'a>(footprints: impl IntoIterator<Item = &'a Footprint>) -> Self {
        let mut tally = Self::default();
        footprints.into_iter().for_each(|footprint| tally.add(footprint));
        tally
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn add(&mut self, footprint: &Footprint) {
        self.bytes += footprint.own_bytes;
        for archive in footprint.archives.iter() {
            let references = self.references.entry(archive.clone()).or_default();
            if *references == 0 {
                self.bytes += archive.bytes;
            }
            *references += 1;
        }
    }

    /// `footprint` must have been added.
    pub fn remove(&mut self, footprint: &Footprint) {
        self.bytes -= footprint.own_bytes;
        for archive in footprint.archives.iter() {
            match self.references.get_mut(archive) {
                Some(references) if *references > 1 => *references -= 1,
                _ => {
                    self.references.remove(archive);
                    self.bytes -= archive.bytes;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_code_counts_until_the_last_version_of_its_action_goes() {
        let [a, b] = ["guest/a", "guest/b"].map(|name| {
            let action = FullyQualifiedName::parse(name).ok();
            Footprint { own_bytes: 1, archives: [Archive { action, sha256: "same".to_owned(), bytes: 100 }].into() }
        });
        let mut tally = Tally::of([&a, &a, &b]);
        for (before, removed) in [(203, &a), (202, &a), (101, &b)] {
            assert_eq!(tally.bytes(), before);
            tally.remove(removed);
        }
        assert_eq!(tally.bytes(), 0);
    }
}
