//! Asks the leader of a namespace's shard how many events a feed may commit.
//!
//! The feeds of a namespace run on different nodes, so one node must keep their [`FeedShares`]. It keeps them in memory,
//! and a new leader begins afresh. The shares only divide the limits. [`Throttle::admit_event`] still enforces them, so a
//! feed that gets no answer proceeds without a share.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{
    ActivationId, EntityName,
    cancel::ActiveQuery,
    identity::Identity,
    peer::{Call, PeerCall},
    throttle::Rates,
};
use raft_store::{ShardReader, StoreError};
use serde::{Deserialize, Serialize};
use tokio::{runtime::Handle, time::Instant};
use whisp_base::{background::blocking, clock};
use whisp_cluster::raft::Groups;

use super::{
    Throttle, Throttled,
    feed_shares::{Demand, FeedShares, ShardUse},
};

const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The leader looks up which activations have ended at most this often, and at most a tenth of the time.
const REFRESH_INTERVAL: Duration = Duration::from_millis(20);
const PAUSE_FACTOR: u32 = 10;
/// The shares of a namespace whose feeds have not asked for this long are dropped.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Clone, Serialize, Deserialize)]
struct TurnCall {
    namespace: EntityName,
    feed: String,
    step: Step,
}

#[derive(Clone, Serialize, Deserialize)]
enum Step {
    Ask(Demand),
    Committed { used: [u32; 2], running: Vec<ActivationId> },
}

#[derive(Serialize, Deserialize)]
enum TurnAnswer {
    Unknown,
    Granted(u32),
    Rate { count: u32, allowed: u32 },
    Concurrency { count: u32, allowed: u32 },
}

impl PeerCall for TurnCall {
    const CALL: Call = Call::TURN_CALL;
    type Answer = TurnAnswer;
}

/// The shares of the namespaces whose shards this node leads. Cheap to clone.
#[derive(Clone)]
pub(super) struct FeedTurns {
    groups: Groups,
    namespaces: Arc<Mutex<HashMap<EntityName, Arc<Mutex<NamespaceShares>>>>>,
}

struct NamespaceShares {
    shares: FeedShares,
    next_refresh: Instant,
}

/// The events that a feed may commit.
#[derive(Clone)]
pub(crate) struct FeedTurn {
    pub events: usize,
    /// `None` if the namespace has no limits to share.
    granted_by: Option<(FeedTurns, TurnCall)>,
}

/// Why a feed gets no turn. The counts are those of all feeds of the namespace.
pub(crate) struct ShareUsed(pub Throttled);

impl Throttle {
    /// Asks for a turn of `feed` with so many `events`, each of which causes so many `invocations`.
    pub(crate) async fn feed_turn(
        &self,
        owner: &Identity,
        feed: impl FnOnce() -> String,
        events: usize,
        invocations: usize,
    ) -> Result<FeedTurn, ShareUsed> {
        let rates = self.rates(owner).await;
        if rates == Rates::default() || events == 0 {
            return Ok(FeedTurn::unshared(events));
        }
        let Rates { fires_per_minute, invocations_per_minute, concurrent_invocations: concurrent } = rates;
        let (wanted, invocations) = (events as u32, invocations as u32);
        let step =
            Step::Ask(Demand { events: wanted, invocations, fires_per_minute, invocations_per_minute, concurrent });
        let call = TurnCall { namespace: owner.namespace.clone(), feed: feed(), step };
        match self.feed_turns.send(call.clone()).await {
            TurnAnswer::Unknown => Ok(FeedTurn::unshared(events)),
            TurnAnswer::Granted(events) => {
                Ok(FeedTurn { events: events as usize, granted_by: Some((self.feed_turns.clone(), call)) })
            }
            TurnAnswer::Rate { count, allowed } => Err(ShareUsed(Throttled::Rate { count, allowed })),
            TurnAnswer::Concurrency { count, allowed } => Err(ShareUsed(Throttled::Concurrency { count, allowed })),
        }
    }
}

impl FeedTurn {
    pub fn unshared(events: usize) -> Self {
        Self { events, granted_by: None }
    }

    /// Reports that `fires` events have been committed, with these `activations`.
    pub async fn end(self, fires: usize, mut activations: Vec<ActivationId>) {
        let Some((turns, call)) = self.granted_by else { return };
        let used = [fires as u32, activations.len() as u32];
        if !matches!(call.step, Step::Ask(Demand { concurrent: Some(_), .. })) {
            activations.clear();
        }
        turns.send(TurnCall { step: Step::Committed { used, running: activations }, ..call }).await;
    }
}

impl ShareUsed {
    pub fn reason(&self) -> String {
        const SHARED: &str = "Feeds share half of the namespace's limit, and a part may be kept for another feed.";
        match self.0 {
            Throttled::Rate { count, allowed } => {
                format!("Too many requests in the last minute (feeds: {count}, allowed: {allowed}). {SHARED}")
            }
            Throttled::Concurrency { count, allowed } => {
                format!("Too many concurrent requests in flight (feeds: {count}, allowed: {allowed}). {SHARED}")
            }
        }
    }
}

impl FeedTurns {
    /// Also answers other nodes, until `groups` shut down.
    pub fn start(groups: Groups, runtime: &Handle) -> Self {
        let turns = Self { groups, namespaces: Arc::default() };
        let served = turns.clone();
        turns.groups.peers().serve(runtime, move |_, call: TurnCall| served.clone().answer(call));
        turns
    }

    async fn send(&self, call: TurnCall) -> TurnAnswer {
        match self.groups.presumed_leader(self.groups.shard_of(&call.namespace)) {
            Some(leader) if leader == self.groups.node() => self.clone().answer(call).await,
            // A leader of an earlier release does not know the call.
            Some(leader) => self.groups.peers().call(leader, &call, CALL_TIMEOUT).await.unwrap_or(TurnAnswer::Unknown),
            None => TurnAnswer::Unknown,
        }
    }

    async fn answer(self, call: TurnCall) -> TurnAnswer {
        let shard = self.groups.shard_of(&call.namespace);
        if !self.groups.leads(shard) {
            return TurnAnswer::Unknown;
        }
        let (shares, reader) = (self.shares_of(&call.namespace), self.groups.store().shard(shard));
        blocking(move || shares.lock().answer(&reader, call)).await.unwrap_or_else(|error| {
            tracing::error!(%error, "failed to read the backlog; the feed proceeds without a share");
            TurnAnswer::Unknown
        })
    }

    fn shares_of(&self, namespace: &EntityName) -> Arc<Mutex<NamespaceShares>> {
        let mut namespaces = self.namespaces.lock();
        if !namespaces.contains_key(namespace) {
            namespaces.retain(|_, shares| shares.try_lock().is_none_or(|it| it.next_refresh.elapsed() < IDLE_TIMEOUT));
        }
        let new =
            || Arc::new(Mutex::new(NamespaceShares { shares: FeedShares::default(), next_refresh: Instant::now() }));
        Arc::clone(namespaces.entry(namespace.clone()).or_insert_with(new))
    }
}

impl NamespaceShares {
    /// Blocks.
    fn answer(&mut self, reader: &ShardReader, call: TurnCall) -> Result<TurnAnswer, StoreError> {
        let (TurnCall { namespace, feed, step }, now_ms) = (call, clock::unix_ms());
        let demand = match step {
            Step::Ask(demand) => demand,
            Step::Committed { used, running } => {
                self.shares.commit(&feed, used, running, now_ms);
                return Ok(TurnAnswer::Granted(0));
            }
        };
        let backlog = reader.backlog(&namespace)?;
        if backlog == 0 {
            self.shares.remove_ended(|_| true);
        }
        self.refresh(reader, &namespace)?;
        let shard = ShardUse { backlog, items_per_minute: reader.items_per_minute(&namespace, now_ms)? };
        Ok(match self.shares.grant(&feed, demand, shard, now_ms) {
            Ok(events) => TurnAnswer::Granted(events),
            Err(Throttled::Rate { count, allowed }) => TurnAnswer::Rate { count, allowed },
            Err(Throttled::Concurrency { count, allowed }) => TurnAnswer::Concurrency { count, allowed },
        })
    }

    fn refresh(&mut self, reader: &ShardReader, namespace: &EntityName) -> Result<(), StoreError> {
        let began = Instant::now();
        if began < self.next_refresh {
            return Ok(());
        }
        let mut ended: HashSet<ActivationId> = HashSet::new();
        for id in self.shares.running() {
            // This also follows retries and the steps of a flow.
            let query = ActiveQuery { namespace: namespace.clone(), id: Some(id), name: None, limit: 1 };
            if reader.active(&query)?.is_empty() {
                ended.insert(id);
            }
        }
        self.shares.remove_ended(|id| ended.contains(id));
        self.next_refresh = began + REFRESH_INTERVAL.max(began.elapsed() * PAUSE_FACTOR);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<TurnCall>();
        whisp_testkit::frozen::assert_sample::<Step>("turn-committed");
        whisp_testkit::frozen::assert_sample::<Vec<TurnAnswer>>("turn-answers");
    }
}
