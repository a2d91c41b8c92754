//! What work may do on behalf of its [`Principal`].

use protocol::{
    call::{ActionCall, Caller, Principal},
    identity::Identity,
};

use super::{Authenticator, Role};

/// Whether work may run a feed action, which is a deployer's operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeedAccess {
    Granted,
    /// Anybody may have caused the work, so a built-in feed action needs a deployer's key in its arguments.
    NeedsKey,
    Denied,
}

impl Authenticator {
    /// The caller of work that belongs to the namespace of `user`. Its records name `user`.
    pub fn namespace_caller(&self, user: &Identity) -> Caller {
        let principal = Principal::Namespace { generation: self.directory().generation(&user.namespace) };
        Caller { subject: user.subject.clone(), namespace: user.namespace.clone(), principal }
    }

    /// The value of `__OW_API_KEY` for `work`; see [`Self::credentials_of`].
    pub fn api_key_for(&self, work: &ActionCall) -> Option<String> {
        let directory = self.directory();
        match &work.principal {
            Principal::Key(uuid) => self.credentials_of(uuid),
            Principal::Namespace { generation } if *generation != directory.generation(&work.namespace) => None,
            Principal::Namespace { .. } => {
                self.credentials_of(&directory.acting_user(&work.namespace, &work.subject)?.uuid)
            }
        }
    }

    pub fn feed_access(&self, work: &ActionCall) -> FeedAccess {
        let directory = self.directory();
        if !directory.is_shared(&work.namespace) {
            return FeedAccess::Granted;
        }
        let Principal::Key(uuid) = &work.principal else { return FeedAccess::NeedsKey };
        match directory.credential(uuid) {
            Ok(Some(credential)) if credential.role() >= Role::Deployer => FeedAccess::Granted,
            // A revoked key may have had any role.
            _ => FeedAccess::Denied,
        }
    }
}
