//! Confirms a granted start just before its code gets the work. The node may have stood still since the grant, while the
//! cluster ended its session and ran the work elsewhere.

use parking_lot::Mutex;
use protocol::SessionId;

use super::lifecycle::{self, Waiting};
use crate::raft::Groups;

/// Accepted work that its shard has let `session` start.
#[derive(Debug, Clone, Copy)]
pub struct GrantedStart {
    pub work: Waiting,
    pub session: SessionId,
}

pub struct StartConfirmer {
    groups: Groups,
    /// The session that was last seen open, and the applied index of `meta` before that.
    seen_open: Mutex<Option<(SessionId, u64)>>,
}

impl StartConfirmer {
    pub fn new(groups: Groups) -> Self {
        Self { groups, seen_open: Mutex::default() }
    }

    /// Whether the work may still begin. Without a read lease this asks the shard again, and waits for its leader.
    pub async fn confirm(&self, start: GrantedStart) -> bool {
        let GrantedStart { work: Waiting { id, shard, attempt }, session } = start;
        self.is_known_open(session) || lifecycle::may_start(&self.groups, shard, id, session, attempt).await
    }

    /// A node with a read lease has applied every acknowledged write, and so the end of its session too.
    fn is_known_open(&self, session: SessionId) -> bool {
        if !self.groups.has_lease() {
            return false;
        }
        let now = Some((session, self.groups.reads().meta.applied()));
        if *self.seen_open.lock() == now {
            return true;
        }
        let is_open = lifecycle::newest(&self.groups).is_some_and(|newest| newest.session == session && newest.open);
        if is_open {
            *self.seen_open.lock() = now;
        }
        is_open
    }
}
