//! The change logs of feeds that watch a key-value store. A write appends to them, and a feed's commit trims its own.

use protocol::{
    EntityName,
    feed::FeedId,
    kv::watch::{Event, MAX_EVENT_VALUE, MAX_LOG_BYTES, MAX_LOG_EVENTS, Operation},
};

use crate::{
    apply::{self, ReadState, State, after_prefix},
    error::StoreError,
    key_spaces::{KeySpace, KvEvents, KvLog, KvLogs, KvWatch, KvWatches, feed_prefix},
};

/// The watches of one namespace, during one write.
pub struct Watches(Vec<KvWatch>);

impl Watches {
    pub fn of(state: &impl ReadState, namespace: &EntityName) -> Result<Self, StoreError> {
        Ok(Self(apply::get::<KvWatches>(state, namespace)?.unwrap_or_default()))
    }

    pub fn cover(&self, key: &str) -> bool {
        self.covering(key).next().is_some()
    }

    /// Whether a change of `key` would go to a full log. One write may take a log beyond its limits.
    pub fn are_full(&self, state: &impl ReadState, key: &str) -> Result<bool, StoreError> {
        for watch in self.covering(key) {
            let log = log(state, watch.feed)?;
            if log.last - log.trimmed >= MAX_LOG_EVENTS || log.bytes >= MAX_LOG_BYTES {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Appends `event` to the logs that watch its key, and adds their feeds to `appended`.
    pub fn append(&self, state: &mut impl State, event: &Event, appended: &mut Vec<FeedId>) -> Result<(), StoreError> {
        for KvWatch { feed, watch, .. } in self.covering(&event.key) {
            let (mut log, mut event) = (log(state, *feed)?, event.clone());
            if let Operation::Put { value, .. } = &mut event.operation {
                value.take_if(|value| !watch.includes_values || value.len() > MAX_EVENT_VALUE);
            }
            log.last += 1;
            log.bytes += event.bytes();
            apply::put::<KvEvents>(state, &(*feed, log.last), &event);
            apply::put::<KvLogs>(state, feed, &log);
            if !appended.contains(feed) {
                appended.push(*feed);
            }
        }
        Ok(())
    }

    fn covering<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a KvWatch> {
        self.0.iter().filter(|stored| key.starts_with(&stored.watch.prefix))
    }
}

pub fn add(state: &mut impl State, namespace: &EntityName, watch: KvWatch) -> Result<(), StoreError> {
    let Watches(mut all) = Watches::of(state, namespace)?;
    apply::put::<KvLogs>(state, &watch.feed, &KvLog::default());
    all.push(watch);
    apply::put::<KvWatches>(state, namespace, &all);
    Ok(())
}

/// Deletes the watch and the change log of `feed`, if it has them.
pub fn remove(state: &mut impl State, namespace: &EntityName, feed: FeedId) -> Result<(), StoreError> {
    let Some(log) = apply::get::<KvLogs>(state, &feed)? else { return Ok(()) };
    apply::delete::<KvLogs>(state, &feed);
    if log.trimmed < log.last {
        let events = feed_prefix(KvEvents::NUMBER, feed);
        state.delete_range(events.clone(), after_prefix(&events));
    }
    let Watches(mut all) = Watches::of(state, namespace)?;
    all.retain(|watch| watch.feed != feed);
    if all.is_empty() {
        apply::delete::<KvWatches>(state, namespace);
    } else {
        apply::put::<KvWatches>(state, namespace, &all);
    }
    Ok(())
}

/// Deletes the events of `feed` up to its new `position`, if it has a change log.
pub fn trim(state: &mut impl State, feed: FeedId, position: &str) -> Result<(), StoreError> {
    let Ok(position) = position.parse::<u64>() else { return Ok(()) };
    let Some(mut log) = apply::get::<KvLogs>(state, &feed)? else { return Ok(()) };
    while log.trimmed < position.min(log.last) {
        log.trimmed += 1;
        let at = (feed, log.trimmed);
        log.bytes -= apply::get::<KvEvents>(state, &at)?.map_or(0, |event| event.bytes());
        apply::delete::<KvEvents>(state, &at);
    }
    apply::put::<KvLogs>(state, &feed, &log);
    Ok(())
}

fn log(state: &impl ReadState, feed: FeedId) -> Result<KvLog, StoreError> {
    Ok(apply::get::<KvLogs>(state, &feed)?.unwrap_or_default())
}
