//! The time at which a restored cluster first started. Records expire, and schedules tick, only from then on.

use raft_store::StoreError;
use whisp_base::clock;

use crate::raft::{Groups, ProposeError, group::put_setting};

/// It needs no feature level, because a node that does not know a setting never reads it.
const SETTING: &str = "restored";

impl Groups {
    /// Stores the present as that time.
    ///
    /// # Errors
    /// [`ProposeError`].
    pub async fn record_restore(&self) -> Result<(), ProposeError> {
        self.write_if(Vec::new(), vec![put_setting(SETTING, &clock::latest_ms())]).await.map(drop)
    }

    /// In milliseconds since the epoch, or `None` if the cluster was never restored. Blocking.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn restored_ms(&self) -> Result<Option<u64>, StoreError> {
        Ok(self.setting::<u64>(SETTING)?.map(|stored| stored.value))
    }
}
