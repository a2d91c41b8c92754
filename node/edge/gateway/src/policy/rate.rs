//! Rate limits across the cluster.
//!
//! Each counter has a *home* among the live nodes, which grants the permits of its current window. Other nodes ask for
//! batches that grow with their traffic, so most requests are decided locally, and so is every refusal after the first.
//! Unlike summing samples of each node's count, this cannot overshoot in a burst, which matters for one-second windows.
//! Only durations cross the wire, so the nodes' clocks need not agree.
//!
//! - `window`: the arithmetic of one counter.
//! - `table`: this node's windows.

mod table;
#[cfg(test)]
mod tests;
mod window;

use std::{collections::HashMap, sync::Arc, time::Duration};

use async_trait::async_trait;
use parking_lot::Mutex;
use protocol::{
    EntityName, NodeId,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::{runtime::Handle, time::Instant};
use whisp_api_spec::policy::{Limit, MAX_WINDOW};
use whisp_cluster::raft::Groups;
use whisp_transport::{
    liveness::Members,
    peers::{PeerError, Peers},
};

use self::{
    table::{Counter, SWEEP_INTERVAL, Table},
    window::{Grant, Progress},
};
use super::{ApiId, KeyId};

const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// A node that failed a call is not chosen as a home for this long, so that it delays few requests.
const AVOID_FOR: Duration = Duration::from_secs(5);

/// Why a request has no permit, and when to try again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    Exceeded(Duration),
    /// The namespace has reached its limit of counters.
    Full(Duration),
}

/// Asks a counter's home for permits. The answer is `None` if the namespace is at its limit of counters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct TakePermits {
    owner: EntityName,
    counter: Counter,
    rate: u32,
    window: Duration,
    wanted: u32,
    known: Option<Progress>,
}

impl PeerCall for TakePermits {
    const CALL: Call = Call::TAKE_PERMITS;
    type Answer = Option<Grant>;
}

/// The other nodes.
#[async_trait]
trait Cluster: Send + Sync {
    fn live(&self) -> Vec<NodeId>;
    async fn call(&self, node: NodeId, call: &TakePermits) -> Result<Option<Grant>, PeerError>;
}

#[async_trait]
impl Cluster for (Members, Peers) {
    fn live(&self) -> Vec<NodeId> {
        self.0.live().iter().map(|member| member.node).collect()
    }

    async fn call(&self, node: NodeId, call: &TakePermits) -> Result<Option<Grant>, PeerError> {
        self.1.call(node, call, CALL_TIMEOUT).await
    }
}

pub(super) struct Limiter {
    node: NodeId,
    cluster: Box<dyn Cluster>,
    table: Arc<Mutex<Table>>,
    /// Until when each node is avoided.
    avoided: Mutex<HashMap<NodeId, Instant>>,
}

impl Limiter {
    pub fn start(groups: &Groups, members: Members, runtime: &Handle) -> Self {
        let limiter = Self::new(groups.node(), Box::new((members, groups.peers().clone())));
        let table = Arc::clone(&limiter.table);
        groups.peers().serve(runtime, move |_, call: TakePermits| std::future::ready(grant(&table, &call).1));
        limiter
    }

    fn new(node: NodeId, cluster: Box<dyn Cluster>) -> Self {
        Self { node, cluster, table: Arc::default(), avoided: Mutex::default() }
    }

    /// Takes a permit of every limit, or of none. A cancelled call may keep what it took.
    pub async fn acquire(&self, api: &ApiId, limits: &[Limit], key: Option<KeyId>) -> Result<(), Refusal> {
        let counter =
            |limit: &Limit| Counter { api: Arc::clone(&api.id), limit: limit.id, key: key.filter(|_| limit.per_key) };
        let mut first_expiry: Option<Instant> = None;
        for (index, limit) in limits.iter().enumerate() {
            match self.take(&api.owner, counter(limit), limit).await {
                Ok(expiry) => first_expiry = Some(first_expiry.map_or(expiry, |first| first.min(expiry))),
                Err(refusal) => {
                    let (mut table, now) = (self.table.lock(), Instant::now());
                    // An expired permit would be an extra one in the next window.
                    for taken in limits[..index].iter().filter(|_| first_expiry > Some(now)) {
                        if let Some(window) = table.current(&api.owner, &counter(taken), now) {
                            window.put_back();
                        }
                    }
                    return Err(refusal);
                }
            }
        }
        Ok(())
    }

    /// Takes one permit, and returns when its window ends.
    async fn take(&self, owner: &EntityName, counter: Counter, limit: &Limit) -> Result<Instant, Refusal> {
        let (wanted, known) = {
            let (mut table, now) = (self.table.lock(), Instant::now());
            match table.current(owner, &counter, now) {
                None => (1, None),
                Some(window) => match window.try_take(limit, now) {
                    Some(decision) => return decision.map(|()| window.ends).map_err(Refusal::Exceeded),
                    None => (window.demand(now, now + CALL_TIMEOUT), window.report(now)),
                },
            }
        };
        let call = TakePermits { owner: owner.clone(), counter, rate: limit.rate, window: limit.window, wanted, known };
        let (asked, grant) = self.ask_home(&call).await;
        let grant = grant.ok_or(Refusal::Full(SWEEP_INTERVAL))?;
        // Measured from before the call, so that no permit outlives the home's window.
        let ends = asked + grant.progress.remaining.min(limit.window);
        let (mut table, now) = (self.table.lock(), Instant::now());
        if now < ends
            && let Some(window) = table.open(owner, &call.counter, now, ends)
        {
            window.receive(wanted, grant, ends);
            // A concurrent request may have received the window's last permits as spares.
            if grant.permits == 0 && window.try_take(limit, now) == Some(Ok(())) {
                return Ok(ends);
            }
        }
        if grant.permits > 0 { Ok(ends) } else { Err(Refusal::Exceeded(grant.progress.remaining)) }
    }

    /// Returns when the answer was asked for, and the answer. Falls back to the next home, and finally to this node.
    async fn ask_home(&self, call: &TakePermits) -> (Instant, Option<Grant>) {
        for home in self.homes(&call.counter) {
            let asked = Instant::now();
            match self.cluster.call(home, call).await {
                Ok(grant) => return (asked, grant),
                Err(error) => {
                    if self.avoided.lock().insert(home, Instant::now() + AVOID_FOR).is_none() {
                        tracing::warn!(node = %home, %error, "moving a node's rate limit counters");
                    }
                }
            }
        }
        grant(&self.table, call)
    }

    /// The nodes that rank before this one as the home of `counter`, the best first (rendezvous hashing).
    fn homes(&self, counter: &Counter) -> Vec<NodeId> {
        let mut nodes = self.cluster.live();
        if nodes.is_empty() {
            return nodes;
        }
        let (mut avoided, now) = (self.avoided.lock(), Instant::now());
        avoided.retain(|_, until| now < *until);
        nodes.retain(|node| !avoided.contains_key(node));
        drop(avoided);
        nodes.push(self.node);
        nodes.sort_by_cached_key(|node| rank(counter, *node));
        nodes.into_iter().take_while(|node| *node != self.node).collect()
    }
}

/// Must be the same in every version, or the nodes of a mixed cluster would disagree on homes.
fn rank(counter: &Counter, node: NodeId) -> [u8; 32] {
    let numbers = [counter.limit, counter.key.map_or(0, |key| key.0), node.0].map(u64::to_le_bytes);
    Sha256::new().chain_update(&*counter.api).chain_update(numbers.as_flattened()).finalize().into()
}

/// Answers `call` as its counter's home, at the returned time.
fn grant(table: &Mutex<Table>, call: &TakePermits) -> (Instant, Option<Grant>) {
    let (mut table, now) = (table.lock(), Instant::now());
    let window = table.open(&call.owner, &call.counter, now, now + call.window.min(MAX_WINDOW));
    (now, window.map(|window| window.grant(call.rate, call.wanted, call.known, now)))
}
