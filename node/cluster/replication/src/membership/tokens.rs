//! What a starting or joining node must know about the cluster token. [`crate::token`] rotates it.

use protocol::peer::token::{Fingerprint, Rotation};
use raft_store::{StoreError, Tokens};
use sha2::{Digest, Sha256};

use crate::raft::{Groups, Setting};

/// What operators and joining nodes are told during a rotation.
pub const UNFINISHED: &str = "a rotation of the cluster token is unfinished, so the old token may still work and no \
                              node can join; finish it with `whisp token rotate`";

impl Groups {
    /// The rotation in progress, as applied on this node.
    pub fn token_rotation(&self) -> Result<Option<Setting<Rotation>>, StoreError> {
        self.setting(Rotation::SETTING)
    }
}

pub(crate) fn generate() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

pub(crate) fn fingerprint(token: &str) -> Fingerprint {
    Sha256::new().chain_update("whisp token fingerprint: ").chain_update(token).finalize().into()
}

/// Whether a member may start although `configured` is not its primary token. Its configuration cannot change at the
/// same moment as the token, so it may be ahead or behind; the stored tokens apply either way.
pub(crate) fn accepts_configured(tokens: &Tokens, configured: &str) -> bool {
    let is_retired = tokens.retired.contains(&fingerprint(configured));
    if is_retired {
        tracing::warn!(
            "the configured cluster token was replaced by a rotation; using the one in the data directory; set --token, \
             WHISP_TOKEN or cluster.token to what `whisp token` prints"
        );
    }
    is_retired || tokens.secondary.as_deref() == Some(configured)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_fingerprint_is_frozen() {
        let frozen = "ffe0c85b6bcae6488c88c7db56902748655305564c079c38d34da9aac2e9b671";
        assert_eq!(hex::encode(super::fingerprint("token")), frozen);
    }
}
