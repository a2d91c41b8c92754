//! The polling loop: check the slot, decode, commit through the sink, and only then advance the slot.

use std::{convert::Infallible, pin::pin, time::Duration};

use futures_util::TryStreamExt;
use tokio::time::Instant;
use tokio_postgres::{error::SqlState, types::PgLsn};

use super::{
    config::Publication,
    decode::Decoder,
    membership::Membership,
    progress::{NO_SLOT, Progress},
    publication,
    session::{Error, Session},
    slot::{MESSAGES_PER_FETCH, MESSAGES_PER_READ, Slot, State},
};
use crate::source::{Batch, Event, Feed, MAX_BATCH_BYTES, MAX_BATCH_EVENTS, Sink};

/// How often the position is committed while only other tables change. Each commit is a Raft write.
const IDLE_COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// The longest pause that slow decoding causes.
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// Servers before PostgreSQL 17 lack the second setting.
const CLEAR_TIMEOUTS: &str = "SELECT set_config(name, '0', false) FROM pg_settings
    WHERE name IN ('statement_timeout', 'transaction_timeout')";

pub(super) async fn run(feed: &Feed, position: &str, sink: &mut dyn Sink) -> Result<Infallible, Error> {
    let session = Session::open(feed).await?;
    publication::upgrade(&session).await?;
    // A large transaction takes as long as it takes; a timeout would repeat it forever.
    session.client.batch_execute(CLEAR_TIMEOUTS).await?;
    let progress = match Progress::parse(position) {
        Some(progress) => progress,
        None if position == NO_SLOT => replace_slot(&session, sink).await?,
        None => return Err(Error::Other(format!("the stored position {position:?} is invalid"))),
    };
    let mut stream = Stream {
        session: &session,
        sink,
        committed: progress,
        committed_at: Instant::now(),
        read: progress,
        events: Vec::new(),
        event_bytes: 0,
        server_time: Duration::ZERO,
        lag: None,
        membership: Membership::default(),
    };
    loop {
        if stream.poll().await? == Poll::CaughtUp {
            // Each read decodes again from the oldest open transaction. Pausing for as long as that took keeps the feed
            // from occupying a server core.
            tokio::time::sleep(stream.server_time.min(MAX_PAUSE).max(session.config.poll_interval)).await;
        }
    }
}

#[derive(PartialEq, Eq)]
enum Poll {
    CaughtUp,
    More,
}

struct Stream<'a> {
    session: &'a Session,
    sink: &'a mut dyn Sink,
    committed: Progress,
    committed_at: Instant,
    /// The position after `events`.
    read: Progress,
    events: Vec<Event>,
    event_bytes: usize,
    /// How long the server decoded in the last poll.
    server_time: Duration,
    /// As last reported.
    lag: Option<u64>,
    membership: Membership,
}

impl Stream<'_> {
    async fn poll(&mut self) -> Result<Poll, Error> {
        let slot = Slot(self.session);
        self.server_time = Duration::ZERO;
        let state = slot.state().await?;
        let Some(confirmed) = self.check(&state).await? else { return Ok(Poll::More) };
        self.restore_tables(state.end).await?;
        self.report(state.end).await;

        let outcome = if state.end > self.read.lsn { self.read_until(state.end).await? } else { Poll::CaughtUp };
        let is_due = outcome == Poll::More || self.committed_at.elapsed() >= IDLE_COMMIT_INTERVAL;
        if !self.events.is_empty() || (self.read != self.committed && is_due) {
            self.commit().await?;
        }
        if self.committed.lsn > confirmed {
            let started = Instant::now();
            slot.advance(self.committed.lsn).await?;
            self.server_time += started.elapsed();
        }
        self.report(state.end).await;
        Ok(outcome)
    }

    /// Returns the slot's confirmed point if the slot has everything after the position. Otherwise reports a gap and
    /// moves the position.
    async fn check(&mut self, state: &State) -> Result<Option<u64>, Error> {
        let cause = match state.confirmed {
            _ if !state.has_publication => match self.session.config.publication {
                Publication::Existing(_) => return Err(publication::missing(self.session)),
                Publication::Managed { .. } => "the feed's publication was dropped",
            },
            None => "the replication slot no longer exists",
            Some(_) if state.is_invalidated => "the server invalidated the replication slot",
            Some(_) if state.end < self.read.lsn => "the server was restored to an earlier state",
            Some(confirmed) if confirmed > self.read.lsn => {
                let cause = format!("the replication slot was advanced to {}", PgLsn::from(confirmed));
                self.events.push(self.gap(&cause));
                self.read = Progress::at(confirmed);
                return self.commit().await.map(|()| None);
            }
            Some(confirmed) => return Ok(Some(confirmed)),
        };
        self.start_over(cause).await.map(|()| None)
    }

    /// Reports a gap for each listed table that the publication has lost, and publishes it again.
    async fn restore_tables(&mut self, end: u64) -> Result<(), Error> {
        let lost = self.membership.lost(self.session, end > self.read.lsn).await?;
        if lost.is_empty() {
            return Ok(());
        }
        // The gaps come before the repair, so that a crash cannot hide them. The check keeps retries from repeating them.
        publication::check_add(self.session, &lost).await?;
        self.events.extend(lost.iter().map(|table| {
            Event::Gap(format!(
                "changes to table {table} may be missing: it was replaced or removed from the publication"
            ))
        }));
        self.commit().await?;
        publication::add(self.session, &lost).await
    }

    /// Reads the transactions that committed before `end`, or the first of them. The last batch stays in `events`.
    async fn read_until(&mut self, end: u64) -> Result<Poll, Error> {
        let slot = Slot(self.session);
        let started = Instant::now();
        let opened = slot.open_cursor(end).await;
        let skipped = self.session.take_skipped_publication();
        let lacked_publication = match opened {
            Err(error) if error.is(&SqlState::UNDEFINED_OBJECT) => true,
            Err(error) => return Err(error),
            Ok(()) if skipped => slot.close_cursor().await.map(|()| true)?,
            Ok(()) => false,
        };
        // The log contains changes from a time without the publication, and no later read can decode them.
        if lacked_publication {
            if self.check(&slot.state().await?).await?.is_some() {
                self.start_over("the publication was dropped and created again").await?;
            }
            return Ok(Poll::More);
        }
        self.server_time += started.elapsed();
        // Another client may have advanced the slot between the check and the read.
        if self.check(&slot.state().await?).await?.is_none() {
            return slot.close_cursor().await.map(|()| Poll::More);
        }

        let mut decoder = Decoder::after(self.read);
        let mut messages = 0;
        loop {
            let before = messages;
            let mut rows = pin!(slot.fetch().await?);
            while let Some(row) = rows.try_next().await? {
                messages += 1;
                let length = row.try_get::<_, i32>(1)?.unsigned_abs() as usize;
                let data: &[u8] = row.try_get(0)?;
                // A column name that is not UTF-8 must not end the stream. The decoder fails that table's changes.
                if let Ok(Some(columns)) = row.try_get(2) {
                    decoder.set_primary_key(data, columns);
                }
                for (event, progress) in decoder.decode(data, length).map_err(Error::Other)? {
                    self.push(event, progress, end).await?;
                }
                self.read = decoder.progress();
            }
            if messages - before < MESSAGES_PER_FETCH {
                break;
            }
        }
        slot.close_cursor().await?;
        if messages >= MESSAGES_PER_READ as usize {
            return Ok(Poll::More);
        }
        self.read = self.read.max(Progress::at(end));
        Ok(Poll::CaughtUp)
    }

    /// Adds `event`, after committing the batch if it is full.
    async fn push(&mut self, event: Event, progress: Progress, end: u64) -> Result<(), Error> {
        let bytes = match &event {
            Event::Fire(payload) | Event::KeyedFire(payload, _) => payload.as_str().len(),
            Event::Failed(text) | Event::Gap(text) => text.len(),
        };
        if self.events.len() == MAX_BATCH_EVENTS || self.event_bytes + bytes > MAX_BATCH_BYTES {
            self.commit().await?;
            self.report(end).await;
        }
        self.events.push(event);
        self.event_bytes += bytes;
        self.read = progress;
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), Error> {
        let events = std::mem::take(&mut self.events);
        self.sink.deliver(Batch { events, position: self.read.to_string() }).await?;
        (self.committed, self.committed_at, self.event_bytes) = (self.read, Instant::now(), 0);
        Ok(())
    }

    async fn report(&mut self, end: u64) {
        let lag = Some(end.saturating_sub(self.read.lsn));
        if std::mem::replace(&mut self.lag, lag) != lag {
            self.sink.report(lag).await;
        }
    }

    async fn start_over(&mut self, cause: &str) -> Result<(), Error> {
        // The sink rejects a former owner. Committing the gap first keeps one from recreating the slot of a deleted
        // feed, which would retain the log forever.
        let events = vec![self.gap(cause)];
        self.sink.deliver(Batch { events, position: NO_SLOT.into() }).await?;
        self.read = replace_slot(self.session, self.sink).await?;
        self.committed = self.read;
        Ok(())
    }

    fn gap(&self, cause: &str) -> Event {
        Event::Gap(format!("changes after LSN {} may be missing: {cause}", PgLsn::from(self.read.lsn)))
    }
}

/// Continues from the present with a new slot. The committed position must be [`NO_SLOT`].
async fn replace_slot(session: &Session, sink: &mut dyn Sink) -> Result<Progress, Error> {
    Slot(session).drop().await?;
    session.check_server().await?;
    if !publication::exists(session).await? {
        publication::apply(session, &[]).await?;
    }
    let progress = Progress::at(Slot(session).create().await?);
    sink.deliver(Batch { events: Vec::new(), position: progress.to_string() }).await?;
    Ok(progress)
}
