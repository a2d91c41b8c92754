//! The sessions in `meta`. A node opens a session when its process starts, and again if that session expires.
//!
//! Only the newest session of each node is stored, so a node has at most one open session. Its incarnations only
//! increase, even across an expiry or a departure: once a node's record is deleted, [`Forgotten`] supplies the number
//! that its next incarnation must exceed.

use protocol::{SessionId, command::MetaReply, ids::NodeId};

use super::{MetaChange, dedup};
use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::{Forgotten, SessionRecord, Sessions},
};

/// Whether `session` is the open session of its node.
pub fn is_open(state: &impl State, session: SessionId) -> Result<bool, StoreError> {
    let newest = apply::get::<Sessions>(state, &session.node)?;
    Ok(newest.is_some_and(|newest| newest.open && newest.incarnation == session.incarnation))
}

/// Opens the next incarnation of `node` and closes the previous one.
pub fn open(
    state: &mut impl State,
    node: NodeId,
    node_name: &str,
    changes: &mut Vec<MetaChange>,
) -> Result<MetaReply, StoreError> {
    let newest = apply::get::<Sessions>(state, &node)?;
    let incarnation = match &newest {
        Some(newest) => newest.incarnation + 1,
        None => apply::get::<Forgotten>(state, &())?.unwrap_or_default().highest(node) + 1,
    };
    let closed = newest.filter(|newest| newest.open).map(|newest| SessionId { node, incarnation: newest.incarnation });
    if let Some(closed) = closed {
        dedup::forget(state, closed)?;
        changes.push(MetaChange::SessionExpired(closed));
    }
    apply::put::<Sessions>(state, &node, &SessionRecord { incarnation, node_name: node_name.to_owned(), open: true });
    let session = SessionId { node, incarnation };
    changes.push(MetaChange::SessionOpened(session));
    Ok(MetaReply::SessionOpened { session, closed })
}

/// Works like [`open`], but keeps and returns an open session that is newer than `expired`.
///
/// This makes the command safe to repeat. A delayed duplicate finds the session that the first copy opened, whereas
/// [`open`] would close that session.
pub fn reopen(
    state: &mut impl State,
    expired: SessionId,
    node_name: &str,
    changes: &mut Vec<MetaChange>,
) -> Result<MetaReply, StoreError> {
    match apply::get::<Sessions>(state, &expired.node)? {
        Some(SessionRecord { incarnation, open: true, .. }) if incarnation > expired.incarnation => {
            Ok(MetaReply::SessionOpened { session: SessionId { incarnation, ..expired }, closed: None })
        }
        _ => open(state, expired.node, node_name, changes),
    }
}

/// Closes `session` if it is open.
pub fn expire(
    state: &mut impl State,
    session: SessionId,
    changes: &mut Vec<MetaChange>,
) -> Result<MetaReply, StoreError> {
    let newest = apply::get::<Sessions>(state, &session.node)?;
    let Some(open) = newest.filter(|newest| newest.open && newest.incarnation == session.incarnation) else {
        return Ok(MetaReply::SessionExpired(false));
    };
    apply::put::<Sessions>(state, &session.node, &SessionRecord { open: false, ..open });
    dedup::forget(state, session)?;
    changes.push(MetaChange::SessionExpired(session));
    Ok(MetaReply::SessionExpired(true))
}

/// Deletes the record of `session` if it is its node's newest and has ended.
pub fn forget(
    state: &mut impl State,
    session: SessionId,
    changes: &mut Vec<MetaChange>,
) -> Result<MetaReply, StoreError> {
    let newest = apply::get::<Sessions>(state, &session.node)?;
    if newest.is_none_or(|newest| newest.open || newest.incarnation != session.incarnation) {
        return Ok(MetaReply::SessionExpired(false));
    }
    apply::delete::<Sessions>(state, &session.node);
    let others: Vec<NodeId> = apply::entries::<Sessions>(state)?.into_iter().map(|(node, _)| node).collect();
    let forgotten = apply::get::<Forgotten>(state, &())?.unwrap_or_default();
    apply::put::<Forgotten>(state, &(), &forgotten.with(session, &others));
    // The session had already ended. The change is reported again so that the caches of sessions reload.
    changes.push(MetaChange::SessionExpired(session));
    Ok(MetaReply::SessionExpired(true))
}
