//! Chooses the timers of a starting node.

use std::{sync::Arc, time::Duration};

use protocol::{
    cluster::{ClusterSettings, NodeTable},
    peer::timers::{ClusterTimers, GetTiming, Timing},
};
use raft_store::{
    GroupId, Store, StoreError, TimerRecord, Timers,
    mistakes::{Mistake, makes},
};
use tokio::runtime::Handle;
use whisp_base::task::boxed;
use whisp_transport::peers::Peers;

use super::NodeTimers;
use crate::{
    entered::Entered,
    raft::{GroupTimers, group},
};

/// Short, because the peer may be down, but enough for the four round trips of a first call.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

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
/// On a disk error.
#[boxed]
pub async fn choose(
    configured: Configured,
    peers: &Peers,
    store: &Store,
    entered: &Entered,
) -> Result<Arc<NodeTimers>, StoreError> {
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

    learn_members(peers, store, entered)?;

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

    serve(peers, store.clone(), timers);
    tracing::debug!(meta = %timers.meta, shard = %timers.shards, ?silence, "chose Raft timers");
    Ok(Arc::new(NodeTimers::new(timers, silence)))
}

/// Records the timers that this node will run in the cluster of the member at `address`. Call before asking to join.
/// Returns false if the member has to be asked again.
///
/// # Errors
/// As [`choose`].
pub(crate) async fn adopt(
    configured: Configured,
    peers: &Peers,
    store: &Store,
    address: &str,
) -> Result<bool, StoreError> {
    let Timing { cluster, .. } = match peers.call_address(address, &GetTiming, REQUEST_TIMEOUT).await {
        Ok(timing) => timing,
        Err(error) => {
            tracing::debug!(address, %error, "failed to get Raft timers from member");
            return Ok(false);
        }
    };
    let timers = configured.or(cluster.into());
    write_record(store, timers, timers.longest_refusal()).await?;
    Ok(true)
}

/// Tells `peers` the addresses of the other members, which a node that has just joined knows only from its admission.
fn learn_members(peers: &Peers, store: &Store, entered: &Entered) -> Result<(), StoreError> {
    let table = group::setting::<NodeTable>(store, NodeTable::SETTING)?.map(|table| table.value).unwrap_or_default();
    let stored = table.members().map(|entry| (entry.node, &entry.address));
    for (node, address) in stored.chain(entered.known.iter().map(|(node, address)| (*node, address))) {
        if node != entered.member.node && !address.is_empty() {
            peers.learn(node, address);
        }
    }
    Ok(())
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

fn serve(peers: &Peers, store: Store, timers: GroupTimers) {
    peers.serve(&Handle::current(), move |_, _: GetTiming| {
        // A store that cannot be read stops the node. Until then, the values from startup are safe answers.
        std::future::ready(Timing {
            running: timers.into(),
            cluster: confirmed(&store).ok().flatten().unwrap_or(timers).into(),
            may_differ: true,
            fsync_us: micros(store.fsync_latency()),
        })
    });
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
