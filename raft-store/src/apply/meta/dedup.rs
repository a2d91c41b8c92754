//! Deduplication: a repeated proposal gets the original reply. The replies to a session's last [`REPLY_WINDOW`]
//! sequence numbers are kept while it is open.

use std::ops::ControlFlow;

use protocol::{
    SessionId,
    command::{MetaReply, Origin, REPLY_WINDOW},
};

use super::sessions;
use crate::{
    apply::{self, State, scan_prefix},
    error::StoreError,
    key_spaces::{HighestSequence, KeySpace, Replies},
    keys::KeyWriter,
};

/// Replies outside the window are deleted once per this many sequence numbers.
const SWEEP_EVERY: u64 = 256;

/// The result of looking up a proposal.
pub enum Known {
    /// The reply to return without executing the command.
    Reply(MetaReply),
    /// The command must be executed. `highest` is the session's highest sequence number so far.
    New { highest: Option<u64> },
}

/// Decides whether the proposal `origin` must be executed.
///
/// Proposals may commit out of order, so a sequence number below the session's highest can still be new. Within the
/// window, a missing reply proves that the command has not run. Below the window, the reply may have been deleted, so
/// the command is refused rather than possibly executed twice.
pub fn look(state: &impl State, origin: Origin) -> Result<Known, StoreError> {
    if !sessions::is_open(state, origin.session)? {
        return Ok(Known::Reply(MetaReply::SessionClosed));
    }
    let highest = apply::get::<HighestSequence>(state, &origin.session)?;
    // In the common case the sequence number is a new maximum, so there is no reply to look up.
    let Some(last) = highest.filter(|highest| origin.sequence <= *highest) else { return Ok(Known::New { highest }) };
    if let Some(reply) = apply::get::<Replies>(state, &(origin.session, origin.sequence))? {
        return Ok(Known::Reply(reply));
    }
    let is_forgotten = origin.sequence.saturating_add(REPLY_WINDOW) <= last;
    Ok(if is_forgotten { Known::Reply(MetaReply::SequenceForgotten) } else { Known::New { highest } })
}

/// Stores the reply to `origin`, and deletes the replies that left the window. `highest` comes from [`look`].
pub fn keep_reply(
    state: &mut impl State,
    origin: Origin,
    reply: &MetaReply,
    highest: Option<u64>,
) -> Result<(), StoreError> {
    apply::put::<Replies>(state, &(origin.session, origin.sequence), reply);
    let highest = highest.unwrap_or(0);
    if origin.sequence < highest {
        return Ok(());
    }
    apply::put::<HighestSequence>(state, &origin.session, &origin.sequence);
    if origin.sequence / SWEEP_EVERY > highest / SWEEP_EVERY {
        // The previous sweep deleted all earlier replies. Scanning their tombstones would be slow until compaction.
        let swept = (highest / SWEEP_EVERY * SWEEP_EVERY + 1).saturating_sub(REPLY_WINDOW);
        let first_kept = (origin.sequence + 1).saturating_sub(REPLY_WINDOW);
        let from = Replies::key(&(origin.session, swept));
        let to = Replies::key(&(origin.session, first_kept));
        // Keys are deleted individually, because range tombstones would slow down every later read of the space.
        let mut forgotten = Vec::new();
        state.scan(&from, &to, &mut |key, _| {
            forgotten.push(key.to_vec());
            Ok(ControlFlow::Continue(()))
        })?;
        forgotten.into_iter().for_each(|key| state.delete(key));
    }
    Ok(())
}

/// Drops all replies of a session that closed.
pub fn forget(state: &mut impl State, session: SessionId) -> Result<(), StoreError> {
    let mut prefix = KeyWriter::new(Replies::NUMBER);
    prefix.session(session);
    let mut forgotten = Vec::new();
    scan_prefix(state, &prefix.finish(), &mut |key, _| {
        forgotten.push(key.to_vec());
        Ok(ControlFlow::Continue(()))
    })?;
    forgotten.into_iter().for_each(|key| state.delete(key));
    apply::delete::<HighestSequence>(state, &session);
    Ok(())
}
