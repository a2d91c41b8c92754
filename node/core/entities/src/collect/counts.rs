//! Counts the stored keys that use each piece of code.

use std::{
    collections::{HashMap, HashSet},
    hash::Hash,
    sync::Arc,
    time::Instant,
};

use protocol::{
    built::BuildRecord, command::MetaKey, entity::Action, large_file::CodeFiles, toolchain::PinnedToolchain,
};
use whisp_cluster::{
    blobs::files::NamedCode,
    entities::references::{downloaded_toolchains, layer_blob, own_blobs, package_blob},
};

/// What the stored versions use. A version is current if it is the newest, the stable one of a canary or rollout, or
/// held by a map.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CodeReferences {
    /// The archives, executables, large files and dependency layers of current versions. Other unpacked code is garbage.
    pub current_code: HashSet<[u8; 32]>,
    /// The keys of the installations of current versions.
    pub installations: HashSet<String>,
    pub earlier_installations: HashSet<String>,
    /// The blobs of all versions, without their toolchains.
    own_blobs: HashSet<([u8; 32], u64)>,
    pub(super) toolchains: Vec<PinnedToolchain>,
}

impl CodeReferences {
    pub(crate) fn blobs(&self) -> NamedCode {
        let packages = self.toolchains.iter().flat_map(|pin| &pin.packages).filter_map(package_blob);
        packages.map(|blob| (blob.sha256, blob.size)).chain(self.own_blobs.iter().copied()).collect()
    }
}

/// One member of [`CodeReferences`].
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Reference {
    CurrentCode([u8; 32]),
    Installation(String),
    EarlierInstallation(String),
    Blob([u8; 32], u64),
    /// A position in [`ReferenceCounts::pins`].
    Toolchain(usize),
}

pub(super) struct ReferenceCounts {
    pub scanned_at: Instant,
    /// Omits the keys without references, such as actions with inline source code.
    by_key: HashMap<MetaKey, Box<[Reference]>>,
    counts: HashMap<Reference, usize>,
    /// The toolchains seen since the full pass. They are few and large.
    pins: Vec<PinnedToolchain>,
    /// Those whose count is positive.
    pub references: Arc<CodeReferences>,
}

impl ReferenceCounts {
    pub fn new() -> Self {
        let (by_key, counts, pins, references) = Default::default();
        Self { scanned_at: Instant::now(), by_key, counts, pins, references }
    }

    pub fn references_of(&mut self, action: &Action, is_current: bool) -> Vec<Reference> {
        let mut references: Vec<_> =
            own_blobs(action).iter().map(|blob| Reference::Blob(blob.sha256, blob.size)).collect();
        for pin in downloaded_toolchains(action) {
            let known = self.pins.iter().position(|known| *known == pin);
            references.push(Reference::Toolchain(known.unwrap_or(self.pins.len())));
            if known.is_none() {
                self.pins.push(pin);
            }
        }
        let layer = BuildRecord::of(action).and_then(|record| record.layer);
        if is_current {
            let archive = action.exec.code().filter(|code| code.binary).cloned();
            let unpacked = archive.into_iter().chain(layer.as_ref().and_then(layer_blob));
            references.extend(unpacked.map(|code| Reference::CurrentCode(code.sha256)));
            references.extend(CodeFiles::of(action).files.iter().map(|file| Reference::CurrentCode(file.content.id())));
            references.extend(layer.map(|layer| Reference::Installation(layer.key)));
        } else {
            references.extend(layer.map(|layer| Reference::EarlierInstallation(layer.key)));
        }
        references
    }

    pub fn replace(&mut self, key: MetaKey, references: Vec<Reference>) {
        for added in &references {
            let count = self.counts.entry(added.clone()).or_default();
            *count += 1;
            if *count == 1 {
                self.toggle(added.clone());
            }
        }
        for removed in self.by_key.remove(&key).unwrap_or_default() {
            match self.counts.remove(&removed) {
                Some(count @ 2..) => _ = self.counts.insert(removed, count - 1),
                _ => self.toggle(removed),
            }
        }
        if !references.is_empty() {
            self.by_key.insert(key, references.into());
        }
    }

    /// Adds a reference at its first use, and removes it after its last.
    fn toggle(&mut self, reference: Reference) {
        let all = Arc::make_mut(&mut self.references);
        match reference {
            Reference::CurrentCode(hash) => toggle(&mut all.current_code, hash),
            Reference::Installation(key) => toggle(&mut all.installations, key),
            Reference::EarlierInstallation(key) => toggle(&mut all.earlier_installations, key),
            Reference::Blob(hash, size) => toggle(&mut all.own_blobs, (hash, size)),
            Reference::Toolchain(index) => match all.toolchains.iter().position(|pin| *pin == self.pins[index]) {
                Some(position) => _ = all.toolchains.remove(position),
                None => all.toolchains.push(self.pins[index].clone()),
            },
        }
    }
}

fn toggle<T: Eq + Hash>(set: &mut HashSet<T>, member: T) {
    if !set.remove(&member) {
        set.insert(member);
    }
}
