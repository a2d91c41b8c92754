//! The holder of a key or sign-in, as an app learns of it.

use std::net::IpAddr;

use protocol::EntityName;
use whisp_admin_api::KEY_LENGTH;

use super::{
    AuthError, Authenticator, Person, Refusal, Role,
    authenticate::{basic, decode},
    directory::{Credential, Kind},
};

const UUID_LENGTH: usize = 36;

/// A key that was valid when it was looked up.
pub struct KeyHolder {
    credential: Credential,
    /// Below that of `credential`, if the key for actions was used.
    role: Role,
}

impl KeyHolder {
    pub fn namespace(&self) -> &EntityName {
        &self.credential.identity.namespace
    }

    pub fn subject(&self) -> &str {
        &self.credential.identity.subject
    }

    pub fn role(&self) -> Role {
        self.role
    }

    /// Set for a sign-in.
    pub fn person(&self) -> Option<&Person> {
        match &self.credential.kind {
            Kind::Named { key, .. } => key.stored.person.as_ref(),
            Kind::User { .. } => None,
        }
    }

    /// `None` for a user's own key.
    pub fn key_name(&self) -> Option<&str> {
        match &self.credential.kind {
            Kind::Named { key, .. } => Some(key.name()),
            Kind::User { .. } => None,
        }
    }
}

impl Authenticator {
    /// The holder of the key `uuid`, unless that is revoked, blocked or expired. This verifies no secret.
    pub fn holder(&self, uuid: &str, now_ms: u64) -> Option<KeyHolder> {
        let credential = self.directory().credential(uuid).ok()??;
        if let Kind::Named { key, .. } = &credential.kind {
            if key.stored.has_expired(now_ms) {
                return None;
            }
            key.note_use(now_ms);
        }
        Some(KeyHolder { role: credential.role(), credential })
    }

    /// Like [`Self::admit`], for the two parts of a key.
    pub fn admit_holder(
        &self,
        (uuid, secret): (&str, &str),
        source: impl FnOnce() -> IpAddr,
        now_ms: u64,
    ) -> Result<KeyHolder, Refusal> {
        // Read first, so that a secret which is replaced meanwhile does not count as its successor.
        let credential = self.directory().credential(uuid).map_err(|_| AuthError::Unavailable)?;
        match self.verify(uuid, secret, now_ms) {
            Ok(caller) => Ok(KeyHolder { credential: credential.ok_or(AuthError::Invalid)?, role: caller.access.role }),
            Err(Refusal::Auth(AuthError::Invalid)) => Err(self.refuse(source(), now_ms).into()),
            Err(refusal) => Err(refusal),
        }
    }

    /// Whether the key of `holder` is still valid, with the same secret.
    pub fn is_current(&self, holder: &KeyHolder, now_ms: u64) -> bool {
        let current = self.holder(&holder.credential.identity.uuid, now_ms);
        current.is_some_and(|it| it.credential.mac == holder.credential.mac && it.namespace() == holder.namespace())
    }

    /// The uuid and secret in an `Authorization` header, if they have the form of a key.
    pub fn key_in(header: &[u8]) -> Option<(String, String)> {
        let (uuid, secret) = decode(basic(header)?)?;
        (uuid.len() == UUID_LENGTH && secret.chars().count() == KEY_LENGTH).then_some((uuid, secret))
    }
}
