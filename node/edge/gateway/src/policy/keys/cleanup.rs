//! What other transactions add to delete keys along with their API or their namespace. All functions read the store.

use std::ops::ControlFlow;

use protocol::{
    EntityName,
    command::{Condition, MetaOp},
    document::Document,
};
use whisp_cluster::{documents::DocumentError, raft::Groups};

use super::stored::{Record, Sharing, split_document_key};
use crate::policy::ApiId;

/// Whether `api` has a key or is shared.
pub(crate) fn has_keys_or_shares(groups: &Groups, api: &ApiId) -> Result<bool, DocumentError> {
    let mut is_found = false;
    groups.visit_documents::<Record>(&api.id, |key, document| {
        is_found = split_document_key(&key).0 == &*api.id
            && !matches!(document.value, Record::Access(access) if access.sharing == Sharing::Private);
        if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(is_found)
}

/// Deletes the keys and the sharing of `api`. The condition fails if a key was issued in between.
///
/// # Errors
/// [`DocumentError`].
pub fn removal(groups: &Groups, api: &ApiId) -> Result<(Condition, Vec<MetaOp>), DocumentError> {
    // Read before the keys, so that a key that the scan misses has changed the revision.
    let revision = groups.document::<Record>(&api.id)?.map(|access| access.revision);
    let mut ops = vec![Record::delete(&api.id)];
    groups.visit_documents::<Record>(&format!("{}/", api.id), |key, _| {
        ops.push(Record::delete(&key));
        ControlFlow::Continue(())
    })?;
    Ok((Record::unchanged(&api.id, revision), ops))
}

/// Deletes the keys that `namespace` issued and the shares that name it, so that a later owner of the name inherits
/// neither.
///
/// # Errors
/// [`DocumentError`].
pub fn namespace_removal(
    groups: &Groups,
    namespace: &EntityName,
) -> Result<(Vec<Condition>, Vec<MetaOp>), DocumentError> {
    let (mut conditions, mut ops) = (Vec::new(), Vec::new());
    groups.visit_documents::<Record>("", |key, document| {
        match document.value {
            Record::Key(stored) => ops.extend((stored.namespace == *namespace).then(|| Record::delete(&key))),
            Record::Access(mut access) => {
                if let Sharing::Namespaces(namespaces) = &mut access.sharing
                    && namespaces.remove(namespace)
                {
                    conditions.push(Record::unchanged(&key, Some(document.revision)));
                    ops.push(Record::Access(access).put(&key));
                }
            }
        }
        ControlFlow::Continue(())
    })?;
    Ok((conditions, ops))
}
