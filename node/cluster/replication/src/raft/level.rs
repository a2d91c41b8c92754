//! The cluster's feature level, and the checks that keep proposals within it.

use std::sync::atomic::Ordering;

use protocol::level::{FeatureLevel, LevelTooLow};
use raft_store::{Store, StoreError};
use whisp_base::task;

use super::{Groups, ProposeError};

impl Groups {
    /// The cluster's level as applied on this node. Reads the store only while the level is below the newest.
    pub fn feature_level(&self) -> FeatureLevel {
        let known = FeatureLevel(self.0.feature_level.load(Ordering::Relaxed));
        if known >= FeatureLevel::NEWEST {
            return known;
        }
        match self.setting::<FeatureLevel>(FeatureLevel::SETTING) {
            Ok(None) => known,
            Ok(Some(stored)) => {
                self.0.feature_level.fetch_max(stored.value.0, Ordering::Relaxed);
                stored.value
            }
            Err(error) => {
                // Levels only rise, so the last known one is safe.
                tracing::error!(%error, "failed to read the feature level");
                known
            }
        }
    }

    /// Checks that the cluster has reached `required`. `what_needs` begins the refusal, as in "Apps need".
    ///
    /// # Errors
    /// [`LevelTooLow`], whose text tells the user what to do.
    pub fn require_level(&self, required: FeatureLevel, what_needs: &str) -> Result<(), LevelTooLow> {
        if self.has_level(required) {
            return Ok(());
        }
        Err(LevelTooLow { what_needs: what_needs.to_owned(), required, level: self.feature_level() })
    }

    /// Whether the cluster has reached `level`. Reads the store only until it has.
    pub fn has_level(&self, level: FeatureLevel) -> bool {
        self.0.feature_level.load(Ordering::Relaxed) >= level.0 || self.feature_level() >= level
    }

    /// Rejects a proposal that an older member could not decode, before it is batched with others.
    pub(super) fn check_level(&self, required: FeatureLevel) -> Result<(), ProposeError> {
        self.require_level(required, "The command needs").map_err(|error| ProposeError::Fatal(error.to_string()))
    }
}

/// [`Store::raise_data_version`] on the blocking pool.
pub(crate) async fn raise_data_version(store: &Store, level: FeatureLevel) -> Result<(), StoreError> {
    if store.data_version() >= level {
        return Ok(());
    }
    let store = store.clone();
    let raised = task::blocking(move || store.raise_data_version(level)).await;
    raised.map_err(|error| StoreError::Failed(error.to_string()))?
}
