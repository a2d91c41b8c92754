//! Reads of a shard at its leader.

use std::{ops::ControlFlow, time::Duration};

use protocol::{
    EntityName,
    feed::FeedId,
    incident::NoticePage,
    kv::{Answer, Read, watch::Events},
    peer::leader::{Found, NotDone, Query, QueryShard, Which},
};
use raft_store::{ActivationQuery, GroupId, Raft, ShardReader, StoreError};
use tokio::time::{Instant, timeout_at};
use whisp_base::{
    clock,
    task::{self, boxed},
};

use super::{
    Groups, PROPOSE_TIMEOUT, ProposeError,
    leader::{ATTEMPT_TIMEOUT, LeaderCall, linearizable},
};

/// How long the leader holds a read of an empty change log.
const LONG_POLL: Duration = Duration::from_secs(2);
/// For a query that reads thousands of rows, which may not be cached.
const SCAN_TIMEOUT: Duration = Duration::from_secs(3);

impl Groups {
    /// The first notices of `namespace` that follow the number `after`.
    #[boxed]
    pub async fn notices(&self, namespace: &EntityName, after: u64) -> Result<NoticePage, ProposeError> {
        match self.query(self.shard_of(namespace), Query::Notices { namespace: namespace.clone(), after }).await? {
            Found::Notices(page) => Ok(page),
            _ => Err(ProposeError::Fatal("unexpected reply to a read of notices".to_owned())),
        }
    }

    /// The events that follow the number `after` in the change log of `feed`. Waits for one, but not for long. `None` if
    /// the feed has no change log.
    #[boxed]
    pub async fn changes(
        &self,
        namespace: &EntityName,
        feed: FeedId,
        after: u64,
    ) -> Result<Option<Events>, ProposeError> {
        let query = Query::Kv { namespace: namespace.clone(), read: Read::Changes { feed, after } };
        let call = QueryShard { shard: self.shard_of(namespace), query };
        match self.ask(&call, 2 * LONG_POLL + PROPOSE_TIMEOUT).await? {
            Found::Kv(Answer::Changes(events)) => Ok(events),
            _ => Err(ProposeError::Fatal("unexpected reply to a read of a change log".to_owned())),
        }
    }
}

impl LeaderCall for QueryShard {
    type Done = Found;

    const WRITES: bool = false;

    fn group(&self) -> GroupId {
        GroupId::Shard(self.shard)
    }

    fn attempt_timeout(&self) -> Duration {
        match self.query {
            Query::Kv { read: Read::Changes { .. }, .. } => LONG_POLL + ATTEMPT_TIMEOUT,
            Query::Calls { .. } | Query::Delayed(_) | Query::Waiting(_) => SCAN_TIMEOUT,
            Query::OpenCalls(_) => SCAN_TIMEOUT,
            _ => ATTEMPT_TIMEOUT,
        }
    }

    async fn lead(&self, groups: &Groups, raft: Raft) -> Result<Found, NotDone> {
        linearizable(groups.reads(), self.group(), &raft).await?;
        match &self.query {
            Query::Kv { read: Read::Changes { feed, .. }, .. } => Box::pin(long_poll(groups, self, *feed)).await,
            _ => answer(groups, self).await,
        }
    }
}

/// Applied events are committed, so it does not matter if this node loses the leadership meanwhile.
async fn long_poll(groups: &Groups, call: &QueryShard, feed: FeedId) -> Result<Found, NotDone> {
    let (signals, deadline) = (groups.store().shard(call.shard), Instant::now() + LONG_POLL);
    loop {
        let changed = signals.kv_changed(feed);
        let found = answer(groups, call).await?;
        let is_empty = matches!(&found, Found::Kv(Answer::Changes(Some(log))) if log.events.is_empty());
        if !is_empty || Instant::now() >= deadline || timeout_at(deadline, changed).await.is_err() {
            return Ok(found);
        }
    }
}

async fn answer(groups: &Groups, call: &QueryShard) -> Result<Found, NotDone> {
    let (reader, query) = (groups.store().shard(call.shard), call.query.clone());
    read_blocking(move || read(&reader, query)).await
}

pub(super) async fn read_blocking<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, NotDone> {
    match task::blocking(read).await {
        Ok(read) => read.map_err(|error| NotDone::Failed(error.to_string())),
        Err(error) => Err(NotDone::Failed(error.to_string())),
    }
}

pub(super) fn read(reader: &ShardReader, query: Query) -> Result<Found, StoreError> {
    Ok(match query {
        Query::Record { namespace, id } => Found::Record(reader.activation(&namespace, &id)?.map(Box::new)),
        Query::Summaries { namespace, which, skip, limit } => {
            let mut found = Vec::new();
            if limit > 0 {
                reader.visit_summaries(&namespace, &matching(which), skip as usize, &mut |activation| {
                    found.push(activation);
                    if found.len() as u64 == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                })?;
            }
            Found::Summaries(found)
        }
        Query::Count { namespace, which } => Found::Count(reader.count(&namespace, &matching(which))?),
        Query::ApiUsage(query) => Found::ApiUsage(reader.api_usage(&query)?),
        Query::ApiResponses(query) => Found::ApiResponses(reader.api_responses(&query)?),
        Query::Work { id } => Found::Work(reader.unfinished_one(&id)?.map(|unfinished| unfinished.work)),
        Query::Feeds { namespace, feeds } => Found::Feeds {
            states: feeds.iter().map(|feed| reader.feed(*feed)).collect::<Result<_, _>>()?,
            backlog: reader.backlog(&namespace)?,
        },
        Query::DeferredEvents { feed } => Found::Work(reader.deferred_events(feed)?),
        Query::IdempotencyKey { namespace, digest } => Found::Binding(reader.idempotency_key(&namespace, digest)?),
        Query::Outcome { namespace, id } => Found::Outcome(reader.outcome(&namespace, id)?),
        Query::Active(query) => Found::Active(reader.active(&query)?),
        Query::OpenCalls(query) => Found::OpenCalls(reader.open_calls(&query)?),
        Query::Tasks(query) => Found::Tasks(reader.tasks(&query)?),
        Query::OrderingKeys(query) => Found::OrderingKeys(reader.ordering_keys(&query)?),
        Query::Predecessors { namespace, ids } => Found::Predecessors(reader.predecessors(&namespace, &ids)?),
        Query::OrderingAdmission { namespace, fires } => {
            Found::OrderingAdmission(reader.ordering_refusal(&namespace, fires)?.map(Box::new))
        }
        Query::DeadLetters(query) => Found::DeadLetters(reader.dead_letters(&query)?),
        Query::LetterShares { namespace, letters } => Found::LetterShares(reader.letter_shares(&namespace, &letters)?),
        Query::ShareUsage { namespace } => Found::ShareUsage(reader.share_usage(&namespace)?),
        Query::Delayed(query) => Found::Delayed(reader.delayed_calls(&query)?),
        Query::Waiting(query) => Found::Waiting(reader.waiting_work(&query)?),
        Query::Attempt { id } => Found::Count(reader.attempt_number(&id)?.map_or(0, u64::from)),
        Query::Usage(query) => Found::Usage(reader.usage(&query)?),
        Query::Incidents { namespace } => Found::Incidents(reader.incidents(Some(&namespace))?),
        Query::Notices { namespace, after } => Found::Notices(reader.notices(&namespace, after)?),
        Query::Maps { namespace, query } => Found::Maps(reader.maps(&namespace, query)?),
        Query::Calls { namespace, query } => Found::Calls(reader.calls(&namespace, query)?),
        Query::Remainder { namespace } => Found::Remainder(reader.remainder(&namespace)?),
        Query::Kv { namespace, read } => Found::Kv(reader.kv(&namespace, read, clock::unix_ms())?),
        Query::FireInput { id } => Found::Work(reader.fire_input(&id)?),
    })
}

fn matching(which: Which) -> ActivationQuery {
    ActivationQuery { name: which.name, since_ms: which.since_ms, upto_ms: which.upto_ms }
}
