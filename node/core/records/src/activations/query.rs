//! Reads activation records. Each query covers one namespace and goes to the leader of that namespace's shard.

use std::time::{Duration, Instant};

use protocol::{
    Activation, ActivationId, EntityName,
    cancel::{Active, ActiveQuery, ActiveState},
    idempotency::{Binding, KeyDigest, Outcome},
    ordering::status::{KeyPage, KeyQuery, Predecessor},
    peer::leader::{Found, Query, Which},
};
use whisp_cluster::raft::{Groups, ProposeError, end_signals::EndSignal};

/// Bounds of the interval at which an outcome is polled. In between, it is a quarter of the time waited so far. The
/// leader of the shard gets a signal instead, and polls only for the ends that have none.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(2);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Reads the records of all namespaces. Cheap to clone.
#[derive(Clone)]
pub struct Activations(Groups);

impl Activations {
    pub fn new(groups: Groups) -> Self {
        Self(groups)
    }

    /// The record of `id`, with all its logs; `None` if there is none, or not yet.
    ///
    /// # Errors
    /// If the shard cannot be read now.
    pub async fn get(&self, namespace: &EntityName, id: ActivationId) -> Result<Option<Activation>, ProposeError> {
        match self.ask(namespace, Query::Record { namespace: namespace.clone(), id }).await? {
            Found::Record(record) => Ok(record.map(|record| *record)),
            other => Err(unexpected(&other)),
        }
    }

    /// Records that match, without their logs and results: newest start first, without the first `skip`, at most
    /// `limit`.
    ///
    /// # Errors
    /// If the shard cannot be read now.
    pub async fn summaries(
        &self,
        namespace: &EntityName,
        which: Which,
        skip: usize,
        limit: usize,
    ) -> Result<Vec<Activation>, ProposeError> {
        let (skip, limit) = (skip as u64, limit as u64);
        match self.ask(namespace, Query::Summaries { namespace: namespace.clone(), which, skip, limit }).await? {
            Found::Summaries(found) => Ok(found),
            other => Err(unexpected(&other)),
        }
    }

    /// How many records match.
    ///
    /// # Errors
    /// If the shard cannot be read now.
    pub async fn count(&self, namespace: &EntityName, which: Which) -> Result<u64, ProposeError> {
        match self.ask(namespace, Query::Count { namespace: namespace.clone(), which }).await? {
            Found::Count(count) => Ok(count),
            other => Err(unexpected(&other)),
        }
    }

    /// How the activation `id` ended, if it has.
    pub async fn outcome(&self, namespace: &EntityName, id: ActivationId) -> Result<Outcome, ProposeError> {
        match self.ask(namespace, Query::Outcome { namespace: namespace.clone(), id }).await? {
            Found::Outcome(outcome) => Ok(outcome),
            other => Err(unexpected(&other)),
        }
    }

    /// Like [`Self::outcome`], and waits up to `wait` for the activation to end.
    pub async fn await_outcome(
        &self,
        namespace: &EntityName,
        id: ActivationId,
        wait: Duration,
    ) -> Result<Outcome, ProposeError> {
        let (began, mut end) = (Instant::now(), EndSignal::subscribe(&self.0, id));
        loop {
            match self.outcome(namespace, id).await? {
                Outcome::Pending if began.elapsed() < wait => {
                    let is_leader = self.0.leads(self.0.shard_of(namespace));
                    let interval = if is_leader { wait.saturating_sub(began.elapsed()) } else { began.elapsed() / 4 };
                    let _ = tokio::time::timeout(interval.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL), end.received())
                        .await;
                }
                outcome => return Ok(outcome),
            }
        }
    }

    /// The accepted work that `query` selects.
    pub async fn unfinished(&self, query: ActiveQuery) -> Result<Vec<Active>, ProposeError> {
        match self.ask(&query.namespace.clone(), Query::Active(query)).await? {
            Found::Active(active) => Ok(active),
            other => Err(unexpected(&other)),
        }
    }

    /// The number of the unfinished attempt `id`, if it has a retry policy.
    pub async fn attempt_number(&self, namespace: &EntityName, id: ActivationId) -> Result<Option<u32>, ProposeError> {
        match self.ask(namespace, Query::Attempt { id }).await? {
            Found::Count(number) => Ok(u32::try_from(number).ok().filter(|number| *number > 0)),
            other => Err(unexpected(&other)),
        }
    }

    /// The unfinished tasks that `query` selects.
    pub async fn unfinished_tasks(&self, query: ActiveQuery) -> Result<Vec<(Activation, ActiveState)>, ProposeError> {
        match self.ask(&query.namespace.clone(), Query::Tasks(query)).await? {
            Found::Tasks(tasks) => Ok(tasks),
            other => Err(unexpected(&other)),
        }
    }

    /// The busy ordering keys that `query` selects.
    pub async fn ordering_keys(&self, query: KeyQuery) -> Result<KeyPage, ProposeError> {
        match self.ask(&query.namespace.clone(), Query::OrderingKeys(query)).await? {
            Found::OrderingKeys(page) => Ok(page),
            other => Err(unexpected(&other)),
        }
    }

    /// For each of `ids`, the earlier work with its ordering key that it waits for.
    pub async fn predecessors(
        &self,
        namespace: &EntityName,
        ids: Vec<ActivationId>,
    ) -> Result<Vec<Option<Predecessor>>, ProposeError> {
        if ids.is_empty() {
            return Ok(vec![None; ids.len()]);
        }
        match self.ask(namespace, Query::Predecessors { namespace: namespace.clone(), ids }).await? {
            Found::Predecessors(predecessors) => Ok(predecessors),
            other => Err(unexpected(&other)),
        }
    }

    /// The binding of an idempotency key, which may have expired.
    pub async fn binding(&self, namespace: &EntityName, digest: KeyDigest) -> Result<Option<Binding>, ProposeError> {
        match self.ask(namespace, Query::IdempotencyKey { namespace: namespace.clone(), digest }).await? {
            Found::Binding(binding) => Ok(binding),
            other => Err(unexpected(&other)),
        }
    }

    async fn ask(&self, namespace: &EntityName, query: Query) -> Result<Found, ProposeError> {
        self.0.query(self.0.shard_of(namespace), query).await
    }
}

fn unexpected(found: &Found) -> ProposeError {
    ProposeError::Fatal(format!("unexpected reply to an activation query: {found:?}"))
}
