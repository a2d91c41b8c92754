//! The `log` column family: the vote and the log entries of each group.

use super::define::{KeySpace, key_space};
use crate::{
    format::{LogIdRecord, VoteRecord},
    keys::{KeyReader, KeyWriter},
    types::GroupId,
};

key_space!(
    /// The vote of this node.
    VoteSpace = 0x01: () => VoteRecord, |_k, _out| {}, |_from| Some(()));
key_space!(
    /// The last entry that was purged.
    Purged = 0x02: () => LogIdRecord, |_k, _out| {}, |_from| Some(()));
key_space!(
    /// The last entry known to be committed.
    Committed = 0x03: () => LogIdRecord, |_k, _out| {}, |_from| Some(()));
/// Entries by index. Values come from [`crate::format::encode_entry`], not the codec, and have their own checksum.
pub const LOG_ENTRIES: u8 = 0x04;

/// `[group][space]` of the `log` family.
pub fn log_prefix(group: GroupId, space: u8) -> [u8; 5] {
    let mut prefix = [0; 5];
    prefix[..4].copy_from_slice(&group.number().to_be_bytes());
    prefix[4] = space;
    prefix
}

/// Key of a log entry.
pub fn log_key(group: GroupId, index: u64) -> [u8; 13] {
    let mut key = [0; 13];
    key[..5].copy_from_slice(&log_prefix(group, LOG_ENTRIES));
    key[5..].copy_from_slice(&index.to_be_bytes());
    key
}
