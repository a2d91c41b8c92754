//! Writers: clients that number their writes and send one at a time, so that one receipt serves all their writes.
//!
//! A write names its writer in a last [`Change`], a check of the receipt's key. Below feature level 4 that key never
//! exists, so the check holds and the write gets a receipt of its own. The shard's log thus decides which kind of receipt
//! a write gets, even if its attempts pass through nodes that disagree about the level.

use super::{Change, Condition, Effect, Write};

/// No user's key begins with `~`, and the keys of other receipts continue with a hexadecimal digit.
const KEY_PREFIX: &str = "~w";

/// A write that names its writer.
#[derive(Debug, Clone, Copy)]
pub struct NumberedWrite<'a> {
    /// The key of the writer's receipt.
    pub receipt_key: &'a str,
    pub number: u64,
    /// The changes that the client asked for.
    pub changes: &'a [Change],
}

impl<'a> NumberedWrite<'a> {
    /// `None` unless the changes of `write` end with a [`marker`].
    pub fn of(write: &'a Write) -> Option<Self> {
        let (last, changes) = write.changes.split_last()?;
        let Condition::NotVersion(number) = last.condition else { return None };
        last.key.starts_with(KEY_PREFIX).then_some(Self { receipt_key: &last.key, number, changes })
    }
}

/// The change to append to write `number` of `writer`. The write must also have a [`RequestId`](super::RequestId).
pub fn marker(writer: &str, number: u64) -> Change {
    Change { key: [KEY_PREFIX, writer].concat(), condition: Condition::NotVersion(number), effect: Effect::Check }
}
