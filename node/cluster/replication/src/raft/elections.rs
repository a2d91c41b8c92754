//! When a replica may campaign: not during the startup silence, and promptly after its leader has failed.

use std::time::Duration;

use openraft::{Instant as _, ServerState, async_runtime::WatchReceiver};
use raft_store::{Raft, Timers};

/// With a shorter `election_max`, openraft's additional wait stays as a margin against scheduling delays.
const PROMPT_FROM: Duration = Duration::from_millis(500);
/// Delay after `election_max`, in milliseconds. The minimum lets the other followers' promises expire, and the random
/// part usually lets one follower finish before the next one starts.
const STAGGER_MS: std::ops::Range<u64> = 5..45;
/// Interval between pre-votes that found no quorum.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Runs the election timer of a group with other members, after the startup `silence` and once the replica has applied
/// up to `left`, the index at which it was last removed. Earlier entries hold outdated memberships, possibly with this
/// node as the only member.
pub(super) async fn enable(raft: Raft, timers: Timers, silence: Duration, left: Option<u64>) {
    // Ticks run from the start, because leadership may be transferred to this node, which must then send heartbeats.
    raft.runtime_config().elect(false);
    raft.runtime_config().tick(true);
    tokio::time::sleep(silence).await;
    if raft.wait(None).applied_index_at_least(left, "catch-up to the removal index").await.is_err() {
        return;
    }
    raft.runtime_config().elect(true);
    let alone_votes = raft.voter_ids().eq([*raft.node_id()]);
    if alone_votes && let Err(error) = raft.trigger().elect(false).await {
        tracing::debug!(%error, "group stopped before its election");
    }
    campaign_promptly(raft, timers).await;
}

/// Starts a pre-vote as soon as the promise to a silent leader has expired, until the group stops.
///
/// openraft waits for another election timeout first. That timeout also limits vote requests, so it is long, and
/// would double the failover time. This cannot break a promise: openraft ignores the trigger while one is active.
pub(super) async fn campaign_promptly(raft: Raft, timers: Timers) {
    if timers.election_max < PROMPT_FROM {
        return;
    }
    let mut server = raft.server_metrics();
    loop {
        // An election in progress, which has no committed vote, is left to openraft's timer.
        let follows = {
            let now = server.borrow_and_update();
            now.state == ServerState::Follower && now.vote.is_committed()
        };
        if !follows {
            match server.changed().await {
                Ok(()) => continue,
                Err(_stopped) => return,
            }
        }
        let heard =
            raft.with_raft_state(|state| state.vote_last_modified().filter(|_| state.vote_ref().is_committed()));
        let Ok(heard) = heard.await else { return };
        let pause = match heard.map(|heard| heard.elapsed()) {
            Some(silent) if silent <= timers.election_max => {
                timers.election_max - silent + Duration::from_millis(rand::random_range(STAGGER_MS))
            }
            Some(silent) if silent < timers.election_max + timers.election_min => {
                if raft.trigger().elect(true).await.is_err() {
                    return;
                }
                RETRY_DELAY
            }
            // openraft's own timer has taken over.
            _ => timers.heartbeat,
        };
        tokio::time::sleep(pause).await;
    }
}
