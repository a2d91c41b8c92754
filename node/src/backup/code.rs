//! The blobs of a backup: code, dependency layers and, on request, the packages of toolchains.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
};

use protocol::{
    FullyQualifiedName, codec,
    document::Table,
    entity::{Action, Entity, SemVer, action::CodeRef},
    peer::blobs::{PART, StoreBlobPart},
    toolchain::CondaPackage,
};
use raft_store::backup::Part;
use whisp_cluster::entities::{
    decode,
    references::{downloaded_toolchains, own_blobs, package_blob},
};
use whisp_entities::EntityError;

/// The blobs that a snapshot of `meta` references, by hash.
#[derive(Default)]
pub(super) struct References {
    pub blobs: BTreeMap<[u8; 32], Blob>,
    pub packages: BTreeMap<[u8; 32], ToolchainPackage>,
}

pub(super) struct Blob {
    pub code: CodeRef,
    /// Never empty. Each action has its version if that is an earlier one.
    pub actions: Vec<(FullyQualifiedName, Option<SemVer>)>,
}

pub(super) struct ToolchainPackage {
    pub package: CondaPackage,
    /// The toolchains of containers that have it, such as `nodejs 24.9.0`. Empty if only builds have used it.
    pub needed_by: BTreeSet<String>,
}

impl References {
    pub fn add_chunk(&mut self, chunk: &[u8]) -> Result<(), EntityError> {
        for (name, entity) in raft_store::entities_in(chunk)? {
            if let Entity::Action(action) = decode(&name, &entity)? {
                self.add(&action, None);
            }
        }
        for (key, value) in raft_store::documents_in(chunk, Table::ARCHIVED_ACTIONS)? {
            let version = codec::decode(&value).map_err(|error| EntityError::Corrupted(format!("{key}: {error}")))?;
            if let Entity::Action(action) = version {
                self.add(&action, Some(action.version));
            }
        }
        Ok(())
    }

    fn add(&mut self, action: &Action, version: Option<SemVer>) {
        for code in own_blobs(action) {
            let blob = self.blobs.entry(code.sha256).or_insert(Blob { code, actions: Vec::new() });
            blob.actions.push((action.fqn(), version));
        }
        for pin in downloaded_toolchains(action) {
            let name = pin.at_runtime.then(|| format!("{} {}", pin.tool.as_str(), pin.version));
            for package in pin.packages {
                let Some(blob) = package_blob(&package) else { continue };
                let new = ToolchainPackage { package, needed_by: BTreeSet::new() };
                self.packages.entry(blob.sha256).or_insert(new).needed_by.extend(name.clone());
            }
        }
    }
}

/// Splits the blob `sha256`, whose `size` verified bytes come from `content`.
pub(super) fn parts(sha256: [u8; 32], size: u64, mut content: impl Read) -> impl Iterator<Item = io::Result<Part>> {
    let upload = *uuid::Uuid::new_v4().as_bytes();
    (0..size).step_by(PART).map(move |offset| {
        let end = size.min(offset + PART as u64);
        let mut chunk = vec![0; (end - offset) as usize];
        content.read_exact(&mut chunk)?;
        Ok(Part::Code(StoreBlobPart { upload, offset, chunk, sha256: (end == size).then_some(sha256) }))
    })
}
