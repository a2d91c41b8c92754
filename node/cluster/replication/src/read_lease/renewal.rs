//! The renewal loop of [`crate::leases`]: renews this node's lease, and grants leases while it leads `meta`.
//! Renewals also serve as session heartbeats.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use openraft::async_runtime::WatchReceiver;
use protocol::{
    NodeId, SessionId,
    command::{CommandBody, MetaCommand, MetaReply, Reply},
    peer::{
        leader::NotDone,
        lease::{Renew, Renewed},
    },
};
use raft_store::{GroupId, Raft};
use whisp_base::{
    clock::boot_now,
    task::{self, boxed},
};
use whisp_transport::liveness::Members;

use crate::{
    health::DiskState,
    raft::{
        Groups, PROPOSE_TIMEOUT,
        leader::{has_applied, is_alone, write},
        reads::{QUORUM_TIMEOUT, Reads, SESSION_TIMEOUT},
    },
};

/// Timeout of one renewal request, unless two heartbeat intervals are longer.
const RENEW_TIMEOUT: Duration = Duration::from_millis(200);
/// A session expires after this long without progress in `meta`. Longer on slow disks and links.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps this node's lease, and grants those of others while it leads, until the groups stop.
#[boxed]
pub async fn run(groups: Groups) {
    let (reads, stopped) = (Arc::clone(groups.reads()), groups.stopped());
    let Some(meta) = groups.hosted(GroupId::Meta) else { return };
    let (grants, raft) = (Arc::clone(&reads), meta.clone());
    groups.peers().serve(&tokio::runtime::Handle::current(), move |_, renew: Renew| {
        let (grants, raft) = (Arc::clone(&grants), raft.clone());
        async move { grants.grant(&raft, &renew).await }
    });
    let forever = async {
        let mut notifications = groups.notifications().of_cluster();
        let mut looked = boot_now();
        loop {
            let sessions_changed = notifications.has_changed().unwrap_or(false);
            notifications.mark_unchanged();
            if is_alone(&meta) && reads.holder.keep_for_ever() {
                // A single node only needs to react to notifications.
                let _ = notifications.changed().await;
                looked = boot_now();
                continue;
            }
            let now = boot_now();
            if reads.valid() {
                groups.not_cut_off();
            } else {
                groups.counts().was_without_lease(now.saturating_sub(looked));
                // Start the isolation timer even if there are no invocations.
                groups.cut_off_for();
            }
            looked = now;
            reads.follow(&meta, sessions_changed);
            expire_failed(&groups, &reads, &meta);
            let applied = ask(&groups, &reads, &meta).await;
            // Renew after the next apply or the interval, whichever comes first.
            has_applied(&meta, applied + 1, reads.renewal_interval()).await;
        }
    };
    stopped.run_until_cancelled(forever).await;
}

/// Sends one renewal request. Returns the applied index read before sending.
async fn ask(groups: &Groups, reads: &Reads, meta: &Raft) -> u64 {
    let sent_at = boot_now();
    let applied = reads.meta.applied();
    let Some(session) = groups.session() else { return applied };
    let renew = Renew { session, applied };
    let leader = meta.metrics().borrow_watched().current_leader;
    let timeout = RENEW_TIMEOUT.max(2 * reads.timers().groups().meta.heartbeat);
    let answer = match leader {
        Some(leader) if leader == groups.node().0 => Some(reads.grant(meta, &renew).await),
        Some(leader) => groups.peers().call(NodeId(leader), &renew, timeout).await.ok(),
        None => None,
    };
    reads.note_leader(leader.map(NodeId), answer.is_some());
    // `Heard` during a valid lease acknowledges a progress report; do not count it as a refusal.
    if !(answer == Some(Renewed::Heard) && reads.holder.valid(boot_now(), u64::MAX)) {
        groups.counts().asked_for_lease(answer.as_ref());
    }
    match answer {
        Some(Renewed::Granted(lease)) => reads.holder.renewed(sent_at, &lease),
        Some(Renewed::Ended) => reads.holder.give_up(),
        Some(Renewed::Heard | Renewed::NotLeading) | None => {}
    }
    applied
}

/// Expires sessions without heartbeats or without progress.
fn expire_failed(groups: &Groups, reads: &Arc<Reads>, meta: &Raft) {
    // Skip without a recent quorum. `Grants::silent` restarts its timers after a long gap.
    if reads.quorum(meta).is_none_or(|answered| boot_now().saturating_sub(answered) > QUORUM_TIMEOUT) {
        return;
    }
    for (node, silence) in groups.gossip().map(Members::recently_lost).unwrap_or_default() {
        reads.backdate(node, boot_now().saturating_sub(silence));
    }
    let mut silent = reads.leases.with(|grants| grants.silent(SESSION_TIMEOUT, boot_now()));
    // A leader that loses packets misses the heartbeats of healthy nodes, but gossip reaches it by many paths.
    if let Some(members) = groups.gossip().filter(|members| members.is_lossy_outlier()) {
        silent.retain(|session| members.live().iter().all(|member| member.node != session.node));
    }
    let stalled = stalled_sessions(groups, reads);
    if silent.is_empty() && stalled.is_empty() || reads.expiring.swap(true, Ordering::SeqCst) {
        return;
    }
    let (groups, reads, meta) = (groups.clone(), Arc::clone(reads), meta.clone());
    task::spawn(async move {
        for &session in silent.iter().chain(&stalled) {
            let cause = match silent.contains(&session) {
                true => format!("no heartbeat from node for {SESSION_TIMEOUT:?}"),
                false => "node has stopped applying changes".to_owned(),
            };
            tracing::warn!(%session, "{cause}; expiring its session");
            // Never forwarded: the next leader must judge liveness from its own observations.
            let body = CommandBody::Meta { origin: None, command: MetaCommand::ExpireSession { session } };
            let written =
                tokio::time::timeout(reads.timers().latency.extend(PROPOSE_TIMEOUT), write(&meta, body)).await;
            match written.unwrap_or(Err(NotDone::Unknown)) {
                Ok((Reply::Meta(MetaReply::SessionExpired(true)), _)) => groups.counts().session_expired(),
                // Already ended: its node opened several sessions between two updates of the grants.
                Ok((Reply::Meta(MetaReply::SessionExpired(false)), _)) => {
                    reads.leases.with(|grants| grants.closed(session))
                }
                Ok(_) => {}
                Err(error) => tracing::warn!(%session, ?error, "failed to expire session"),
            }
        }
        reads.expiring.store(false, Ordering::SeqCst);
    });
}

/// The sessions of nodes that answer, but do not apply `meta` or have a disk that hangs.
fn stalled_sessions(groups: &Groups, reads: &Reads) -> Vec<SessionId> {
    let health = groups.health();
    // Nodes that share their storage stall together, and none could take over from another.
    if health.disk(groups.node()) != DiskState::Working {
        return Vec::new();
    }
    reads.leases.with(|grants| {
        let mut stalled = grants.stalled(reads.timers().latency.extend(STALL_TIMEOUT));
        stalled.extend(grants.open_sessions().filter(|session| health.disk(session.node) == DiskState::Hanging));
        stalled
    })
}
