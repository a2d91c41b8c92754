//! The session of this process: opened at start, and again if the cluster gave the node up for lost. Nothing counts that an
//! earlier session of this node still has under way.

use std::time::Duration;

use futures_util::future::try_join_all;
use protocol::{
    ActivationId, SessionId, ShardId,
    command::{MetaCommand, MetaReply, ShardOp, ShardReply},
};
use raft_store::NewestSession;

use crate::raft::{Groups, PROPOSE_TIMEOUT, ProposeError};

const LOG_TARGET: &str = "node::cluster::session";

/// Pause before a session is asked for again, while nobody leads.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// It is said so often that a node waits for a leader.
const SAY_AFTER: u32 = 5;
/// A new process waits so long for shards, once `meta` has a leader: one without a majority must not keep it from serving all others.
const SHARD_PATIENCE: Duration = Duration::from_secs(10);

/// Why there is no session.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("unexpected reply to {command}: {reply}")]
    UnexpectedReply { command: &'static str, reply: String },
}

/// One accepted activation that is this session's to place. What it runs lies in the shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Waiting {
    pub id: ActivationId,
    pub shard: ShardId,
    pub attempt: u32,
}

/// Opens the next session of this node, which ends the one before. Waits as long as there is no leader.
///
/// # Errors
/// [`SessionError`], if time does not mend it.
pub async fn open(groups: &Groups, node_name: &str) -> Result<SessionId, SessionError> {
    let mut asked = 0;
    let reply = loop {
        let command = MetaCommand::OpenSession { node: groups.node(), node_name: node_name.to_owned() };
        match groups.propose_meta(command).await {
            Err(error) if error.may_pass() => {
                asked += 1;
                if asked % SAY_AFTER == 0 {
                    tracing::warn!(target: LOG_TARGET, %error, "waiting for a leader of the cluster; a majority of voters must be running");
                }
                tokio::time::sleep(ASK_AGAIN).await;
            }
            outcome => break outcome?,
        }
    };
    let session = match reply {
        MetaReply::SessionOpened { session, closed } => {
            tracing::info!(target: LOG_TARGET, %session, closed = closed.map(tracing::field::display), "session opened");
            session
        }
        reply => return Err(unexpected("OpenSession", &reply)),
    };
    groups.opened(session);
    Ok(session)
}

/// The session that follows one that has [`expired`]: one that was opened by the way, else a new one.
///
/// # Errors
/// As [`open`].
pub async fn next(groups: &Groups, node_name: &str) -> Result<SessionId, SessionError> {
    match newest(groups).filter(|newest| newest.open && groups.session().is_none_or(|mine| newest.session > mine)) {
        Some(NewestSession { session, .. }) => {
            groups.opened(session);
            Ok(session)
        }
        None => open(groups, node_name).await,
    }
}

/// Of this node, as applied here.
fn newest(groups: &Groups) -> Option<NewestSession> {
    let all = groups.store().meta().sessions().unwrap_or_default();
    all.into_iter().find(|newest| newest.session.node == groups.node())
}

/// Fences the sessions before `session` in every shard, as their leaders do, too. A new process is ready only after this. Returns how
/// many activations ran when the process before it died; each has its record then. A shard that has no leader for long is left to
/// its next one.
///
/// # Errors
/// [`SessionError`], if time does not mend it.
pub async fn fence_earlier(groups: &Groups, session: SessionId, node_name: &str) -> Result<u64, SessionError> {
    let before = SessionId { incarnation: session.incarnation - 1, ..session };
    if before.incarnation == 0 {
        return Ok(0);
    }
    let fenced = groups.shards().map(|shard| async move {
        tokio::select! {
            lost = fence(groups, shard, before, node_name) => lost,
            () = shards_are_late(groups) => {
                tracing::warn!(target: LOG_TARGET, %shard, "shard has no leader; its namespaces accept no work until two of its three replicas are running");
                Ok(0)
            }
        }
    });
    Ok(try_join_all(fenced).await?.into_iter().sum())
}

/// Waits until `meta` has a leader, and shards have had time enough to elect theirs.
pub async fn shards_are_late(groups: &Groups) {
    while groups.up_to_date(PROPOSE_TIMEOUT).await.is_err() {
        tokio::time::sleep(ASK_AGAIN).await;
    }
    tokio::time::sleep(SHARD_PATIENCE).await;
}

/// Ends this process's session, so that others go on at once with what it had accepted and not started.
pub async fn close(groups: &Groups) {
    let Some(session) = groups.session() else { return };
    if let Err(error) = groups.propose_meta(MetaCommand::ExpireSession { session }).await {
        tracing::warn!(target: LOG_TARGET, %error, "failed to close session; it will expire after a timeout");
    }
}

/// Waits until the session of this process has ended: the cluster has given it up for lost, or did twice what it was asked once,
/// and opened another.
pub async fn expired(groups: &Groups) {
    let mut news = groups.news().of_cluster();
    loop {
        news.mark_unchanged();
        let has_ended = |mine: SessionId| {
            newest(groups).is_some_and(|newest| newest.session > mine || newest.session == mine && !newest.open)
        };
        if groups.session().is_some_and(has_ended) {
            return;
        }
        // The sender lives as long as the groups.
        let _ = news.changed().await;
    }
}

/// From now on nothing counts in `shard` that `session` or an older one of its node has under way. Returns how many activations
/// ended thereby, because they ran there.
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

/// Asks whether attempt `attempt` of `id` may run here, until there is an answer: an unanswered question is asked
/// again, never decided.
pub async fn may_start(groups: &Groups, shard: ShardId, id: ActivationId, session: SessionId, attempt: u32) -> bool {
    matches!(groups.insist_shard(shard, ShardOp::Start { id, session, attempt }).await, Ok(ShardReply::Granted))
}

fn unexpected(command: &'static str, reply: &impl std::fmt::Debug) -> SessionError {
    SessionError::UnexpectedReply { command, reply: format!("{reply:?}") }
}
