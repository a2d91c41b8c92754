//! The hook through which writes to `meta` get their audit entries.

use futures_util::future::BoxFuture;
use protocol::command::MetaTxn;

use super::{Groups, ProposeError};

/// Attributes changes to whoever makes them. Both methods run in the task of the change, and may propose.
pub(crate) trait Auditor: Send + Sync {
    /// Adds an entry to `txn`, if it needs one. After an error, `txn` is not proposed.
    fn add_entry<'a>(&'a self, groups: &'a Groups, txn: &'a mut MetaTxn) -> BoxFuture<'a, Result<(), ProposeError>>;

    /// Commits an entry for a `change` that is no write to `meta`.
    fn commit_entry<'a>(&'a self, groups: &'a Groups, change: String) -> BoxFuture<'a, Result<(), ProposeError>>;
}
