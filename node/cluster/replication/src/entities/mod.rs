//! Reads stored entities. Blob repair and collection use this to find the code that actions reference.

mod error;
pub mod references;

use protocol::{
    FullyQualifiedName, codec,
    entity::{Entity, action::CodeRef},
};
use raft_store::MetaReader;

pub use self::error::EntityError;
use self::references::NamedCode;

/// The blobs referenced by any version of any action. Scans all entities and earlier versions.
///
/// # Errors
/// If any entity is unreadable: skipping it would make its blob look unreferenced.
pub fn named_code(meta: &MetaReader) -> Result<NamedCode, EntityError> {
    Ok(references::Referenced::scan(meta)?.into_blobs())
}

/// The code blob that `entity` references, if it is an action with one.
pub fn blob_of(entity: &Entity) -> Option<&CodeRef> {
    match entity {
        Entity::Action(action) => action.exec.code().filter(|code| !code.inline),
        Entity::Package(_) | Entity::Trigger(_) | Entity::Rule(_) => None,
    }
}

/// Decodes the stored bytes of the entity `name`.
///
/// # Errors
/// [`EntityError::Corrupted`].
pub fn decode(name: &FullyQualifiedName, value: &[u8]) -> Result<Entity, EntityError> {
    codec::decode(value).map_err(|error| EntityError::Corrupted(format!("{name}: {error}")))
}
