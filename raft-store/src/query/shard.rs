//! Reads of a shard: records, lists merged across days, counts from counters, and unfinished work.

use std::{
    collections::BTreeMap,
    ops::ControlFlow,
    sync::{Arc, atomic::Ordering},
};

use protocol::api_usage::{ApiResponsesQuery, ApiUsage, ApiUsageQuery, LoggedResponse};
use protocol::letter_share::{Share, ShareUsage};
use protocol::retry::{DeadLetterPage, DeadLetterQuery, DeadLetterSize};
use protocol::usage::{Totals, UsageKey, UsageQuery};
use protocol::{
    Activation, ActivationId, EntityName, NodeId, SessionId, ShardId,
    call_stats::{CallAnswer, CallQuery},
    called_by::{CallerQuery, OpenCalls},
    cancel::{Active, ActiveQuery, ActiveState},
    delay::{DelayedPage, DelayedQuery, DelayedSize, DueCalls},
    feed::{FeedId, FeedState},
    idempotency::{Binding, KeyDigest, Outcome},
    incident::{Incident, IncidentKey, NoticePage, window::CallWindow},
    kv,
    level::FeatureLevel,
    map::{
        Map, MapUsage,
        query::{MapAnswer, MapQuery},
        share::ShareLimits,
    },
    ordering::{
        OrderingRefusal, OrderingTerms,
        status::{KeyPage, KeyQuery, Predecessor},
    },
    purge::Remainder,
    waiting::{WaitingPage, WaitingQuery},
};

use super::record_index::{IndexReader, merge_days};
use crate::access_counts;
use crate::{
    apply::activations::payloads,
    apply::{
        self, ReadState,
        activations::{self, HOUR_MS, hour_of, incidents, letter_shares, level, purge, retries},
        scan_prefix,
    },
    error::StoreError,
    key_spaces::{
        Backlog, CallWindows, CountByHour, CountByName, DAYS, DeferredEvents, DelayedQueues, FeedStates, Fences,
        FireInputs, Forgotten, IdempotencyKeys, KeyCounts, KeySpace, KvHeads, LetterShares, LogParts, OrderEntries,
        PayloadsByName, RecordValue, Records, Retries, StartIntervals, UnfinishedSpace, UnfinishedValue, Work,
        day_prefix, day_space_prefix,
    },
    keys::KeyReader,
    store::{Group, Inner},
    types::GroupId,
    view::{Frozen, View},
};

/// A filter on the activations of a namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ActivationQuery {
    /// Only those whose [`Activation::filter_name`] is this.
    pub name: Option<String>,
    /// Only those that started at this time (milliseconds since the epoch) or later.
    pub since_ms: Option<u64>,
    /// Only those that started at this time or earlier.
    pub upto_ms: Option<u64>,
}

/// Accepted work that has not ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unfinished {
    pub id: ActivationId,
    pub namespace: EntityName,
    /// The session that places it; `None` after its owner was fenced.
    pub owner: Option<SessionId>,
    pub attempt: u32,
    /// The session that runs it.
    pub started: Option<SessionId>,
    /// An encoded [`protocol::envelope::Envelope`].
    pub work: Vec<u8>,
}

/// Reads a shard as applied on this node. Cheap to clone.
#[derive(Clone)]
pub struct ShardReader {
    inner: Arc<Inner>,
    shard: ShardId,
    group: Arc<Group>,
}

type StateView<'a> = View<Frozen<'a>>;

impl ShardReader {
    pub(crate) fn new(inner: Arc<Inner>, shard: ShardId) -> Self {
        let group = inner.group(GroupId::Shard(shard));
        Self { inner, shard, group }
    }

    /// Index of the last applied entry whose changes were observed.
    pub fn applied(&self) -> u64 {
        self.group.applied.load(Ordering::Acquire)
    }

    /// The record of an activation, with its complete log.
    ///
    /// # Errors
    /// [`StoreError`] if the disk cannot be read, as for all methods of this type.
    pub fn activation(&self, namespace: &EntityName, id: &ActivationId) -> Result<Option<Activation>, StoreError> {
        let record = whole(&self.frozen(), id)?;
        Ok(record.filter(|record| record.namespace == *namespace))
    }

    /// Call totals of gateway APIs. `None` if the query reads or returns too much.
    pub fn api_usage(&self, query: &ApiUsageQuery) -> Result<Option<ApiUsage>, StoreError> {
        let view = self.frozen();
        super::api_usage::totals(&view, &days(&view)?, query)
    }

    /// Recent responses of gateway APIs, the newest first.
    pub fn api_responses(&self, query: &ApiResponsesQuery) -> Result<Vec<LoggedResponse>, StoreError> {
        let view = self.frozen();
        super::api_usage::responses(&view, &days(&view)?, query)
    }

    /// Visits whole records, the newest start first.
    pub fn visit(
        &self,
        namespace: &EntityName,
        query: &ActivationQuery,
        visit: &mut dyn FnMut(Activation) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let view = self.frozen();
        merge_days(&view, &days(&view)?, namespace, query, |entry| {
            let record = whole(&view, &entry.id)?.ok_or_else(|| indexed_only(&entry.id))?;
            Ok(visit(record))
        })
    }

    /// Visits records without logs and results, the newest start first. For the first `skip`, which are omitted, only
    /// the index is read.
    pub fn visit_summaries(
        &self,
        namespace: &EntityName,
        query: &ActivationQuery,
        mut skip: usize,
        visit: &mut dyn FnMut(Activation) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let view = self.frozen();
        merge_days(&view, &days(&view)?, namespace, query, |entry| {
            if skip > 0 {
                skip -= 1;
                return Ok(ControlFlow::Continue(()));
            }
            Ok(visit(entry.summary(&view, namespace)?.ok_or_else(|| indexed_only(&entry.id))?))
        })
    }

    /// How many records [`ShardReader::visit`] would visit. Sums the hourly counts; only a partial first or last hour
    /// is counted record by record.
    pub fn count(&self, namespace: &EntityName, query: &ActivationQuery) -> Result<u64, StoreError> {
        let view = self.frozen();
        let (since, upto) = (query.since_ms.unwrap_or(0), query.upto_ms.unwrap_or(u64::MAX));
        let mut count = 0;
        for day in days(&view)? {
            let prefix = hours_prefix(day, namespace, query.name.as_deref());
            scan_prefix(&view, &prefix, &mut |key, value| {
                let (hour, in_hour) = match query.name {
                    None => (apply::key::<CountByHour>(key)?.2, apply::value::<CountByHour>(value)?),
                    Some(_) => (apply::key::<CountByName>(key)?.3, apply::value::<CountByName>(value)?),
                };
                let first = u64::from(hour) * HOUR_MS;
                let last = if hour == hour_of(u64::MAX) { u64::MAX } else { first + (HOUR_MS - 1) };
                if since <= first && last <= upto {
                    count += in_hour;
                } else if first <= upto && since <= last {
                    let part = first.max(since)..=last.min(upto);
                    let mut index = IndexReader::new(&view, day, namespace, query.name.as_deref(), part);
                    while index.next()?.is_some() {
                        count += 1;
                    }
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(count)
    }

    /// The estimated bytes of each namespace's records, before compression.
    pub fn record_sizes(&self) -> Result<BTreeMap<EntityName, u64>, StoreError> {
        let view = self.frozen();
        super::record_sizes::by_namespace(&view, &days(&view)?)
    }

    /// The size of `namespace` in [`Self::record_sizes`], by name.
    pub fn record_sizes_by_name(&self, namespace: &EntityName) -> Result<BTreeMap<Arc<str>, u64>, StoreError> {
        let view = self.frozen();
        super::record_sizes::by_name(&view, &days(&view)?, namespace)
    }

    /// The bytes of the large payloads of unfinished work and dead letters, by namespace and name.
    pub fn payload_sizes(&self) -> Result<Vec<(EntityName, Arc<str>, u64)>, StoreError> {
        let sizes = apply::entries::<PayloadsByName>(&self.frozen())?;
        Ok(sizes.into_iter().map(|((namespace, name), bytes)| (namespace, name, bytes)).collect())
    }

    /// Makes the next [`Store::compact_deleted`](crate::Store::compact_deleted) free the payloads of work that has ended.
    pub fn release_payloads(&self) {
        self.inner.deleted_ranges.add_payloads(self.frozen().prefix);
    }

    /// Visits all unfinished work in the order of acceptance.
    pub fn unfinished(&self, visit: &mut dyn FnMut(Unfinished) -> ControlFlow<()>) -> Result<(), StoreError> {
        let view = self.frozen();
        scan_prefix(&view, &[UnfinishedSpace::NUMBER], &mut |key, value| {
            let id = apply::key::<UnfinishedSpace>(key)?;
            Ok(visit(with_work(&view, id, apply::value::<UnfinishedSpace>(value)?)?))
        })
    }

    /// Visits the id, owner and attempt of accepted work that has not started and is not in backoff. Reads no payloads.
    pub fn visit_waiting(
        &self,
        visit: &mut dyn FnMut(ActivationId, Option<SessionId>, u32) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let view = self.frozen();
        scan_prefix(&view, &[UnfinishedSpace::NUMBER], &mut |key, value| {
            let (id, unfinished) = (apply::key::<UnfinishedSpace>(key)?, apply::value::<UnfinishedSpace>(value)?);
            if !is_waiting(&view, &id, &unfinished)? {
                return Ok(ControlFlow::Continue(()));
            }
            Ok(visit(id, unfinished.owner, unfinished.attempt))
        })
    }

    /// Those of `ids` that [`Self::visit_waiting`] would visit, with their owners and attempts.
    pub fn waiting(&self, ids: &[ActivationId]) -> Result<Vec<(ActivationId, Option<SessionId>, u32)>, StoreError> {
        let (view, mut waiting) = (self.frozen(), Vec::new());
        for id in ids {
            if let Some(unfinished) = apply::get::<UnfinishedSpace>(&view, id)?
                && is_waiting(&view, id, &unfinished)?
            {
                waiting.push((*id, unfinished.owner, unfinished.attempt));
            }
        }
        Ok(waiting)
    }

    /// The owner and attempt of `id`, if it waits for that owner and this can be read without blocking.
    pub fn cached_assignment(&self, id: &ActivationId) -> Option<(SessionId, u32)> {
        let unfinished =
            self.inner.get_cached::<UnfinishedSpace>(GroupId::Shard(self.shard), &self.group, id).ok()??;
        let owner = unfinished.owner.filter(|_| unfinished.started.is_none())?;
        Some((owner, unfinished.attempt))
    }

    /// Ordered work that waits for nothing but `id`, and the attempt that the end of `id` gives it. `None` also if reading it
    /// would block.
    pub fn cached_successor(&self, id: ActivationId) -> Option<(ActivationId, u32)> {
        let entry = |id| self.inner.get_cached::<OrderEntries>(GroupId::Shard(self.shard), &self.group, &id).ok()?;
        let next = entry(id)?.links.iter().find_map(|links| links.next)?;
        let is_next = entry(next)?.links.iter().all(|links| links.previous.is_none_or(|previous| previous == id));
        // The end of work with a rate may only pause its keys.
        let interval = self.inner.get_cached::<StartIntervals>(GroupId::Shard(self.shard), &self.group, &id);
        (is_next && !matches!(interval, Ok(Some(_)))).then_some((next, activations::ordering::UNBLOCKED_ATTEMPT))
    }

    /// The highest fenced incarnation of `node`, or 0 if none is fenced.
    pub fn fenced(&self, node: NodeId) -> Result<u64, StoreError> {
        let view = self.frozen();
        let forgotten = apply::get::<Forgotten>(&view, &())?.unwrap_or_default();
        Ok(apply::get::<Fences>(&view, &node)?.unwrap_or(0).max(forgotten.highest(node)))
    }

    /// Whether `session` owns or runs any unfinished activation.
    pub fn has_work_of(&self, session: SessionId) -> Result<bool, StoreError> {
        super::active::is_holder(&self.frozen(), session)
    }

    /// The IDs and attempts of at most `limit` activations that `session` owns and that have not started.
    pub fn unstarted_work_of(&self, session: SessionId, limit: usize) -> Result<Vec<(ActivationId, u32)>, StoreError> {
        super::active::unstarted_of(&self.frozen(), session, limit)
    }

    /// The unfinished activation `id`.
    pub fn unfinished_one(&self, id: &ActivationId) -> Result<Option<Unfinished>, StoreError> {
        let view = self.frozen();
        apply::get::<UnfinishedSpace>(&view, id)?.map(|unfinished| with_work(&view, *id, unfinished)).transpose()
    }

    /// The payload of the unfinished activation `id`, if it can be read without blocking. After `None`, only
    /// [`Self::unfinished_one`] can tell whether there is one.
    pub fn cached_work(&self, id: &ActivationId) -> Option<Vec<u8>> {
        let shard = GroupId::Shard(self.shard);
        // A dead letter keeps its payload. Payloads are immutable, so the two reads need no snapshot.
        self.inner.get_cached::<UnfinishedSpace>(shard, &self.group, id).ok()??;
        self.inner.read_cached(shard, &self.group, &Work::key(id), payloads::work_in).ok()?
    }

    /// The encoded [`FireInput`](protocol::work::FireInput) of the fire `id`, while it has unfinished activations.
    pub fn fire_input(&self, id: &ActivationId) -> Result<Option<Vec<u8>>, StoreError> {
        self.frozen().get(&FireInputs::key(id))
    }

    /// The state of `feed`.
    pub fn feed(&self, feed: FeedId) -> Result<Option<FeedState>, StoreError> {
        apply::get::<FeedStates>(&self.frozen(), &feed)
    }

    /// The stored [deferred events](protocol::feed::Progress::deferred) of `feed`.
    pub fn deferred_events(&self, feed: FeedId) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(apply::get::<DeferredEvents>(&self.frozen(), &feed)?.map(|stored| stored.work))
    }

    /// The binding of an idempotency key, which may have expired.
    pub fn idempotency_key(&self, namespace: &EntityName, digest: KeyDigest) -> Result<Option<Binding>, StoreError> {
        apply::get::<IdempotencyKeys>(&self.frozen(), &(namespace.clone(), digest))
    }

    /// Whether any namespace has an idempotency key.
    pub fn has_idempotency_keys(&self) -> Result<bool, StoreError> {
        let mut found = false;
        scan_prefix(&self.frozen(), &[KeyCounts::NUMBER], &mut |_, _| {
            found = true;
            Ok(ControlFlow::Break(()))
        })?;
        Ok(found)
    }

    /// How the activation `id` ended, if it has.
    pub fn outcome(&self, namespace: &EntityName, id: ActivationId) -> Result<Outcome, StoreError> {
        super::outcome::of(&self.frozen(), namespace, id)
    }

    /// The unfinished work that `query` selects, the oldest first.
    pub fn active(&self, query: &ActiveQuery) -> Result<Vec<Active>, StoreError> {
        super::active::list(&self.frozen(), query)
    }

    /// The accepted and delayed calls that `query` selects.
    pub fn open_calls(&self, query: &CallerQuery) -> Result<OpenCalls, StoreError> {
        super::open_calls::find(&self.frozen(), query)
    }

    /// The unfinished tasks that `query` selects.
    pub fn tasks(&self, query: &ActiveQuery) -> Result<Vec<(Activation, ActiveState)>, StoreError> {
        super::active::list_tasks(&self.frozen(), query)
    }

    /// The busy ordering keys that `query` selects.
    pub fn ordering_keys(&self, query: &KeyQuery) -> Result<KeyPage, StoreError> {
        super::ordering::page(&self.frozen(), query)
    }

    /// The busy ordering keys of all namespaces, of which the oldest `limit` are described.
    pub fn all_ordering_keys(&self, limit: u32) -> Result<KeyPage, StoreError> {
        super::ordering::page_of_shard(&self.frozen(), limit)
    }

    /// What each of `ids` waits for, if it is blocked work of `namespace`.
    pub fn predecessors(
        &self,
        namespace: &EntityName,
        ids: &[ActivationId],
    ) -> Result<Vec<Option<Predecessor>>, StoreError> {
        let view = self.frozen();
        ids.iter().map(|id| super::ordering::predecessor(&view, namespace, *id)).collect()
    }

    /// Why consecutive fires with these terms would be refused now, or `None` if their ordering keys have room.
    pub fn ordering_refusal(
        &self,
        namespace: &EntityName,
        fires: Vec<Vec<OrderingTerms>>,
    ) -> Result<Option<OrderingRefusal>, StoreError> {
        activations::ordering::first_refusal(&self.frozen(), namespace, fires)
    }

    /// The shard's feature level.
    pub fn level(&self) -> Result<FeatureLevel, StoreError> {
        level(&self.frozen())
    }

    /// How many unfinished activations a namespace has.
    pub fn backlog(&self, namespace: &EntityName) -> Result<u32, StoreError> {
        Ok(apply::get::<Backlog>(&self.frozen(), namespace)?.unwrap_or(0))
    }

    /// When the shard's earliest backoff, wait of a map or pause of an ordering key ends, in milliseconds since the epoch.
    pub fn next_retry_ms(&self) -> Result<Option<u64>, StoreError> {
        let view = self.frozen();
        let pause_ms = activations::ordering::rates::first_end_ms(&view)?;
        let times = [super::retries::next_due_ms(&view)?, super::maps::next_wake_ms(&view)?, pause_ms];
        Ok(times.into_iter().flatten().min())
    }

    /// The number of the unfinished attempt `id`, if it has a retry policy.
    pub fn attempt_number(&self, id: &ActivationId) -> Result<Option<u32>, StoreError> {
        Ok(apply::get::<Retries>(&self.frozen(), id)?.map(|retry| retry.number))
    }

    pub fn due_calls(&self, now_ms: u64) -> Result<DueCalls, StoreError> {
        super::delayed::due(&self.frozen(), now_ms)
    }

    pub fn delayed_calls(&self, query: &DelayedQuery) -> Result<DelayedPage, StoreError> {
        super::delayed::page(&self.frozen(), query)
    }

    /// One page of the counts of a namespace's work that has not started.
    pub fn waiting_work(&self, query: &WaitingQuery) -> Result<WaitingPage, StoreError> {
        super::waiting::page(&self.frozen(), query)
    }

    /// The namespaces that have delayed calls, with their size.
    pub fn delayed_sizes(&self) -> Result<Vec<(EntityName, DelayedSize)>, StoreError> {
        let queues = apply::entries::<DelayedQueues>(&self.frozen())?;
        Ok(queues.into_iter().map(|(namespace, queue)| (namespace, queue.size)).collect())
    }

    /// One page of a namespace's dead letters.
    pub fn dead_letters(&self, query: &DeadLetterQuery) -> Result<DeadLetterPage, StoreError> {
        super::retries::page(&self.frozen(), query)
    }

    /// The namespaces that have dead letters, with their size.
    pub fn dead_letter_sizes(&self) -> Result<Vec<(EntityName, DeadLetterSize)>, StoreError> {
        super::retries::sizes(&self.frozen())
    }

    /// The share of each of these dead letters, if it has one.
    pub fn letter_shares(
        &self,
        namespace: &EntityName,
        letters: &[ActivationId],
    ) -> Result<Vec<Option<Share>>, StoreError> {
        let state = self.frozen();
        letters.iter().map(|id| apply::get::<LetterShares>(&state, &(namespace.clone(), *id))).collect()
    }

    /// How much of their shares the functions of `namespace` use.
    pub fn share_usage(&self, namespace: &EntityName) -> Result<ShareUsage, StoreError> {
        letter_shares::usage(&self.frozen(), namespace)
    }

    /// One page of usage totals.
    pub fn usage(&self, query: &UsageQuery) -> Result<Vec<(UsageKey, Totals)>, StoreError> {
        super::usage::page(&self.frozen(), query)
    }

    /// Reads the counts of the calls of `namespace`.
    pub fn calls(&self, namespace: &EntityName, query: CallQuery) -> Result<CallAnswer, StoreError> {
        super::call_stats::answer(&self.frozen(), namespace, query)
    }

    /// What a purge of `namespace` removes after its records.
    pub fn remainder(&self, namespace: &EntityName) -> Result<Remainder, StoreError> {
        purge::remainder(&self.frozen(), namespace)
    }

    /// The recent calls of the subject of `key`.
    pub fn call_window(&self, key: &IncidentKey) -> Result<CallWindow, StoreError> {
        Ok(apply::get::<CallWindows>(&self.frozen(), key)?.unwrap_or_default())
    }

    /// The incidents of `namespace`, or of all namespaces, including those that have ended recently.
    pub fn incidents(&self, namespace: Option<&EntityName>) -> Result<Vec<(IncidentKey, Incident)>, StoreError> {
        incidents::list(&self.frozen(), namespace)
    }

    pub fn maps(&self, namespace: &EntityName, query: MapQuery) -> Result<MapAnswer, StoreError> {
        super::maps::read(&self.frozen(), namespace, query)
    }

    /// Up to `limit` maps that have expired before `now_ms`.
    pub fn expired_maps(&self, now_ms: u64, limit: u32) -> Result<Vec<(EntityName, ActivationId)>, StoreError> {
        super::maps::expired(&self.frozen(), now_ms, limit)
    }

    /// The usage of each namespace that has a map.
    pub fn map_usages(&self) -> Result<Vec<(EntityName, MapUsage)>, StoreError> {
        super::maps::usages(&self.frozen())
    }

    pub fn unfinished_maps(&self) -> Result<Vec<Map>, StoreError> {
        super::maps::unfinished(&self.frozen())
    }

    /// The limits that the shard applies to `map`. `None` for a run from level 5.
    pub fn map_limits(&self, map: &Map) -> Result<Option<ShareLimits>, StoreError> {
        super::maps::share_limits(&self.frozen(), map)
    }

    /// What the running maps of `namespace` have recently used of its rate.
    pub fn items_per_minute(&self, namespace: &EntityName, now_ms: u64) -> Result<u32, StoreError> {
        super::maps::items_per_minute(&self.frozen(), namespace, now_ms)
    }

    /// The first notices that follow the number `after`.
    pub fn notices(&self, namespace: &EntityName, after: u64) -> Result<NoticePage, StoreError> {
        incidents::notices(&self.frozen(), namespace, after)
    }

    pub fn kv(&self, namespace: &EntityName, read: kv::Read, now_ms: u64) -> Result<kv::Answer, StoreError> {
        super::kv::read(&self.frozen(), namespace, read, now_ms)
    }

    /// Like [`Self::kv`], but does not block. `None` unless the answer is a short value in memory, or its absence.
    pub fn cached_kv(&self, namespace: &EntityName, read: &kv::Read, now_ms: u64) -> Option<kv::Answer> {
        let kv::Read::Get { key, max_bytes } = read else { return None };
        let at = (namespace.clone(), key.clone());
        let entry = match self.inner.get_cached::<KvHeads>(GroupId::Shard(self.shard), &self.group, &at).ok()? {
            Some(head) if head.has_expired(now_ms) || head.length > *max_bytes => return None,
            Some(head) => {
                Some(kv::Entry { version: head.version, expires_ms: head.expires_ms, value: Some(head.short_value?) })
            }
            None => None,
        };
        Some(kv::Answer::Entry(entry))
    }

    /// Completes once the change log of `feed` may have grown since this call.
    pub fn kv_changed(&self, feed: FeedId) -> impl Future<Output = ()> + Send + '_ {
        self.inner.change_signals.of(feed).notified()
    }

    /// The sizes of all key-value stores.
    pub fn kv_sizes(&self) -> Result<Vec<(EntityName, kv::Size)>, StoreError> {
        super::kv::sizes(&self.frozen())
    }

    /// The first keys that expired from `from_ms` to `now_ms`, with their expiry.
    pub fn kv_expired(
        &self,
        namespace: &EntityName,
        from_ms: u64,
        now_ms: u64,
    ) -> Result<Vec<(u64, String)>, StoreError> {
        super::kv::expired(&self.frozen(), namespace, from_ms, now_ms)
    }

    fn frozen(&self) -> StateView<'_> {
        self.inner.frozen(GroupId::Shard(self.shard), &self.group)
    }
}

fn is_waiting(view: &StateView<'_>, id: &ActivationId, unfinished: &UnfinishedValue) -> Result<bool, StoreError> {
    if unfinished.started.is_some() || unfinished.is_blocked {
        return Ok(false);
    }
    Ok(unfinished.owner.is_some() || retries::due_ms(view, id)?.is_none())
}

fn with_work(view: &StateView<'_>, id: ActivationId, unfinished: UnfinishedValue) -> Result<Unfinished, StoreError> {
    let work = payloads::work(view, &id)?.ok_or_else(|| StoreError::Unreadable {
        what: format!("accepted activation {id}"),
        cause: "its payload is missing".to_owned(),
    })?;
    let UnfinishedValue { namespace, owner, attempt, started, .. } = unfinished;
    Ok(Unfinished { id, namespace, owner, attempt, started, work })
}

/// A record with all lines of its log.
fn whole(view: &StateView<'_>, id: &ActivationId) -> Result<Option<Activation>, StoreError> {
    let Some(value) = apply::get::<Records>(view, &(id.day(), *id))? else { return Ok(None) };
    let RecordValue { record, log_parts, session } = value;
    let mut record = Arc::unwrap_or_clone(record);
    if let Some(session) = session
        && log_parts > 0
    {
        let mut lines = Vec::new();
        for part in 0..log_parts {
            let part = apply::get::<LogParts>(view, &(id.day(), *id, session, part))?;
            lines.extend(part.ok_or_else(|| StoreError::Unreadable {
                what: format!("the log of activation {id}"),
                cause: "a part is missing".to_owned(),
            })?);
        }
        lines.append(&mut record.logs);
        record.logs = lines;
    }
    Ok(Some(record))
}

fn indexed_only(id: &ActivationId) -> StoreError {
    StoreError::Unreadable {
        what: format!("the record of activation {id} of day {}", id.day()),
        cause: "record is indexed but missing".to_owned(),
    }
}

/// The days that have records, in order. One seek each.
fn days(view: &StateView<'_>) -> Result<Vec<u32>, StoreError> {
    let mut days = Vec::new();
    let mut iterator = view.range(&[DAYS], &[DAYS + 1]);
    while let Some(key) = iterator.key() {
        let mut reader = KeyReader::new(view.tail(key));
        let Some(day) = reader.u8().and_then(|_| reader.u32()) else {
            return Err(StoreError::Unreadable {
                what: "a day partition key".to_owned(),
                cause: "too short".to_owned(),
            });
        };
        access_counts::read(1, key.len());
        days.push(day);
        iterator.seek(view.full_key(&apply::after_prefix(&day_prefix(day))));
    }
    iterator.status()?;
    Ok(days)
}

/// Prefix of a day's counts of a namespace, or of a name in it.
fn hours_prefix(day: u32, namespace: &EntityName, name: Option<&str>) -> Vec<u8> {
    match name {
        Some(name) => day_space_prefix::<CountByName>(day, &[namespace.as_str(), name]),
        None => day_space_prefix::<CountByHour>(day, &[namespace.as_str()]),
    }
}
