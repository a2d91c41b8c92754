//! Takes a shard's work back from a node that its leader cannot reach even on a detour, by ending that node's session.
//!
//! Only a fence keeps such a node from finishing work that another has taken over, and only a new session lets it work
//! again. The node opens one at once, and [`recovery`](super::recovery) gives it nothing until the link works.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use protocol::{
    SessionId, ShardId,
    command::{MetaCommand, MetaReply},
};
use raft_store::GroupId;
use whisp_base::background::{self, PassError, loops};

use crate::{
    health::LinkState,
    raft::{Groups, leader::read_index, reads::SESSION_TIMEOUT},
};

/// How long a node must be unreachable before its session is ended. The delay leaves time for a voter with a working
/// link to take the shard over, which interrupts no work.
const TIMEOUT: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Ends the sessions that hold work in `shard` and stay unreachable. Runs on the leader of `shard`, and never returns.
pub(super) async fn run(groups: &Groups, shard: ShardId) {
    let mut health = groups.shared_health().watch();
    let mut first_seen: BTreeMap<SessionId, Instant> = BTreeMap::new();
    loop {
        if first_seen.is_empty() {
            // The sender lives as long as the groups.
            let _ =
                health.wait_for(|now| !now.down.is_empty() || !now.faulty_links(LinkState::Broken).is_empty()).await;
        }
        let sessions = loops::RECOVERY.retry(|| async { unreachable_sessions(groups) }).await;
        first_seen.retain(|session, _| sessions.contains(session));
        for session in sessions {
            let is_overdue = first_seen.entry(session).or_insert_with(Instant::now).elapsed() >= TIMEOUT;
            if is_overdue && let Err(error) = take_back(groups, shard, session).await {
                tracing::warn!(%shard, %session, %error, "failed to take work back; retrying");
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn unreachable_sessions(groups: &Groups) -> Result<Vec<SessionId>, PassError> {
    // A node without a leader of `meta` may be the one that is cut off.
    if groups.isolated_for() >= SESSION_TIMEOUT {
        return Ok(Vec::new());
    }
    let health = groups.health();
    let sessions = groups.store().meta().sessions()?;
    let open = sessions.iter().filter(|newest| newest.open).map(|newest| newest.session);
    Ok(open.filter(|session| health.is_cut_off(session.node)).collect())
}

async fn take_back(groups: &Groups, shard: ShardId, session: SessionId) -> Result<(), PassError> {
    let reader = groups.store().shard(shard);
    if !background::blocking(move || reader.has_work_of(session)).await? {
        return Ok(());
    }
    let group = GroupId::Shard(shard);
    let raft = groups.hosted(group).ok_or("the replica has stopped")?;
    read_index(groups.reads(), group, &raft).await.map_err(|_| "no quorum has confirmed this leader")?;
    if groups.propose_meta(MetaCommand::ExpireSession { session }).await? == MetaReply::SessionExpired(true) {
        tracing::warn!(%shard, %session, "expired the session of an unreachable node that held work");
        groups.counts().session_expired();
    }
    Ok(())
}
