//! The state machine `meta`: entities, identities, settings and sessions.

mod dedup;
mod entities;
pub(crate) mod indexes;
mod sessions;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use protocol::{
    Revision, SessionId,
    command::{MetaCommand, MetaKey, MetaReply, Origin},
};

use super::State;
use crate::error::StoreError;

/// A change that a command made. The node updates its caches from these changes.
#[derive(Debug, Clone, PartialEq)]
pub enum MetaChange {
    Put {
        key: MetaKey,
        revision: Revision,
        value: Arc<[u8]>,
    },
    Deleted(MetaKey),
    SessionOpened(SessionId),
    SessionExpired(SessionId),
    /// A snapshot was installed: everything may have changed.
    Reset,
}

/// Applies the entry at `index`.
///
/// # Errors
/// [`StoreError`] if the state cannot be read. The caller must then discard the writes.
pub fn apply(
    state: &mut impl State,
    index: u64,
    origin: Option<Origin>,
    command: &MetaCommand,
    changes: &mut Vec<MetaChange>,
) -> Result<MetaReply, StoreError> {
    match (command, origin) {
        // An origin requires an open session, so the commands that open one are not deduplicated by origin.
        (MetaCommand::OpenSession { .. } | MetaCommand::ReopenSession { .. }, _) | (_, None) => {
            act(state, index, command, changes)
        }
        (_, Some(origin)) => {
            let highest = match dedup::look(state, origin)? {
                dedup::Known::Reply(reply) => return Ok(reply),
                dedup::Known::New { highest } => highest,
            };
            let reply = act(state, index, command, changes)?;
            // A session may expire itself, in which case its reply is not stored.
            if !matches!(command, MetaCommand::ExpireSession { .. }) || sessions::is_open(state, origin.session)? {
                dedup::keep_reply(state, origin, &reply, highest)?;
            }
            Ok(reply)
        }
    }
}

fn act(
    state: &mut impl State,
    index: u64,
    command: &MetaCommand,
    changes: &mut Vec<MetaChange>,
) -> Result<MetaReply, StoreError> {
    match command {
        MetaCommand::Write(txn) => entities::write(state, Revision(index), txn, changes),
        MetaCommand::OpenSession { node, node_name } => sessions::open(state, *node, node_name, changes),
        MetaCommand::ReopenSession { expired, node_name } => sessions::reopen(state, *expired, node_name, changes),
        MetaCommand::ExpireSession { session } => sessions::expire(state, *session, changes),
        MetaCommand::ForgetSession { session } => sessions::forget(state, *session, changes),
        // `checksum.rs` computes the checksum; the state does not change.
        MetaCommand::Checksum => Ok(MetaReply::ChecksumBegun),
    }
}
