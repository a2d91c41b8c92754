//! Runs a background loop only while this node leads a group. Each term begins it anew.
//!
//! A deposed leader may not know yet, so the loop's effects must still be safe on two nodes at once.

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use openraft::async_runtime::WatchReceiver;
use protocol::ShardId;
use raft_store::{GroupId, Raft};
use whisp_base::background::{BackgroundLoop, LoopScope};

use super::Groups;

/// Supervises the loop from `start` on the leader of `meta`. Never returns.
pub async fn on_meta_leader<F>(groups: &Groups, name: &'static BackgroundLoop, start: impl Fn() -> F + Sync)
where
    F: Future<Output = ()> + Send,
{
    debug_assert_eq!(name.scope, LoopScope::MetaLeader);
    while_leading(groups, GroupId::Meta, || name.supervise(&start)).await;
}

/// Supervises one loop from `start` for each shard that this node leads. Never returns.
pub async fn on_shard_leaders<F>(groups: &Groups, name: &'static BackgroundLoop, start: impl Fn(ShardId) -> F + Sync)
where
    F: Future<Output = ()> + Send,
{
    debug_assert_eq!(name.scope, LoopScope::ShardLeader);
    let start = &start;
    let follow = |shard| while_leading(groups, GroupId::Shard(shard), move || name.supervise(move || start(shard)));
    join_all(groups.shards().map(follow)).await;
}

async fn while_leading<F: Future<Output = ()>>(groups: &Groups, group: GroupId, start: impl Fn() -> F) {
    let mut opened = groups.notifications().replicas.subscribe();
    loop {
        if let Some(raft) = groups.hosted(group) {
            follow_replica(&raft, &start).await;
        }
        // The sender lives as long as the groups.
        let _ = opened.changed().await;
    }
}

/// Returns when the replica has stopped.
async fn follow_replica<F: Future<Output = ()>>(raft: &Raft, start: &impl Fn() -> F) {
    let mut server = raft.server_metrics();
    let mut led_under = None;
    let mut running = FuturesUnordered::new();
    loop {
        let vote = {
            let now = server.borrow_and_update();
            (now.current_leader == Some(now.id)).then_some(now.vote)
        };
        if vote != led_under {
            led_under = vote;
            running.clear();
            running.extend(vote.map(|_| start()));
        }
        tokio::select! {
            changed = server.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            Some(()) = running.next() => {}
        }
    }
}
