//! Which blobs stored versions need: their code, large files and dependency layers, and the packages of their toolchains.

use std::{collections::HashMap, ops::ControlFlow};

use protocol::{
    built::{BuildRecord, DependencyLayer},
    codec,
    document::Table,
    entity::{Action, CodeRef, Entity},
    large_file::{UnusedUploads, chunks_of},
    toolchain::{CondaPackage, PinnedToolchain},
};
use raft_store::MetaReader;

use super::EntityError;

/// The code files that actions reference, with their sizes in bytes.
pub type NamedCode = HashMap<[u8; 32], u64>;

/// The blobs of `action` that only the cluster has: its code, unless that is inline, its large files and its dependency layer.
pub fn own_blobs(action: &Action) -> Vec<CodeRef> {
    let code = action.exec.code().filter(|code| !code.inline).cloned();
    let layer = BuildRecord::of(action).and_then(|record| record.layer).filter(|layer| layer.chunks.is_empty());
    let chunks = chunks_of(action).into_iter().map(|(hash, size)| hash.blob(size));
    code.into_iter().chain(layer.as_ref().and_then(layer_blob)).chain(chunks).collect()
}

/// The unused uploads of all namespaces, with the name of each.
///
/// # Errors
/// If any are unreadable.
pub fn unused_uploads(meta: &MetaReader) -> Result<Vec<(String, UnusedUploads)>, EntityError> {
    let mut all = Vec::new();
    meta.visit_documents(Table::UPLOADS, "", &mut |key, stored| {
        all.push(decode_uploads(&stored.value).map(|unused| (key.trim_end_matches('/').to_owned(), unused)));
        ControlFlow::Continue(())
    })?;
    all.into_iter().collect()
}

/// # Errors
/// [`EntityError::Corrupted`].
pub fn decode_uploads(value: &[u8]) -> Result<UnusedUploads, EntityError> {
    codec::decode(value).map_err(|error| EntityError::Corrupted(format!("unused uploads: {error}")))
}

/// The toolchains of `action` that came from a channel.
pub fn downloaded_toolchains(action: &Action) -> Vec<PinnedToolchain> {
    let mut toolchains = BuildRecord::of(action).unwrap_or_default().toolchains;
    toolchains.retain(|pin| !pin.packages.is_empty());
    toolchains
}

/// `None` if the hash is malformed.
pub fn layer_blob(layer: &DependencyLayer) -> Option<CodeRef> {
    blob(&layer.sha256, layer.size)
}

/// `None` if the hash is malformed.
pub fn package_blob(package: &CondaPackage) -> Option<CodeRef> {
    blob(&package.sha256, package.size)
}

fn blob(sha256: &str, size: u64) -> Option<CodeRef> {
    Some(CodeRef { sha256: hex::FromHex::from_hex(sha256).ok()?, size, binary: true, inline: false })
}

pub(crate) fn package_blobs<'a>(toolchains: impl IntoIterator<Item = &'a PinnedToolchain>) -> NamedCode {
    let packages = toolchains.into_iter().flat_map(|pin| &pin.packages);
    packages.filter_map(package_blob).map(|blob| (blob.sha256, blob.size)).collect()
}

/// What a set of versions needs.
#[derive(Debug, Default)]
pub struct Referenced {
    /// See [`own_blobs`].
    pub own: NamedCode,
    /// The downloaded ones, without duplicates.
    pub toolchains: Vec<PinnedToolchain>,
}

impl Referenced {
    /// Scans all unused uploads, entities and earlier versions.
    ///
    /// # Errors
    /// If any entity is unreadable: skipping it would make its blobs look unreferenced.
    pub fn scan(meta: &MetaReader) -> Result<Self, EntityError> {
        let mut referenced = Self::default();
        // Uploads come first, so that a chunk that passes to a version meanwhile is seen at least once.
        for (_, unused) in unused_uploads(meta)? {
            referenced.own.extend(unused.0.iter().map(|(hash, chunk)| (hash.0, chunk.size)));
        }
        let mut failed = Ok(());
        meta.visit_entities_and_versions(&mut |key, value| {
            match codec::decode(&value) {
                Ok(Entity::Action(action)) => referenced.add(&action),
                Ok(Entity::Package(_) | Entity::Trigger(_) | Entity::Rule(_)) => {}
                Err(error) => failed = Err(EntityError::Corrupted(format!("{key:?}: {error}"))),
            }
            if failed.is_err() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        failed.map(|()| referenced)
    }

    pub fn add(&mut self, action: &Action) {
        self.own.extend(own_blobs(action).iter().map(|blob| (blob.sha256, blob.size)));
        for pin in downloaded_toolchains(action) {
            if !self.toolchains.contains(&pin) {
                self.toolchains.push(pin);
            }
        }
    }

    /// Includes the toolchains' packages.
    pub fn into_blobs(mut self) -> NamedCode {
        self.own.extend(package_blobs(&self.toolchains));
        self.own
    }
}
