//! Chooses the timers of a starting node.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use protocol::{
    NodeId,
    cluster::ClusterSettings,
    level::FeatureLevel,
    peer::{
        lease::GetTimers,
        timers::{ClusterTimers, GetTiming, Timing},
    },
};
use raft_store::{
    GroupId, Store, StoreError, TimerRecord, Timers,
    mistakes::{Mistake, makes},
};
use tokio::runtime::Handle;
use whisp_base::task::boxed;
use whisp_transport::peers::{PeerError, Peers};

use super::NodeTimers;
use crate::{
    entered::Entered,
    raft::{GroupTimers, group},
    read_lease::timers::{REQUEST_TIMEOUT, TimersError, agree, other_members},
};

/// From this level on, nodes may run different timers.
pub(super) const MIXED_TIMERS: FeatureLevel = FeatureLevel::V2;

/// The timers in a node's configuration.
#[derive(Debug, Clone, Copy, Default)]
pub struct Configured {
    meta: Option<Timers>,
    shards: Option<Timers>,
}

impl Configured {
    /// `None` stands for the cluster's timers.
    pub fn new(meta: Option<Timers>, shards: Option<Timers>) -> Self {
        Self { meta, shards }
    }

    fn or(self, cluster: GroupTimers) -> GroupTimers {
        GroupTimers { meta: self.meta.unwrap_or(cluster.meta), shards: self.shards.unwrap_or(cluster.shards) }
    }
}

/// Chooses this node's timers, records them for its next process, and starts to serve them to peers.
///
/// # Errors
/// [`TimersError::Differ`] if the cluster is at level 1 and a running peer has other timers.
#[boxed]
pub async fn choose(
    configured: Configured,
    peers: &Peers,
    store: &Store,
    entered: &Entered,
) -> Result<Arc<NodeTimers>, TimersError> {
    let is_new_cluster =
        entered.member.founding && group::setting::<ClusterSettings>(store, ClusterSettings::SETTING)?.is_none();
    let (confirmed, record) = (confirmed(store)?, store.timer_record()?);
    let timers = configured.or(match (confirmed, record) {
        _ if is_new_cluster => GroupTimers::DEFAULT,
        (Some(confirmed), _) => confirmed,
        (None, Some(record)) => record.timers.into(),
        // The data directory or backup was written at level 1.
        (None, None) => GroupTimers::FAST,
    });

    let me = entered.member.node;
    let others = other_members(peers, store, me, &entered.known)?;
    let may_differ = is_new_cluster || is_finalized(store)? || is_finalized_at_any(peers, &others).await;
    if !may_differ {
        agree(peers, store, me, &entered.known, timers.meta, false).await?;
    }

    // A node that has never followed a leader has promised nothing, so new nodes start without delay.
    let has_followed = store.holds(GroupId::Meta)?;
    let earlier = record.filter(|_| has_followed).map(|record| Duration::from_micros(record.promise_us));
    let promise = timers.longest_refusal().max(earlier.unwrap_or_default());
    // The longer promise stays on disk until it has expired, in case this process ends before that.
    write_record(store, timers, promise).await?;
    let silence = match confirmed {
        _ if !has_followed => Duration::ZERO,
        _ if makes(Mistake::HasOtherTimers) => timers.longest_refusal(),
        Some(confirmed) => promise.max(confirmed.longest_refusal()),
        None => promise,
    };

    serve(peers, store.clone(), timers, may_differ);
    tracing::debug!(meta = %timers.meta, shard = %timers.shards, ?silence, "chose Raft timers");
    Ok(Arc::new(NodeTimers::new(timers, silence, may_differ)))
}

/// Records the timers that this node will run in the cluster of the member at `address`. Call before asking to join,
/// so that the cluster does not admit a node that cannot start. Returns false if the member has to be asked again.
///
/// # Errors
/// As [`choose`].
pub(crate) async fn adopt(
    configured: Configured,
    peers: &Peers,
    store: &Store,
    address: &str,
) -> Result<bool, TimersError> {
    let Timing { running, cluster, may_differ, .. } = match timing_at(peers, address).await {
        Ok(timing) => timing,
        Err(error) => {
            tracing::debug!(address, %error, "failed to get Raft timers from member");
            return Ok(false);
        }
    };
    let (timers, theirs) = (configured.or(cluster.into()), Timers::from(running.meta));
    if !may_differ && timers.meta != theirs {
        return Err(TimersError::differ(timers.meta, theirs, address));
    }
    write_record(store, timers, timers.longest_refusal()).await?;
    Ok(true)
}

async fn timing_at(peers: &Peers, address: &str) -> Result<Timing, PeerError> {
    let ask = || peers.call_address(address, &GetTiming, REQUEST_TIMEOUT);
    match ask().await {
        Err(PeerError::Unserved(_)) => {}
        answer => return answer,
    }
    let meta = Timers::from(peers.call_address(address, &GetTimers, REQUEST_TIMEOUT).await?);
    // The member may have been starting at the first call.
    match ask().await {
        Err(PeerError::Unserved(_)) => {}
        answer => return answer,
    }
    // A binary of level 1 does not tell its shard timers. If those of `meta` were changed, they suit shards as well.
    let timers = if meta == Timers::META { GroupTimers::FAST } else { GroupTimers { meta, shards: meta } };
    Ok(Timing { running: timers.into(), cluster: timers.into(), may_differ: false, fsync_us: 0 })
}

/// The local replica may be empty or may lag behind the finalization.
async fn is_finalized_at_any(peers: &Peers, others: &[(NodeId, String)]) -> bool {
    let mut answers: FuturesUnordered<_> =
        others.iter().map(|(node, _)| peers.call(*node, &GetTiming, REQUEST_TIMEOUT)).collect();
    while let Some(answer) = answers.next().await {
        if answer.is_ok_and(|timing| timing.may_differ) {
            return true;
        }
    }
    false
}

fn is_finalized(store: &Store) -> Result<bool, StoreError> {
    Ok(group::setting::<FeatureLevel>(store, FeatureLevel::SETTING)?.is_some_and(|level| level.value >= MIXED_TIMERS))
}

/// The timers that all voters last ran, as applied on this node.
pub(super) fn confirmed(store: &Store) -> Result<Option<GroupTimers>, StoreError> {
    Ok(group::setting::<ClusterTimers>(store, ClusterTimers::SETTING)?.map(|setting| setting.value.into()))
}

/// Writes the record unless it is unchanged.
pub(super) async fn write_record(store: &Store, timers: GroupTimers, promise: Duration) -> Result<(), StoreError> {
    let record = TimerRecord { timers: timers.into(), promise_us: micros(promise) };
    if store.timer_record()? == Some(record) { Ok(()) } else { store.set_timer_record(&record).await }
}

fn serve(peers: &Peers, store: Store, timers: GroupTimers, may_differ: bool) {
    peers.serve(&Handle::current(), move |_, _: GetTiming| {
        // A store that cannot be read stops the node. Until then, the values from startup are safe answers.
        std::future::ready(Timing {
            running: timers.into(),
            cluster: confirmed(&store).ok().flatten().unwrap_or(timers).into(),
            may_differ: may_differ || is_finalized(&store).unwrap_or(false),
            fsync_us: micros(store.fsync_latency()),
        })
    });
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
