//! Writers: clients that number their writes and send one at a time, so that one receipt serves all their writes.

/// Begins the key of a writer's receipt. No user's key begins with `~`, and the keys of other receipts continue with a
/// hexadecimal digit.
pub(super) const KEY_PREFIX: &str = "~w";

/// The sender of a write, which must also have a [`RequestId`](super::RequestId).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Writer {
    pub name: String,
    /// The number of this write.
    pub number: u64,
}

impl Writer {
    pub fn receipt_key(&self) -> String {
        [KEY_PREFIX, self.name.as_str()].concat()
    }
}
