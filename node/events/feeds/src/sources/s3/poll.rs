//! Lists a bucket one page at a time and delivers how it differs from the index. No request is open while the sink
//! applies backpressure.

use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use protocol::RawJson;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};
use whisp_base::clock;
use whisp_s3::{Object, Page};

use super::{
    config::{Change, Config},
    index::{Budget, Full, Index, Loss},
    summary::{Summary, seconds},
};
use crate::source::{Batch, Event, MAX_BATCH_BYTES, MAX_BATCH_EVENTS, Position, Sink, SourceError};

/// How long CREATE lists the bucket. Below the timeout of a connector's call.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum size of an event in bytes, far above that of S3's longest key.
const MAX_EVENT: usize = 64 << 10;

/// The objects under a feed's prefix.
#[async_trait]
pub(super) trait Pages: Sync {
    async fn page(&self, cursor: Option<&str>) -> Result<Page, SourceError>;
}

pub(super) struct Poller<'a> {
    pub pages: &'a dyn Pages,
    pub config: &'a Config,
    pub salt: &'a str,
    pub budget: &'static Budget,
}

/// The events that the index has and the committed position lacks.
#[derive(Default)]
struct Pending {
    events: Vec<Event>,
    bytes: usize,
    /// Deleted objects whose keys are unknown.
    unknown_keys: usize,
    /// Also set by a change that does not fire.
    has_changes: bool,
}

impl Poller<'_> {
    /// Returns the first position, and leaves its index in `kept` if there is one.
    pub async fn start(&self, kept: &mut Option<Index>) -> Result<Position, SourceError> {
        *kept = None;
        let (deadline, now) = (Instant::now() + START_TIMEOUT, Timestamp::try_from(clock::now()).unwrap_or_default());
        let silent = |_| SourceError(format!("the server did not answer within {} seconds", START_TIMEOUT.as_secs()));
        let first = timeout_at(deadline, self.pages.page(None)).await.map_err(silent)??;
        let (starts_at, mut index) = (seconds(first.date.unwrap_or(now)), Index::new(self.salt, 0, self.budget));
        if !self.config.includes_existing {
            match timeout_at(deadline, self.fill(&mut index, first)).await {
                Ok(outcome) => outcome?,
                Err(_) => return Ok(Summary { starts_at: Some(starts_at), ..Summary::default() }.encode()),
            }
            index.settle();
        }
        Ok(kept.insert(index).summary().encode())
    }

    /// Returns the index of `position`: the `kept` one, or else one that is rebuilt from a listing.
    pub async fn resume<'k>(
        &self,
        kept: &'k mut Option<Index>,
        position: &str,
        sink: &mut dyn Sink,
    ) -> Result<&'k mut Index, SourceError> {
        let reported = Summary::decode(position)?;
        if let Some(index) = kept.take().filter(|index| *index.summary() == reported) {
            return Ok(kept.insert(index));
        }
        let (first, mut index) = (self.pages.page(None).await?, Index::new(self.salt, reported.watermark, self.budget));
        sink.report(None).await;
        self.fill(&mut index, first).await?;
        let events = Vec::from_iter(self.gap(index.rewind(&reported)));
        let index = kept.insert(index);
        if !events.is_empty() || *index.summary() != reported {
            sink.deliver(Batch { events, position: index.summary().encode() }).await?;
        }
        Ok(index)
    }

    /// One listing.
    pub async fn poll(&self, index: &mut Index, sink: &mut dyn Sink) -> Result<(), SourceError> {
        let (mut page, mut pending, mut room) = (self.pages.page(None).await?, Pending::default(), Ok(()));
        sink.report(None).await;
        index.begin_listing();
        loop {
            for object in self.watched(&page) {
                match index.observe(object) {
                    Ok(None) => continue,
                    Ok(Some(change)) => pending.push(self.written(change, object, index.summary().has_forgotten)),
                    // The listing goes on, because its deletions make room.
                    Err(Full) => room = Err(Full),
                }
                if pending.is_full() {
                    self.flush(&mut pending, index, sink).await?;
                }
            }
            // If the next request fails, the index is that of the committed position, and can be kept.
            self.flush(&mut pending, index, sink).await?;
            let Some(cursor) = page.cursor.take() else { break };
            page = self.pages.page(Some(&cursor)).await?;
        }
        let mut cursor = 0;
        while let Some(key) = index.remove_unlisted(&mut cursor) {
            pending.unknown_keys += usize::from(key.is_none());
            pending.push(key.and_then(|key| self.event(Change::Deleted, json!({ "key": key }))));
            if pending.is_full() {
                self.flush(&mut pending, index, sink).await?;
            }
        }
        if room.is_ok() {
            let before = index.summary().clone();
            index.end_listing();
            pending.has_changes |= *index.summary() != before;
        }
        self.flush(&mut pending, index, sink).await?;
        Ok(room?)
    }

    /// Adds the objects of `page` and of all later pages, without events.
    async fn fill(&self, index: &mut Index, mut page: Page) -> Result<(), SourceError> {
        loop {
            self.watched(&page).try_for_each(|object| index.observe(object).map(drop))?;
            let Some(cursor) = page.cursor.take() else { return Ok(()) };
            page = self.pages.page(Some(&cursor)).await?;
        }
    }

    fn watched<'p>(&'p self, page: &'p Page) -> impl Iterator<Item = &'p Object> + Send {
        let suffix = self.config.suffix.as_str();
        page.objects.iter().filter(move |object| object.key.ends_with(suffix))
    }

    /// The event for a created or changed object.
    fn written(&self, change: Change, object: &Object, has_forgotten: bool) -> Option<Event> {
        let may_be_changed = has_forgotten && !self.wants(Change::Created);
        let event = self.event(if may_be_changed { Change::Changed } else { change }, object.to_json())?;
        let undecodable =
            || Event::Failed(format!("skipped an object whose key is not UTF-8: {}", excerpt(&object.key)));
        Some(if object.is_encoded { undecodable() } else { event })
    }

    fn event(&self, change: Change, mut payload: Value) -> Option<Event> {
        if !self.wants(change) {
            return None;
        }
        (payload["event"], payload["bucket"]) = (change.name().into(), self.config.bucket.name.as_str().into());
        let key = excerpt(payload["key"].as_str().unwrap_or_default());
        let payload = RawJson::from(payload);
        Some(match payload.as_str().len() {
            ..=MAX_EVENT => Event::Fire(payload),
            size => Event::Failed(format!("skipped the object {key}: its event has {size} bytes, above {MAX_EVENT}")),
        })
    }

    fn gap(&self, loss: Loss) -> Option<Event> {
        let text = match loss {
            Loss::Keys(0) => return None,
            Loss::Keys(_) | Loss::Recent if !self.wants(Change::Deleted) => return None,
            Loss::Keys(count) => format!(
                "Deleted objects did not fire, because their keys are unknown: {count}. They were deleted while the \
                 feed was not running, or their keys exceeded its memory."
            ),
            Loss::Recent => "The feed restarted during many changes. Recent objects fire again, and deletions may be \
                             missing."
                .to_owned(),
            Loss::All => "Too many objects were changed or deleted while the feed was not running. All objects fire \
                          again, and deletions are missing."
                .to_owned(),
            Loss::Start => "The bucket was too large to list when the feed was created. Until its first listing \
                            ended, deletions and uploads that began before the feed may not have fired."
                .to_owned(),
        };
        Some(Event::Gap(text))
    }

    fn wants(&self, change: Change) -> bool {
        self.config.events.contains(&change)
    }

    async fn flush(&self, pending: &mut Pending, index: &Index, sink: &mut dyn Sink) -> Result<(), SourceError> {
        let Pending { mut events, unknown_keys, has_changes, .. } = std::mem::take(pending);
        if has_changes {
            events.extend(self.gap(Loss::Keys(unknown_keys)));
            sink.deliver(Batch { events, position: index.summary().encode() }).await?;
        }
        Ok(())
    }
}

impl Pending {
    fn push(&mut self, event: Option<Event>) {
        if let Some(Event::Fire(payload)) = &event {
            self.bytes += payload.as_str().len();
        }
        self.events.extend(event);
        self.has_changes = true;
    }

    /// Whether another event and a gap might not fit.
    fn is_full(&self) -> bool {
        self.events.len() + 2 > MAX_BATCH_EVENTS || self.bytes + MAX_EVENT > MAX_BATCH_BYTES
    }
}

fn excerpt(key: &str) -> String {
    key.chars().take(200).collect()
}
