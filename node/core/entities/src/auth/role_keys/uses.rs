//! Stores when named keys were last used. Requests only note it in memory.

use std::{sync::atomic::Ordering, time::Duration};

use protocol::document::Document;

use super::{
    RoleKeys,
    index::NamedKey,
    stored::{KeyUse, RoleKey},
};
use crate::auth::UserError;

const INTERVAL: Duration = Duration::from_secs(60);
/// A use that follows the stored one by less is not stored.
const RESOLUTION_MS: u64 = 5 * 60_000;

impl RoleKeys {
    /// Runs until the node stops.
    pub async fn keep_saving_uses(self) {
        let saving = async {
            loop {
                tokio::time::sleep(INTERVAL).await;
                self.save_uses().await;
            }
        };
        self.users.groups.stopped().run_until_cancelled(saving).await;
    }

    pub(in crate::auth) async fn save_uses(&self) {
        for key in self.authenticator.directory().named_keys() {
            if let Err(error) = self.save_use(&key).await {
                tracing::warn!(key = key.path, %error, "failed to store the last use of a key; will try again");
                return;
            }
        }
    }

    async fn save_use(&self, key: &NamedKey) -> Result<(), UserError> {
        let used_ms = key.used_ms.load(Ordering::Relaxed);
        if used_ms == key.saved_ms.load(Ordering::Relaxed) {
            return Ok(());
        }
        let path = key.path.clone();
        let stored = self.users.blocking(move |reader| Ok(KeyUse::read(&reader, &path)?)).await?;
        if stored.is_none_or(|stored| used_ms >= stored + RESOLUTION_MS) {
            let not_revoked = RoleKey::unchanged(&key.path, Some(key.revision));
            self.users.groups.write_if(vec![not_revoked], vec![KeyUse { used_ms }.put(&key.path)]).await?;
        }
        key.saved_ms.store(used_ms, Ordering::Relaxed);
        Ok(())
    }
}
