//! Removal of a namespace from its shard.
//!
//! A shard cannot see whether a namespace has a user. Each op is therefore defined so that a delayed duplicate spares
//! the records and accepted work of the name's next user.

use serde::{Deserialize, Serialize};

use crate::{
    ActivationId, EntityName,
    document::{Document, Table},
};

/// Tells every node, including one that was away, that a namespace was purged. It is never removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeMarker {
    /// The revision at which the namespace had lost its last user. What nodes hold of earlier generations is void.
    pub generation: u64,
}

impl Document for PurgeMarker {
    const TABLE: Table = Table::PURGES;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PurgeOp {
    /// Deletes those of `records`, given by start time and id, that belong to `namespace`, with their logs.
    Records { namespace: EntityName, records: Vec<(u64, ActivationId)> },
    /// Deletes a batch of usage and idempotency keys, unless `namespace` has a record or unfinished work.
    Remainder { namespace: EntityName },
    /// Deletes the key-value store, if `version` is still that of its last write.
    Kv { namespace: EntityName, version: u64 },
}

/// What a shard holds of a namespace besides records, unfinished work, dead letters and feeds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remainder {
    pub history: CallHistory,
    /// The number of days that have totals or responses of gateway calls.
    pub api_usage_days: u64,
    pub idempotency_keys: u64,
    pub kv_keys: u64,
    pub kv_version: u64,
}

/// How much is left of a namespace's usage totals and counts of calls.
///
/// The frozen reply has one number for both, so a reader cannot tell them apart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallHistory(u64);

impl CallHistory {
    pub fn new(usage_days: u64, has_call_counts: bool) -> Self {
        Self(usage_days.max(u64::from(has_call_counts)))
    }

    /// The number of days with usage totals, or 1 if only counts of calls are left.
    pub fn days(self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        codec::encode,
        command::{ShardOp, ShardReply},
        peer::leader::{Found, Query},
    };

    #[test]
    fn purges_have_their_frozen_bytes() {
        let namespace = || EntityName::new("ns").unwrap();
        let records = vec![(7, ActivationId::from_bytes(*b"0123456789abcdef"))];
        let encoded = [
            encode(&ShardOp::Purge(PurgeOp::Records { namespace: namespace(), records }.into())),
            encode(&ShardOp::Purge(PurgeOp::Remainder { namespace: namespace() }.into())),
            encode(&ShardReply::Purged { more: true }),
            encode(&Query::Remainder { namespace: namespace() }),
            encode(&Found::Remainder(Remainder {
                history: CallHistory::new(0, true),
                api_usage_days: 2,
                idempotency_keys: 3,
                kv_keys: 4,
                kv_version: 5,
            })),
        ];
        let frozen = [
            "01150000000000000002000000000000006e730100000000000000070000000000000030313233343536373839616263646566",
            "01150000000100000002000000000000006e73",
            "011800000001",
            "010e00000002000000000000006e73",
            "010c00000001000000000000000200000000000000030000000000000004000000000000000500000000000000",
        ];
        assert_eq!(encoded.map(hex::encode), frozen);
    }
}
