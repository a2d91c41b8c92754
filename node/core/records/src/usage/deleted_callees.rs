//! Tells whether the function behind a series has been deleted.

use protocol::{
    EntityName, FullyQualifiedName,
    call_stats::{Callee, OTHER},
    codec,
    command::MetaKey,
    entity::Entity,
    names::EntityPath,
};
use raft_store::MetaReader;

/// A series does not say whose package its function is in, so one that the namespace calls in a shared package without a
/// binding counts as deleted too. Blocks.
pub fn is_deleted(meta: &MetaReader, namespace: &EntityName, callee: &Callee) -> bool {
    let read = |package: Option<&str>, name: &str| {
        let path = EntityPath { namespace: namespace.clone(), package: package.map(EntityName::new).transpose().ok()? };
        meta.get(&MetaKey::Entity(FullyQualifiedName::new(path, EntityName::new(name).ok()?))).ok()
    };
    let is_binding = |package: &str| {
        let entity = read(None, package).flatten().and_then(|stored| codec::decode::<Entity>(&stored.value).ok());
        matches!(entity, Some(Entity::Package(package)) if package.binding.is_some())
    };
    match callee.name.split_once('/') {
        _ if &*callee.name == OTHER => false,
        Some((package, name)) => read(Some(package), name) == Some(None) && !is_binding(package),
        None => read(None, &callee.name) == Some(None),
    }
}
