//! The code blobs of a backup.

use std::collections::BTreeMap;

use protocol::{
    FullyQualifiedName, codec,
    document::Table,
    entity::{Entity, SemVer, action::CodeRef},
    peer::blobs::{PART, StoreBlobPart},
};
use raft_store::backup::Part;
use whisp_cluster::entities::{blob_of, code_file};
use whisp_entities::EntityError;

/// The blobs that a snapshot of `meta` references, by hash.
#[derive(Default)]
pub(super) struct References(BTreeMap<[u8; 32], Blob>);

pub(super) struct Blob {
    pub code: CodeRef,
    /// Never empty. Each action has its version if that is an earlier one.
    pub actions: Vec<(FullyQualifiedName, Option<SemVer>)>,
}

impl References {
    pub fn add_chunk(&mut self, chunk: &[u8]) -> Result<(), EntityError> {
        for (name, entity) in raft_store::entities_in(chunk)? {
            if let Some(code) = code_file(&name, &entity)? {
                self.add(code, name, None);
            }
        }
        for (key, value) in raft_store::documents_in(chunk, Table::ARCHIVED_ACTIONS)? {
            let version: Entity =
                codec::decode(&value).map_err(|error| EntityError::Corrupted(format!("{key}: {error}")))?;
            if let (Some(code), Entity::Action(action)) = (blob_of(&version), &version) {
                self.add(code.clone(), action.fqn(), Some(action.version));
            }
        }
        Ok(())
    }

    fn add(&mut self, code: CodeRef, action: FullyQualifiedName, version: Option<SemVer>) {
        self.0.entry(code.sha256).or_insert(Blob { code, actions: Vec::new() }).actions.push((action, version));
    }

    pub fn into_blobs(self) -> impl Iterator<Item = Blob> {
        self.0.into_values()
    }
}

/// Splits the blob `bytes`, whose hash is `sha256`.
pub(super) fn parts(sha256: [u8; 32], bytes: &[u8]) -> impl Iterator<Item = Part> {
    let upload = *uuid::Uuid::new_v4().as_bytes();
    (0..bytes.len()).step_by(PART).map(move |offset| {
        let end = bytes.len().min(offset + PART);
        let sha256 = (end == bytes.len()).then_some(sha256);
        Part::Code(StoreBlobPart { upload, offset: offset as u64, chunk: bytes[offset..end].to_vec(), sha256 })
    })
}
