//! Tokens for remote administration: `whisp-admin.NAME.SECRET`. Only a keyed hash is stored, under the name.

use std::time::Duration;

use protocol::document::{Document, Table};
use raft_store::StoreError;
use rand::{Rng, distr::Alphanumeric};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use whisp_admin_api::{ADMIN_TOKEN_PREFIX, AdminTokenInfo};
use whisp_base::{clock, task};
use whisp_cluster::{
    documents::DocumentError,
    raft::{Groups, PROPOSE_TIMEOUT, ProposeError},
};

use super::DataKey;

/// Letters and digits: 256 bits.
const SECRET_LENGTH: usize = 43;
const MAX_NAME: usize = 60;
const MAX_TOKENS: usize = 256;
const MAX_LIFETIME: Duration = Duration::from_secs(3650 * 86_400);

pub struct AdminTokens {
    groups: Groups,
    key: DataKey,
}

#[derive(Debug, Serialize, Deserialize)]
struct StoredToken {
    mac: [u8; 32],
    created_ms: u64,
    created_by: String,
    expires_ms: Option<u64>,
}

impl Document for StoredToken {
    const TABLE: Table = Table::ADMIN_TOKENS;
}

#[derive(Debug, thiserror::Error)]
pub enum AdminTokenError {
    // The name is not quoted: it may be a token that was pasted in its place.
    #[error("a token's name must be 1 to {MAX_NAME} letters, digits, `-`, `_` or `@`")]
    Name,
    #[error("a token's lifetime must be positive and at most 3650 days")]
    Lifetime,
    #[error("the admin token {0} exists already; revoke it, or choose another name")]
    Exists(String),
    #[error("there is no admin token {0}")]
    Unknown(String),
    #[error("the cluster has {MAX_TOKENS} admin tokens; revoke one first")]
    TooMany,
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Read(#[from] DocumentError),
}

impl AdminTokenError {
    /// Whether repeating the request cannot help.
    pub fn is_refusal(&self) -> bool {
        !matches!(self, Self::Propose(_) | Self::Read(_))
    }
}

impl AdminTokens {
    pub fn new(groups: Groups, key: DataKey) -> Self {
        Self { groups, key }
    }

    /// Returns the new token, which cannot be read again.
    pub async fn create(&self, name: &str, lifetime: Option<Duration>, by: &str) -> Result<String, AdminTokenError> {
        check_name(name)?;
        if lifetime.is_some_and(|lifetime| lifetime.is_zero() || lifetime > MAX_LIFETIME) {
            return Err(AdminTokenError::Lifetime);
        }
        // Listing catches up with the leader, so the level is current too.
        if self.list().await?.len() >= MAX_TOKENS {
            return Err(AdminTokenError::TooMany);
        }
        let secret: String = rand::rng().sample_iter(Alphanumeric).take(SECRET_LENGTH).map(char::from).collect();
        let token = format!("{ADMIN_TOKEN_PREFIX}{name}.{secret}");
        let (created_ms, spread_ms) = clock::unix_ms_with_spread();
        let expires_ms = lifetime.map(|lifetime| created_ms + spread_ms + lifetime.as_millis() as u64);
        let stored = StoredToken { mac: self.key.mac(&token), created_ms, created_by: by.to_owned(), expires_ms };
        let written = self.groups.write_if(vec![StoredToken::unchanged(name, None)], vec![stored.put(name)]).await?;
        written.map(|_| token).ok_or_else(|| AdminTokenError::Exists(name.to_owned()))
    }

    pub async fn list(&self) -> Result<Vec<AdminTokenInfo>, AdminTokenError> {
        let stored = self.read(|groups| groups.documents::<StoredToken>("")).await?.into_iter();
        let info = |name, StoredToken { created_ms, created_by, expires_ms, .. }| AdminTokenInfo {
            name,
            created_ms,
            created_by,
            expires_ms,
        };
        Ok(stored.map(|(name, token)| info(name, token.value)).collect())
    }

    /// Once this returns, no node accepts the token.
    pub async fn revoke(&self, name: &str) -> Result<(), AdminTokenError> {
        check_name(name)?;
        if self.get(name).await?.is_none() {
            return Err(AdminTokenError::Unknown(name.to_owned()));
        }
        self.groups.write_if(Vec::new(), vec![StoredToken::delete(name)]).await?;
        Ok(())
    }

    /// The name of `token` if it is valid.
    ///
    /// # Errors
    /// This node cannot confirm that it knows of every revocation.
    pub async fn verify(&self, token: &str) -> Result<Option<String>, AdminTokenError> {
        let parts = token.strip_prefix(ADMIN_TOKEN_PREFIX).and_then(|rest| rest.split_once('.'));
        let Some((name, _)) = parts.filter(|(name, _)| check_name(name).is_ok()) else { return Ok(None) };
        let mac = self.key.mac(token);
        let is_valid = self.get(name).await?.is_some_and(|stored| {
            bool::from(stored.mac.ct_eq(&mac)) && stored.expires_ms.is_none_or(|expires| clock::unix_ms() < expires)
        });
        Ok(is_valid.then(|| name.to_owned()))
    }

    async fn get(&self, name: &str) -> Result<Option<StoredToken>, AdminTokenError> {
        let name = name.to_owned();
        Ok(self.read(move |groups| groups.document(&name)).await?.map(|stored| stored.value))
    }

    /// Runs `read` once this node has every acknowledged write.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Groups) -> Result<T, DocumentError> + Send + 'static,
    ) -> Result<T, AdminTokenError> {
        Box::pin(self.groups.up_to_date(PROPOSE_TIMEOUT)).await?;
        let groups = self.groups.clone();
        let outcome = task::blocking(move || read(&groups)).await;
        Ok(outcome.unwrap_or_else(|error| Err(StoreError::Failed(format!("read task failed: {error}")).into()))?)
    }
}

fn check_name(name: &str) -> Result<(), AdminTokenError> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_@".contains(&byte));
    if is_plain && (1..=MAX_NAME).contains(&name.len()) { Ok(()) } else { Err(AdminTokenError::Name) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bytes_are_frozen() {
        let token = StoredToken { mac: [7; 32], created_ms: 2, created_by: "b".to_owned(), expires_ms: Some(3) };
        let expected = format!("01{}0200000000000000010000000000000062010300000000000000", "07".repeat(32));
        assert_eq!(hex::encode(protocol::codec::encode(&token)), expected);
    }
}
