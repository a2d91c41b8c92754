//! Whether the user who invoked some work may still run it.

use protocol::{
    EntityName, codec,
    command::{AcceptedWork, MetaOp},
    document::{Document, Table},
};
use serde::{Deserialize, Serialize};
use whisp_base::task;

use super::Authenticator;
use crate::EntityError;

#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    Active,
    Blocked,
    /// The user was deleted, or lost the namespace, after it invoked the work.
    Deleted,
}

/// Tells a user whose key was replaced from one that was deleted and created again under its name. One is kept for
/// each subject and namespace that was ever deleted, because dead letters and backoff have no age limit.
#[derive(Serialize, Deserialize)]
struct Deletion {
    deleted_ms: u64,
}

impl Document for Deletion {
    const TABLE: Table = Table::DELETED_USERS;
}

/// The op that notes that `subject` loses `namespace`.
pub(super) fn note_deletion(subject: &str, namespace: &EntityName, now_ms: u64) -> MetaOp {
    Deletion { deleted_ms: now_ms }.put(&key(subject, namespace))
}

/// No namespace contains a slash.
fn key(subject: &str, namespace: &EntityName) -> String {
    format!("{namespace}/{subject}")
}

impl Authenticator {
    /// The standing of the caller of `work`, which was invoked at `invoked_ms`. Reads the store only if the caller's
    /// key no longer exists.
    ///
    /// # Errors
    /// If the users cannot be read.
    #[doc(hidden)]
    pub async fn standing(&self, work: &AcceptedWork, invoked_ms: u64) -> Result<Standing, EntityError> {
        let (directory, internal) = (self.directory(), |cause: String| EntityError::Internal(cause));
        if let Some(standing) = directory.standing(work).map_err(|error| internal(error.to_string()))? {
            return Ok(standing);
        }
        let (reader, key) = (directory.reader().clone(), Deletion::meta_key(&key(&work.subject, &work.namespace)));
        let stored = task::blocking(move || reader.get(&key)).await.map_err(|error| internal(error.to_string()))??;
        let deletion = stored.map(|stored| codec::decode::<Deletion>(&stored.value)).transpose();
        Ok(match deletion.map_err(|error| EntityError::Corrupted(format!("a deleted user: {error}")))? {
            Some(Deletion { deleted_ms }) if deleted_ms >= invoked_ms => Standing::Deleted,
            _ => Standing::Active,
        })
    }
}
