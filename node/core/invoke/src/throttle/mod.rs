//! Rate and concurrency limits across the cluster.
//!
//! Each node counts the requests that it receives, and adds a recent *sample* of the other nodes' counts. Samples are
//! taken on demand, so an idle cluster sends nothing. `docs/operate/throttling.md` states the resulting overshoot.
//!
//! - `tally`: the arithmetic of one counter, without I/O or a clock.
//! - `counters`: the counters of this node, and the queue of those that need a sample.
//! - `events`: admission of the fires of feeds.
//! - `feed_shares`, `feed_turns`: the part of the limits that each feed gets, and the node that decides it.
//! - `sampler`: the background task that takes samples, and the answers to other nodes.
//!
//! Source: apache/openwhisk `RateThrottler.scala`, `ActivationThrottler.scala`.

mod counters;
mod events;
mod feed_shares;
mod feed_turns;
mod sampler;
mod tally;

use std::{sync::Arc, time::Duration};

use protocol::{
    EntityName,
    identity::Identity,
    throttle::{Counter, Rates},
};
use tokio::{runtime::Handle, time::Instant};
use whisp_base::clock;
use whisp_cluster::raft::Groups;
use whisp_entities::Entities;
use whisp_transport::liveness::Members;

pub(crate) use self::feed_turns::{FeedTurn, ShareUsed};
use self::{
    counters::{Counters, Entry},
    feed_turns::FeedTurns,
    tally::Tally,
};

/// A request waits for a new sample rather than use one that is older. This bounds the overshoot.
const MAX_SAMPLE_AGE: Duration = Duration::from_millis(250);
/// A request that finds an older sample orders the next one, so that steady traffic does not wait.
const PREFETCH_AGE: Duration = Duration::from_millis(100);

/// Takes a permit under a concurrency limit.
type AcquirePermit = fn(&mut Tally, u32) -> Result<(), Throttled>;

/// Why a request was refused. The texts are OpenWhisk's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Throttled {
    /// `count` includes the refused request.
    #[error("Too many requests in the last minute (count: {count}, allowed: {allowed}).")]
    Rate { count: u32, allowed: u32 },
    #[error("Too many concurrent requests in flight (count: {count}, allowed: {allowed}).")]
    Concurrency { count: u32, allowed: u32 },
}

/// Counts one invocation as in flight. Dropping it assumes that the invocation was accepted, so it keeps counting
/// until the next sample reads the shard's backlog.
pub struct Permit {
    /// `None` after [`Self::release`].
    entry: Option<Arc<Entry>>,
}

impl Permit {
    /// Ends an invocation that left no accepted work, and frees its place immediately.
    pub fn release(mut self) {
        if let Some(entry) = self.entry.take() {
            entry.tally().release();
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(entry) = &self.entry {
            entry.tally().hand_over();
        }
    }
}

/// Admits or refuses invocations and fires. Cheap to clone.
#[derive(Clone)]
pub struct Throttle {
    entities: Entities,
    counters: Arc<Counters>,
    feed_turns: FeedTurns,
}

impl Throttle {
    /// Starts sampling and answering other nodes on `runtime`. Both end when `groups` shut down.
    pub fn start(groups: Groups, entities: Entities, members: Members, runtime: &Handle) -> Self {
        let counters = Arc::new(Counters::default());
        sampler::start(groups.clone(), members, Arc::clone(&counters), runtime);
        Self { feed_turns: FeedTurns::start(groups, runtime), entities, counters }
    }

    /// Counts an invocation attempt by `caller`. Returns a permit if the namespace's concurrency is limited.
    /// Cancel safe.
    ///
    /// # Errors
    /// [`Throttled`]. The rate is checked first, and a refused attempt counts against it too.
    pub async fn admit_invocation(&self, caller: &Identity) -> Result<Option<Permit>, Throttled> {
        self.admit(caller, Tally::acquire).await
    }

    /// Like [`Self::admit_invocation`], for a request to an app or web action of `owner`.
    pub async fn admit_visitor(&self, owner: &Identity) -> Result<Option<Permit>, Throttled> {
        self.admit(owner, Tally::acquire_for_visitor).await
    }

    /// Counts a delayed call against the rate limit. The concurrency limit applies when it is due.
    pub async fn admit_delayed(&self, caller: &Identity) -> Result<(), Throttled> {
        let rates = Rates { concurrent_invocations: None, ..self.rates(caller).await };
        Box::pin(self.admit_limited(caller, rates, Tally::acquire)).await.map(drop)
    }

    async fn admit(&self, caller: &Identity, acquire: AcquirePermit) -> Result<Option<Permit>, Throttled> {
        match self.rates(caller).await {
            Rates { invocations_per_minute: None, concurrent_invocations: None, .. } => Ok(None),
            // Boxed, to keep the future of an unlimited invocation small.
            rates => Box::pin(self.admit_limited(caller, rates, acquire)).await,
        }
    }

    /// Counts an attempt by `caller` to fire a trigger. Cancel safe.
    ///
    /// # Errors
    /// [`Throttled::Rate`].
    pub async fn admit_fire(&self, caller: &Identity) -> Result<(), Throttled> {
        let Some(allowed) = self.rates(caller).await.fires_per_minute else { return Ok(()) };
        self.check(Counter::Fires(caller.uuid.clone()), allowed).count_attempt().await
    }

    async fn admit_limited(
        &self,
        caller: &Identity,
        rates: Rates,
        acquire: AcquirePermit,
    ) -> Result<Option<Permit>, Throttled> {
        // Order all samples before waiting for one, so that they usually share a round trip.
        let rate = rates.invocations_per_minute.map(|n| self.check(Counter::Invocations(caller.uuid.clone()), n));
        let in_flight =
            rates.concurrent_invocations.map(|n| self.check(Counter::InFlight(caller.namespace.clone()), n));
        if let Some(rate) = rate {
            rate.count_attempt_beside_maps(self.calls(&caller.namespace)).await?;
        }
        match in_flight {
            Some(in_flight) => in_flight.acquire(acquire).await.map(Some),
            None => Ok(None),
        }
    }

    /// The invocations of `namespace` that its rate limit has admitted in the current minute.
    pub(crate) async fn calls_this_minute(&self, namespace: &EntityName) -> u32 {
        let calls = self.calls(namespace);
        calls.sampled().await;
        calls.entry.tally().total(current_minute())
    }

    /// The counter by which callers and maps learn of each other's use. It has no limit of its own.
    fn calls(&self, namespace: &EntityName) -> Check<'_> {
        self.check(Counter::Calls(namespace.clone()), u32::MAX)
    }

    async fn rates(&self, caller: &Identity) -> Rates {
        self.entities.rates(&caller.namespace).await.unwrap_or_else(|error| {
            tracing::error!(
                namespace = %caller.namespace,
                %error,
                "failed to read rate limits; not throttling"
            );
            Rates::default()
        })
    }

    fn check(&self, counter: Counter, allowed: u32) -> Check<'_> {
        let (entry, arrived) = (self.counters.entry(counter), Instant::now());
        self.counters.order_sample(&entry, arrived - PREFETCH_AGE);
        Check { counters: &self.counters, entry, allowed, arrived }
    }
}

/// One request against one limit. A recent enough sample exists or has been ordered.
struct Check<'a> {
    counters: &'a Counters,
    entry: Arc<Entry>,
    allowed: u32,
    arrived: Instant,
}

impl Check<'_> {
    async fn sampled(&self) {
        self.entry.sampled_since(self.arrived - MAX_SAMPLE_AGE).await;
    }

    /// Like [`Self::count_attempt`]. An admitted attempt also counts in the namespace's `calls`.
    async fn count_attempt_beside_maps(self, calls: Check<'_>) -> Result<(), Throttled> {
        self.sampled().await;
        calls.sampled().await;
        let items = calls.entry.tally().items_per_minute();
        self.entry.tally().count_attempt_beside(items, current_minute(), self.allowed)?;
        calls.entry.tally().count(current_minute());
        Ok(())
    }

    async fn count_attempt(self) -> Result<(), Throttled> {
        self.sampled().await;
        // Read the clock under the lock, or a delayed thread could reopen the previous minute.
        let mut tally = self.entry.tally();
        tally.count_attempt(current_minute(), self.allowed)
    }

    async fn acquire(self, acquire: AcquirePermit) -> Result<Permit, Throttled> {
        let Self { counters, entry, allowed, arrived } = self;
        entry.sampled_since(arrived - MAX_SAMPLE_AGE).await;
        // Sampled work may have ended since, so only a sample begun after the request arrived can refuse it.
        if acquire(&mut entry.tally(), allowed).is_err() {
            counters.order_sample(&entry, arrived);
            entry.sampled_since(arrived).await;
            acquire(&mut entry.tally(), allowed)?;
        }
        Ok(Permit { entry: Some(entry) })
    }
}

/// The window of the per-minute limits: wall-clock minutes since the epoch.
fn current_minute() -> u64 {
    clock::unix_ms() / 60_000
}
