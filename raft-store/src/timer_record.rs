//! The Raft timers that this node last ran. They are not replicated.

use protocol::{codec, peer::timers::ClusterTimers};
use rocksdb::WriteBatch;
use serde::{Deserialize, Serialize};

use crate::{error::StoreError, store::Store};

/// Key in the `default` family. A binary of level 1 ignores it.
const KEY: &[u8] = b"timers";

/// What the next process must know about the timers of its predecessors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerRecord {
    pub timers: ClusterTimers,
    /// The longest time, in microseconds, for which a leader may still rely on this node to reject candidates.
    pub promise_us: u64,
}

impl Store {
    /// `None` if the store is new, or was last used by a binary of level 1.
    ///
    /// # Errors
    /// [`StoreError`] if it cannot be read.
    pub fn timer_record(&self) -> Result<Option<TimerRecord>, StoreError> {
        let Some(bytes) = self.inner.db.get(KEY)? else { return Ok(None) };
        codec::decode(&bytes).map(Some).map_err(|error| StoreError::unreadable("the node's Raft timers", &error))
    }

    /// Replaces the record durably.
    ///
    /// # Errors
    /// [`StoreError`] on a disk error.
    pub async fn set_timer_record(&self, record: &TimerRecord) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        batch.put(KEY, codec::encode(record));
        self.inner.flusher.write(&self.inner.db, batch)?;
        self.inner.flusher.sync().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timers;

    #[test]
    fn the_record_has_its_frozen_bytes() {
        let timers = ClusterTimers { meta: Timers::ms(1, 2, 3).into(), shards: Timers::ms(4, 5, 6).into() };
        let record = TimerRecord { timers, promise_us: 7 };
        let numbers = [1000_u64, 2000, 3000, 4000, 5000, 6000, 7];
        let frozen: Vec<u8> = std::iter::once(1).chain(numbers.into_iter().flat_map(u64::to_le_bytes)).collect();
        assert_eq!(codec::encode(&record), frozen);
        assert_eq!(codec::decode::<TimerRecord>(&frozen).unwrap(), record);
    }
}
