//! Commits the events of a stream or schedule together with its position.
//!
//! A batch has one position, but throttles, the backlog or the size of a log entry may admit only its first events. The
//! commit then stores the others with the position as *deferred events*, and later commits fire them. A fire that
//! holds several messages is split before a commit if it exceeds the namespace's payload limit, and by partition
//! if a rule is ordered.

use std::{sync::Arc, time::Duration};

use protocol::{
    RawJson, codec,
    document::Document,
    feed::{FeedChange, FeedState, Guard, Progress},
    identity::Identity,
    json::Members,
    ordering::MAX_KEY_BYTES,
};
use whisp_base::backoff::Backoff;
use whisp_cluster::raft::PROPOSE_TIMEOUT;

use crate::{
    app_schedules::schedule_of,
    context::{Context, Unavailable},
    host::{RETRY_WITH_BACKOFF, Refusal, Terms},
    owner::Owner,
    redact::redact,
    source::{Batch, Delivery, Event, MAX_BATCH_BYTES, MAX_BATCH_EVENTS, MAX_POSITION, Position, Source, SourceError},
    sources::kafka::{self, Kafka},
    subscription::{Loaded, Subscription},
    waiting::Waiting,
};

/// How long a feed waits before it checks a full backlog again.
const BACKLOG_RETRY: Duration = Duration::from_millis(100);
/// The range of delays for [`RETRY_WITH_BACKOFF`].
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));
const UNAVAILABLE_RETRY: Duration = Duration::from_millis(500);
/// How long a feed waits before it looks at its rules again.
const RULES_RETRY: Duration = Duration::from_secs(1);

/// A row's old and new key.
const MAX_EVENT_KEYS: usize = 2;

/// OpenWhisk's text.
const MAX_FIRES_REACHED: &str = "Automatically disabled after reaching max triggers";
const POSITION_LOST: &str =
    "The feed's position was not in the restored backup. Events before the restart may be missing.";

/// Why a feed cannot go on at once.
#[derive(Debug)]
pub(crate) enum Halt {
    /// Nothing is lost: the same cursor can continue.
    Paused { reason: String, retry_after: Duration },
    /// The subscription or its position has changed, so the cursor is outdated.
    Superseded,
    /// The text holds no credentials.
    Failed(String),
}

impl From<Unavailable> for Halt {
    fn from(Unavailable(reason): Unavailable) -> Self {
        Self::Paused { reason, retry_after: UNAVAILABLE_RETRY }
    }
}

impl From<SourceError> for Halt {
    fn from(SourceError(text): SourceError) -> Self {
        Self::Failed(text)
    }
}

impl From<Refusal> for Halt {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Throttled { reason, retry_after } => Self::Paused { reason, retry_after },
            Refusal::BacklogFull { .. } => Self::Paused { reason: refusal.to_string(), retry_after: BACKLOG_RETRY },
            Refusal::Unavailable(reason) => Unavailable(reason).into(),
            Refusal::Unhandled(reason) => Self::Paused { reason, retry_after: RULES_RETRY },
            Refusal::TooLarge | Refusal::Overrides(_) => Self::Failed(refusal.to_string()),
            Refusal::Conflict | Refusal::Redelivered | Refusal::Gone => Self::Superseded,
        }
    }
}

pub(crate) struct Cursor<'a> {
    context: &'a Arc<Context>,
    loaded: &'a Loaded,
    /// The shard's state of the feed after this cursor's last commit. Only the members that it needs are kept current.
    state: FeedState,
    /// Events that have not fired yet.
    pending: Vec<Event>,
    /// The position after `pending`, until a commit has stored it.
    unsaved: Option<Position>,
    /// Whether `pending` was split since the last commit, and so differs from the stored deferred events.
    is_split: bool,
    /// Whether each fire in `pending` is known to have only one partition's messages.
    is_partitioned: bool,
    /// The last known number of unfinished activations in the namespace.
    backlog: u32,
    /// The next delay for [`RETRY_WITH_BACKOFF`]. A commit resets it.
    backoff: Backoff,
    waiting: Waiting,
}

impl<'a> Cursor<'a> {
    /// Reads the committed position and deferred events.
    pub async fn open(context: &'a Arc<Context>, loaded: &'a Loaded) -> Result<Self, Halt> {
        let (Some(state), backlog) = context.state(loaded.spec()).await? else {
            restore_state(context, loaded).await?;
            return Err(Halt::Superseded);
        };
        let mut pending = Vec::new();
        if state.remaining > 0 {
            pending = context.deferred_events(loaded.spec()).await?;
            // If another node has committed between the two reads, either this fails or the next commit does.
            pending.drain(..pending.len().checked_sub(state.remaining as usize).ok_or(Halt::Superseded)?);
        }
        Ok(Self {
            context,
            loaded,
            state,
            pending,
            unsaved: None,
            is_split: false,
            is_partitioned: false,
            backlog,
            backoff: BACKOFF,
            waiting: Waiting::default(),
        })
    }

    /// The committed position.
    pub fn position(&self) -> &Position {
        &self.state.position
    }

    /// Takes the next batch, which is not trusted. The previous one must be flushed.
    pub fn offer(&mut self, batch: Batch) -> Result<(), Halt> {
        check_limits(&batch)?;
        self.is_partitioned = false;
        let mut allowed = self.fires_left();
        for event in batch.events {
            if allowed == 0 {
                break;
            }
            let event = sanitize(event, |text| redact(self.loaded.source, &self.loaded.feed, text));
            allowed -= u64::from(event.payload().is_some());
            self.pending.push(event);
        }
        let is_news = !self.pending.is_empty() || batch.position != self.state.position;
        self.unsaved = is_news.then_some(batch.position);
        Ok(())
    }

    /// Commits all pending events and their position. Disables the feed once it has fired as often as it may.
    pub async fn flush(&mut self) -> Result<(), Halt> {
        while self.unsaved.is_some() || !self.pending.is_empty() {
            match self.commit_some().await {
                Ok(()) => self.backoff.reset(),
                Err(Halt::Paused { reason, retry_after }) if retry_after == RETRY_WITH_BACKOFF => {
                    let retry_after = self.backoff.next_delay();
                    return Err(Halt::Paused { reason, retry_after });
                }
                Err(halt) => return Err(halt),
            }
        }
        if self.fires_left() == 0 {
            self.context.disable(self.loaded, MAX_FIRES_REACHED.to_owned()).await?;
            return Err(Halt::Superseded);
        }
        Ok(())
    }

    fn fires_left(&self) -> u64 {
        let fired = self.state.events.saturating_sub(self.loaded.subscription.events_before);
        self.loaded.source.max_fires(&self.loaded.feed.config).map_or(u64::MAX, |max| max.saturating_sub(fired))
    }

    /// Gives each of Kafka's partitions its own fires, if the trigger has an ordered rule now.
    async fn split_by_partition(&mut self) -> Result<(), Refusal> {
        let may_be_mixed = self.loaded.source.name() == Kafka.name() && !self.is_partitioned;
        if may_be_mixed && self.context.host.has_ordered_rule(&self.loaded.spec().trigger).await? {
            let before = self.pending.len();
            self.pending = std::mem::take(&mut self.pending).into_iter().flat_map(kafka::split_by_partition).collect();
            self.is_split |= self.pending.len() != before;
            self.is_partitioned = true;
        }
        Ok(())
    }

    /// Fits the events of the next commit to the namespace's payload limit. Returns false if that is not possible.
    async fn fit_payload_limit(&mut self, owner: &Identity) -> Result<bool, Refusal> {
        // Only Kafka puts several messages into one fire.
        if self.loaded.source.name() != Kafka.name() {
            return Ok(false);
        }
        let Some(limit) = self.context.host.max_payload(owner).await? else { return Ok(false) };
        let before = self.pending.len();
        split_oversized(&mut self.pending, kafka::split, usize::try_from(limit).unwrap_or(usize::MAX));
        self.is_split |= self.pending.len() != before;
        Ok(true)
    }

    /// Handles events that were refused under `terms` because their rules cannot run.
    async fn wait_or_skip(&mut self, terms: Terms, reason: String) -> Result<(), Halt> {
        if self.waiting.is_allowed(self.context, self.loaded).await {
            return Err(Refusal::Unhandled(reason).into());
        }
        // Otherwise the next attempt offers the events to those rules that can run.
        if !terms.needs_all_rules {
            self.waiting.skip(&mut self.pending, &reason);
            // The next commit must replace the stored deferred events, even if none is left.
            if self.unsaved.is_none() {
                self.unsaved = Some(self.state.position.clone());
            }
        }
        Ok(())
    }

    async fn commit_some(&mut self) -> Result<(), Halt> {
        let (context, spec) = (self.context, self.loaded.spec());
        let owner = current_owner(context, self.loaded).await?.ok_or(Halt::Superseded)?;
        self.split_by_partition().await?;
        let is_fitted = self.fit_payload_limit(&owner).await?;
        let next = &self.pending[..self.pending.len().min(MAX_BATCH_EVENTS)];
        let schedule = spec.is_app_schedule().then(|| schedule_of(&self.loaded.feed)).transpose()?;
        let mut terms = self.loaded.terms();
        terms.needs_all_rules &= !self.waiting.is_ruled_out();
        let admit = |backlog| match &schedule {
            Some(schedule) => context.host.admit_ticks(&owner, &spec.trigger, schedule, next, backlog),
            None => context.host.admit(terms, &owner, &spec.trigger, next, backlog),
        };
        let admitted = match admit(self.backlog).await {
            Err(Refusal::BacklogFull { .. }) => {
                self.backlog = context.states(spec.namespace(), Vec::new()).await?.1;
                admit(self.backlog).await
            }
            admitted => admitted,
        };
        let admitted = match admitted {
            Ok(admitted) => admitted,
            Err(Refusal::Unhandled(reason)) => return self.wait_or_skip(terms, reason).await,
            Err(refusal) => return Err(refusal.into()),
        };
        let counts = admitted.counts();
        let (taken, rest) = self.pending.split_at(counts.total());
        if is_fitted && counts.failed as usize > taken.iter().filter(|event| matches!(event, Event::Failed(_))).count()
        {
            // The limit was lowered between the two reads, so the next attempt splits again.
            return Ok(());
        }
        let is_stored = self.unsaved.is_none() && !self.is_split;
        let consumed = self.waiting.with_skipped(counts);
        let (events, remaining) = (consumed.fired + consumed.without_rules, rest.len() as u32);
        let progress = Progress {
            position: self.unsaved.as_ref().unwrap_or(&self.state.position).clone(),
            remaining,
            deferred: if is_stored || remaining == 0 { Vec::new() } else { codec::encode(rest) },
        };
        let last_gap = taken.iter().rev().find_map(|event| match event {
            Event::Gap(text) => Some(text.clone()),
            Event::Fire(_) | Event::KeyedFire(..) | Event::Failed(_) => None,
        });
        let guard = Guard::Position { sequence: self.state.sequence, progress };
        match admitted.commit(FeedChange { feed: spec.id, guard, events, gaps: counts.gaps, last_gap }).await {
            Ok(committed) => {
                context.metrics.of(self.loaded.source).committed(consumed);
                self.waiting.committed(counts);
                self.pending.drain(..counts.total());
                self.is_split = false;
                self.backlog = committed.backlog;
                self.state.sequence += 1;
                self.state.events += u64::from(events);
                if let Some(position) = self.unsaved.take() {
                    self.state.position = position;
                }
                Ok(())
            }
            // Only an entry with a single fire can be too large.
            Err(refusal @ Refusal::TooLarge) => {
                let is_fire = |event: &&mut Event| event.payload().is_some();
                let Some(event) = self.pending.iter_mut().find(is_fire) else { return Err(refusal.into()) };
                *event = Event::Failed(refusal.to_string());
                Ok(())
            }
            Err(refusal) => {
                if let Refusal::BacklogFull { count, .. } = refusal {
                    self.backlog = count;
                }
                Err(refusal.into())
            }
        }
    }
}

/// The identity to fire as. `None` if the subscription has changed since it was loaded, or must not fire.
pub(crate) async fn current_owner(context: &Arc<Context>, loaded: &Loaded) -> Result<Option<Identity>, Unavailable> {
    let (key, subject) = (Subscription::meta_key(&loaded.key()), loaded.subscription.subject.clone());
    let (namespace, stored_at) = (loaded.spec().namespace().clone(), loaded.revision);
    let schedule = loaded.spec().is_app_schedule().then(|| loaded.spec().clone());
    // The rules that are resolved next must be current too, or events could be consumed without firing a new rule.
    let read = move |context: &Context| {
        let owner = match schedule {
            Some(spec) if context.has_lost_app(&spec)? => Owner::Deleted,
            _ => context.owner(&subject, &namespace, stored_at)?,
        };
        Ok((context.revision(&key)?, owner))
    };
    Ok(match context.read_latest(read).await? {
        (Some(revision), Owner::Allowed(identity)) if revision == loaded.revision => {
            loaded.subscription.disabled.is_none().then_some(identity)
        }
        _ => None,
    })
}

/// Handles a feed without state. Either it was deleted, or the cluster was restored without its shard: then it
/// continues from the present, because its first position would repeat every fire.
pub(crate) async fn restore_state(context: &Arc<Context>, loaded: &Loaded) -> Result<(), Halt> {
    context.groups.up_to_date(PROPOSE_TIMEOUT).await.map_err(Unavailable::from)?;
    current_owner(context, loaded).await?.ok_or(Halt::Superseded)?;
    let with_gap = |position| {
        let deferred = codec::encode(&[Event::Gap(POSITION_LOST.to_owned())][..]);
        Progress { position, remaining: 1, deferred }
    };
    let progress = match loaded.source.delivery() {
        Delivery::Stream => with_gap(context.first_position(loaded.source, &loaded.feed).await?),
        Delivery::Schedule(_) => with_gap(context.started_ms.to_string()),
        Delivery::Push => Progress { position: Position::new(), remaining: 0, deferred: Vec::new() },
    };
    let document = (Subscription::meta_key(&loaded.key()), loaded.revision);
    context.open_state(loaded.spec(), document, progress, loaded.watch()).await?;
    Ok(())
}

/// Leaves no fire above `limit` among the events that one commit can take. Later ones wait for their turn, because the
/// texts of thousands of failures would not fit a log entry.
fn split_oversized(events: &mut Vec<Event>, splitter: impl Fn(&RawJson, usize) -> Vec<Event>, limit: usize) {
    let mut index = 0;
    while index < events.len().min(MAX_BATCH_EVENTS) {
        match &events[index] {
            Event::Fire(payload) if payload.as_str().len() > limit => {
                let parts = splitter(payload, limit);
                events.splice(index..=index, parts);
            }
            _ => index += 1,
        }
    }
}

fn check_limits(batch: &Batch) -> Result<(), Halt> {
    let payload_bytes = |event: &Event| event.payload().map_or(0, |payload| payload.as_str().len());
    let (events, bytes) = (batch.events.len(), batch.events.iter().map(payload_bytes).sum::<usize>());
    let position = batch.position.len();
    if events > MAX_BATCH_EVENTS || bytes > MAX_BATCH_BYTES || position > MAX_POSITION {
        let size = format!("{events} events, {bytes} bytes and a position of {position} bytes");
        return Err(Halt::Failed(format!("the source delivered a batch above the limits: {size}")));
    }
    Ok(())
}

/// Ensures that a payload is a JSON object and that its keys are bounded, and passes texts through `redact`.
pub(crate) fn sanitize(event: Event, redact: impl Fn(&str) -> String) -> Event {
    match event {
        Event::Fire(payload) => object(payload).map_or_else(Event::Failed, Event::Fire),
        Event::KeyedFire(_, keys)
            if keys.len() > MAX_EVENT_KEYS || keys.iter().any(|key| key.len() > MAX_KEY_BYTES) =>
        {
            Event::Failed("The event's ordering keys are above the limits.".to_owned())
        }
        Event::KeyedFire(payload, keys) => {
            object(payload).map_or_else(Event::Failed, |payload| Event::KeyedFire(payload, keys))
        }
        Event::Failed(text) => Event::Failed(redact(&text)),
        Event::Gap(text) => Event::Gap(redact(&text)),
    }
}

fn object(payload: RawJson) -> Result<RawJson, String> {
    match Members::parse(payload.as_str()).map(drop) {
        Ok(()) if payload.as_str().trim().len() == payload.as_str().len() => Ok(payload),
        Ok(()) => Ok(RawJson::checked(payload.as_str().trim())),
        Err(error) => Err(format!("The event is not a valid payload: {error}.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fire(text: &str) -> Event {
        Event::Fire(RawJson::checked(text))
    }

    #[test]
    fn only_json_objects_fire() {
        let sanitized = |event| sanitize(event, str::to_uppercase);
        assert_eq!(sanitized(fire(" {\"a\":1}\n")), fire("{\"a\":1}"));
        assert_eq!(sanitized(Event::Gap("text".into())), Event::Gap("TEXT".into()));
        let deep = format!("{{\"a\":{}{}}}", "[".repeat(600), "]".repeat(600));
        for text in ["", "[1]", "{\"a\":", "{}{}", &deep] {
            assert!(matches!(sanitized(fire(text)), Event::Failed(_)), "{text}");
        }
    }

    #[test]
    fn a_keyed_fire_needs_an_object_and_bounded_keys() {
        let is_kept = |text: &str, count: usize, bytes: usize| {
            let event = Event::KeyedFire(RawJson::checked(text), vec!["k".repeat(bytes); count]);
            sanitize(event.clone(), str::to_owned) == event
        };
        assert!(is_kept("{}", MAX_EVENT_KEYS, MAX_KEY_BYTES));
        assert!(!is_kept("[]", 1, 1));
        assert!(!is_kept("{}", MAX_EVENT_KEYS + 1, 1));
        assert!(!is_kept("{}", 1, MAX_KEY_BYTES + 1));
    }

    #[test]
    fn oversized_fires_are_split_in_place_for_one_commit() {
        let splitter = |payload: &RawJson, _| match payload.as_str() {
            "both" => vec![fire("a"), fire("large")],
            text => vec![Event::Failed(text.to_owned())],
        };
        let mut events = vec![fire("both"); MAX_BATCH_EVENTS];
        split_oversized(&mut events, splitter, 1);
        let (next, later) = events.split_at(MAX_BATCH_EVENTS);
        assert!(next.chunks(2).all(|pair| pair == [fire("a"), Event::Failed("large".into())]));
        assert_eq!(later, vec![fire("both"); MAX_BATCH_EVENTS / 2]);
    }

    #[test]
    fn a_batch_above_any_limit_is_refused() {
        let fits = |count, bytes, position| {
            let batch = Batch { events: vec![fire(&"x".repeat(bytes)); count], position: "p".repeat(position) };
            check_limits(&batch).is_ok()
        };
        assert!(fits(MAX_BATCH_EVENTS, 1, MAX_POSITION) && fits(2, MAX_BATCH_BYTES / 2, 0));
        assert!(!fits(MAX_BATCH_EVENTS + 1, 1, 0));
        assert!(!fits(2, MAX_BATCH_BYTES / 2 + 1, 0));
        assert!(!fits(0, 0, MAX_POSITION + 1));
    }
}
