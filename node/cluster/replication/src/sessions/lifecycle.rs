//! The session of this process, opened at startup and again after it expires. Fencing invalidates the in-flight work of
//! the node's earlier sessions.

use std::time::Duration;

use futures_util::future::try_join_all;
use protocol::{
    ActivationId, SessionId, ShardId,
    command::{MetaCommand, MetaReply, ShardOp, ShardReply},
};
use raft_store::NewestSession;
use whisp_base::task::boxed;

use crate::{
    health::DiskState,
    raft::{Groups, PROPOSE_TIMEOUT, ProposeError},
};

/// Retry delay while there is no leader.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The time in which peers learn of a change in this node's health.
const REPORT_DELAY: Duration = Duration::from_millis(1500);
/// The number of failed attempts between two "waiting for a leader" warnings.
const WARN_EVERY: u32 = 5;
/// How long startup waits for shards once `meta` has a leader. One shard without a quorum must not keep the node from
/// serving the others.
const SHARD_TIMEOUT: Duration = Duration::from_secs(10);

/// Why there is no session.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("unexpected reply to {command}: {reply}")]
    UnexpectedReply { command: &'static str, reply: String },
}

/// An accepted activation that this session has to schedule. Its payload is stored in the shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Waiting {
    pub id: ActivationId,
    pub shard: ShardId,
    pub attempt: u32,
}

/// Opens the next session of this node, which ends the one before. Waits as long as there is no leader.
///
/// # Errors
/// [`SessionError`] for permanent failures only.
#[boxed]
pub async fn open(groups: &Groups, node_name: &str) -> Result<SessionId, SessionError> {
    // A delayed duplicate of `OpenSession` would close the session that its retry has opened. `ReopenSession` cannot.
    let is_current = groups.up_to_date(PROPOSE_TIMEOUT).await.is_ok();
    let (node, name) = (groups.node(), || node_name.to_owned());
    let previous = newest(groups).map_or(SessionId { node, incarnation: 0 }, |newest| newest.session);
    let command = MetaCommand::ReopenSession { expired: previous, node_name: name() };
    if is_current {
        return open_with(groups, command).await;
    }
    // This replica may be behind, so `previous` may not be the node's newest session. If an earlier process left a
    // newer one open, the first command returns that session instead of opening one. The second command replaces
    // whichever session the first returned, so this process never adopts the session of its predecessor.
    let expired = propose(groups, command).await?;
    open_with(groups, MetaCommand::ReopenSession { expired, node_name: name() }).await
}

async fn open_with(groups: &Groups, command: MetaCommand) -> Result<SessionId, SessionError> {
    let session = propose(groups, command).await?;
    groups.opened(session);
    Ok(session)
}

/// Proposes a command that opens a session, and retries until there is a leader.
async fn propose(groups: &Groups, command: MetaCommand) -> Result<SessionId, SessionError> {
    let mut asked = 0;
    let reply = loop {
        match groups.propose_meta(command.clone()).await {
            Err(error) if error.may_pass() => {
                asked += 1;
                if asked % WARN_EVERY == 0 {
                    tracing::warn!(
                        %error,
                        "waiting for a leader of the cluster; a majority of voters must be running"
                    );
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
            outcome => break outcome?,
        }
    };
    match reply {
        MetaReply::SessionOpened { session, closed } => {
            tracing::info!(
                %session,
                closed = closed.map(tracing::field::display),
                "session opened"
            );
            Ok(session)
        }
        reply => Err(unexpected("OpenSession", &reply)),
    }
}

/// Adopts the successor of an [`expired`] session: a newer one that a duplicate request has opened, or else a new one.
///
/// # Errors
/// The errors are those of [`open`].
#[boxed]
pub async fn next(groups: &Groups, node_name: &str) -> Result<SessionId, SessionError> {
    // The leader expires the sessions of a node whose disk hangs. A new session would therefore expire too, until the
    // disk works again and the leader has had time to learn of that.
    let hangs = || groups.health().disk(groups.node()) == DiskState::Hanging;
    let mut has_hung = hangs();
    while has_hung {
        has_hung = hangs();
        tokio::time::sleep(REPORT_DELAY).await;
    }
    let mine = groups.session();
    if let Some(newest) = newest(groups).filter(|newest| newest.open && mine.is_none_or(|mine| newest.session > mine)) {
        groups.opened(newest.session);
        return Ok(newest.session);
    }
    // The network that cost this node its session is likely to delay a request until after its retry has succeeded.
    // `ReopenSession` makes such a duplicate harmless.
    match mine {
        Some(expired) => open_with(groups, MetaCommand::ReopenSession { expired, node_name: node_name.into() }).await,
        None => open(groups, node_name).await,
    }
}

/// This node's newest session in the local replica.
pub(super) fn newest(groups: &Groups) -> Option<NewestSession> {
    let all = groups.store().meta().sessions().unwrap_or_default();
    all.into_iter().find(|newest| newest.session.node == groups.node())
}

/// Fences the sessions before `session` in every shard, as the shard leaders also do.
///
/// This call must complete before the process is ready. A shard that stays leaderless is left to its next leader.
/// Returns how many running activations these fences recorded as lost.
///
/// # Errors
/// [`SessionError`] for permanent failures only.
#[boxed]
pub async fn fence_earlier(groups: &Groups, session: SessionId, node_name: &str) -> Result<u64, SessionError> {
    let before = SessionId { incarnation: session.incarnation - 1, ..session };
    if before.incarnation == 0 {
        return Ok(0);
    }
    let fenced = groups.shards().map(|shard| async move {
        tokio::select! {
            lost = fence(groups, shard, before, node_name) => lost,
            () = shards_are_late(groups) => {
                tracing::warn!(
                    %shard,
                    "shard has no leader; its namespaces accept no work until two of its three replicas are running"
                );
                Ok(0)
            }
        }
    });
    Ok(try_join_all(fenced).await?.into_iter().sum())
}

/// Waits until `meta` has a leader, and shards have had time enough to elect theirs.
pub async fn shards_are_late(groups: &Groups) {
    while groups.up_to_date(PROPOSE_TIMEOUT).await.is_err() {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    tokio::time::sleep(SHARD_TIMEOUT).await;
}

/// Closes this process's session, so that its accepted but unstarted work is reassigned immediately.
#[boxed]
pub async fn close(groups: &Groups) {
    let Some(session) = groups.session() else { return };
    if let Err(error) = groups.propose_meta(MetaCommand::ExpireSession { session }).await {
        tracing::warn!(%error, "failed to close session; it will expire after a timeout");
    }
}

/// Waits until this process's session has expired, or a duplicate `OpenSession` has replaced it.
#[boxed]
pub async fn expired(groups: &Groups) {
    let mut notifications = groups.notifications().of_cluster();
    loop {
        notifications.mark_unchanged();
        let has_ended = |mine: SessionId| {
            newest(groups).is_some_and(|newest| newest.session > mine || newest.session == mine && !newest.open)
        };
        // A compute node that was cut off may find its record deleted.
        let is_forgotten = |mine| groups.store().meta().forgotten_sessions().is_ok_and(|all| all.contains(mine));
        if groups.session().is_some_and(|mine| has_ended(mine) || is_forgotten(mine)) {
            return;
        }
        // The sender lives as long as the groups.
        let _ = notifications.changed().await;
    }
}

/// Invalidates the in-flight work in `shard` of `session` and its node's older sessions. Returns the number of running
/// activations that this ended.
pub(crate) async fn fence(
    groups: &Groups,
    shard: ShardId,
    session: SessionId,
    node_name: &str,
) -> Result<u64, SessionError> {
    let fence = ShardOp::Fence { session, node_name: node_name.to_owned() };
    match groups.insist_shard(shard, fence).await? {
        ShardReply::Fenced { lost, .. } => {
            groups.counts().fenced();
            Ok(lost)
        }
        reply => Err(unexpected("Fence", &reply)),
    }
}

/// Requests permission to run attempt `attempt` of `id` here. An unknown outcome is retried, never guessed.
#[boxed]
pub async fn may_start(groups: &Groups, shard: ShardId, id: ActivationId, session: SessionId, attempt: u32) -> bool {
    matches!(groups.insist_shard(shard, ShardOp::Start { id, session, attempt }).await, Ok(ShardReply::Granted))
}

fn unexpected(command: &'static str, reply: &impl std::fmt::Debug) -> SessionError {
    SessionError::UnexpectedReply { command, reply: format!("{reply:?}") }
}
