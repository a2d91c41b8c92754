//! Whether the caller of some work may still run it.

use protocol::{call::ActionCall, codec, document::Document, identity::UserDeletion};
use whisp_base::task;

use super::Authenticator;
use crate::EntityError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    Active,
    /// For the work of a namespace: none of its users is unblocked.
    Blocked,
    /// The user was deleted, or lost the namespace, after it invoked the work. For the work of a namespace: all of its
    /// users were.
    Deleted,
}

impl Authenticator {
    /// The standing of the caller of `work`, which was invoked at `invoked_ms`. Reads the store only if the caller's
    /// key no longer exists.
    ///
    /// # Errors
    /// If the users cannot be read.
    pub async fn standing(&self, work: &ActionCall, invoked_ms: u64) -> Result<Standing, EntityError> {
        let (directory, internal) = (self.directory(), |cause: String| EntityError::Internal(cause));
        if let Some(standing) = directory.standing(work).map_err(|error| internal(error.to_string()))? {
            return Ok(standing);
        }
        // The user's key was replaced, or the user was deleted and created again.
        let reader = directory.reader().clone();
        let key = UserDeletion::meta_key(&UserDeletion::key(&work.namespace, &work.subject));
        let stored = task::blocking(move || reader.get(&key)).await.map_err(|error| internal(error.to_string()))??;
        let deletion = stored.map(|stored| codec::decode::<UserDeletion>(&stored.value)).transpose();
        Ok(match deletion.map_err(|error| EntityError::Corrupted(format!("a deleted user: {error}")))? {
            Some(UserDeletion { deleted_ms }) if deleted_ms >= invoked_ms => Standing::Deleted,
            _ => Standing::Active,
        })
    }
}
