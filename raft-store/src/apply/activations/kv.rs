//! Writes to a namespace's key-value store. They read single keys and never scan.

mod receipts;

use bytes::Bytes;
use protocol::{
    EntityName,
    command::Origin,
    feed::FeedId,
    kv::{
        Applied, Change, Effect, KEY_OVERHEAD_BYTES, Outcome, Refusal, Write,
        watch::{Event, MAX_DEPTH, Operation},
    },
};

use super::{Batch, watches::Watches};
use crate::{
    apply::{self, State, after_prefix},
    error::StoreError,
    key_spaces::{KeySpace, KvExpiries, KvHead, KvHeads, KvOutcomes, KvSummaries, KvSummary, KvValues, RECEIPT_PREFIX},
    keys::KeyWriter,
};

/// Replicas must agree on these two.
pub(super) const OUTCOME_SLOTS: u64 = 8192;
const MAX_SHORT_VALUE: usize = 512;

/// Adds the feeds whose change logs grow to `batch`.
pub fn apply(state: &mut impl State, now_ms: u64, write: &Write, batch: &mut Batch) -> Result<Outcome, StoreError> {
    let namespace = &write.namespace;
    let writer = match &write.writer {
        Some(writer) if super::rules(state)?.follows_writers => Some(writer),
        _ => None,
    };
    let before = apply::get::<KvSummaries>(state, namespace)?.unwrap_or_default();
    let (watches, depth) = (Watches::of(state, namespace)?, write.depth.saturating_add(1));
    let latest_ms = now_ms.saturating_add(batch.clock_spread_ms);
    let mut table =
        Table { state, namespace, now_ms, latest_ms, summary: before, watches, depth, appended: &mut batch.appended };
    let outcome = match (write.request, writer) {
        (Some(request), Some(writer)) => table.write_numbered(write, request, writer)?,
        (Some(request), None) => table.once_per_proposal(write.origin, |table| table.write_once(write, request))?,
        (None, _) => table.once_per_proposal(write.origin, |table| table.write(&write.changes, write.max_bytes))?,
    };
    let summary = table.summary;
    if summary != before {
        apply::put::<KvSummaries>(state, namespace, &summary);
    }
    Ok(outcome)
}

/// Deletes the store of `namespace`, unless it was written after `version`.
pub fn purge(state: &mut impl State, namespace: &EntityName, version: u64) -> Result<(), StoreError> {
    if apply::get::<KvSummaries>(state, namespace)?.is_none_or(|summary| summary.version != version) {
        return Ok(());
    }
    for space in [KvHeads::NUMBER, KvValues::NUMBER, KvExpiries::NUMBER] {
        let mut prefix = KeyWriter::new(space);
        prefix.text(namespace.as_str());
        let prefix = prefix.finish();
        state.delete_range(prefix.clone(), after_prefix(&prefix));
    }
    apply::put::<KvSummaries>(state, namespace, &KvSummary { version: version + 1, ..KvSummary::default() });
    Ok(())
}

/// The keys of one namespace.
struct Table<'a, S> {
    state: &'a mut S,
    namespace: &'a EntityName,
    now_ms: u64,
    /// The time from which new expiry times count.
    latest_ms: u64,
    summary: KvSummary,
    watches: Watches,
    /// The depth of the write's events.
    depth: u8,
    appended: &'a mut Vec<FeedId>,
}

impl<S: State> Table<'_, S> {
    /// Runs `write`, unless the node's ring buffer shows that the proposal is a repeat, or may be one.
    fn once_per_proposal(
        &mut self,
        origin: Origin,
        write: impl FnOnce(&mut Self) -> Result<Outcome, StoreError>,
    ) -> Result<Outcome, StoreError> {
        let slot = (origin.session.node, (origin.sequence % OUTCOME_SLOTS) as u32);
        match apply::get::<KvOutcomes>(self.state, &slot)? {
            Some((last, outcome)) if last == origin => return Ok(outcome),
            Some((last, _)) if (last.session, last.sequence) > (origin.session, origin.sequence) => {
                return Ok(Err(Refusal::Forgotten));
            }
            _ => {}
        }
        let outcome = write(self)?;
        apply::put_as::<KvOutcomes>(self.state, &slot, &(origin, &outcome));
        Ok(outcome)
    }

    fn write(&mut self, changes: &[Change], max_bytes: u64) -> Result<Outcome, StoreError> {
        let (mut planned, mut counters, mut growth) = (Vec::new(), Vec::new(), 0_i64);
        for (index, Change { key, condition, effect }) in (0..).zip(changes) {
            let old = self.live(key)?;
            if !condition.holds(old.as_ref().map(|head| head.version)) {
                return Ok(Err(Refusal::ConditionFailed(index)));
            }
            let new = match effect {
                Effect::Check => continue,
                Effect::Delete => None,
                Effect::Put { value, ttl_ms } => Some((value.clone(), self.expiry(*ttl_ms))),
                Effect::Replace { value } => Some((value.clone(), old.as_ref().and_then(|head| head.expires_ms))),
                Effect::Increment { by, ttl_ms } => {
                    let Some(sum) = old.as_ref().map_or(Some(0), integer).and_then(|old| old.checked_add(*by)) else {
                        return Ok(Err(Refusal::NotAnInteger(index)));
                    };
                    counters.push(sum);
                    Some((sum.to_string().into(), old.as_ref().map_or(self.expiry(*ttl_ms), |head| head.expires_ms)))
                }
            };
            if (old.is_some() || new.is_some()) && self.watches.cover(key) {
                if self.depth > MAX_DEPTH {
                    return Ok(Err(Refusal::TooDeep(index)));
                }
                if self.watches.are_full(self.state, key)? {
                    return Ok(Err(Refusal::ChangeLogFull(index)));
                }
            }
            let charge = |length: usize| KEY_OVERHEAD_BYTES as i64 + (key.len() + length) as i64;
            growth += new.as_ref().map_or(0, |(value, _)| charge(value.len()));
            growth -= old.as_ref().map_or(0, |head| charge(head.length as usize));
            planned.push((key, old, new));
        }
        if growth > 0 && self.summary.size.charged_bytes() + growth as u64 > max_bytes {
            return Ok(Err(Refusal::Full));
        }
        self.summary.version += u64::from(!planned.is_empty());
        let mut deleted = 0;
        for (key, old, new) in planned {
            if let Some(head) = &old {
                self.remove(key, head);
            }
            let operation = match new {
                Some((value, expires_ms)) => {
                    self.insert(key, value.clone(), expires_ms);
                    Operation::Put { length: value.len() as u32, value: Some(value) }
                }
                None if old.is_none() => continue,
                None => {
                    deleted += 1;
                    Operation::Delete
                }
            };
            self.log(key, operation, self.summary.version, self.depth)?;
        }
        Ok(Ok(Applied { version: self.summary.version, deleted, counters }))
    }

    /// Deletes the key if it has expired, so that no later leader with a slower clock brings it back.
    fn live(&mut self, key: &str) -> Result<Option<KvHead>, StoreError> {
        let mut head = apply::get::<KvHeads>(self.state, &(self.namespace.clone(), key.to_owned()))?;
        if let Some(expired) = head.take_if(|head| head.has_expired(self.now_ms)) {
            self.remove(key, &expired);
            // An expiry cannot be refused, even by a full log. The number of keys bounds these events.
            self.log(key, Operation::Expire, expired.version, expired.depth)?;
        }
        Ok(head)
    }

    fn log(&mut self, key: &str, operation: Operation, version: u64, depth: u8) -> Result<(), StoreError> {
        if key.starts_with(RECEIPT_PREFIX) || !self.watches.cover(key) {
            return Ok(());
        }
        let event = Event { key: key.to_owned(), operation, version, time_ms: self.now_ms, depth };
        self.watches.append(self.state, &event, self.appended)
    }

    /// `key` must be absent.
    fn insert(&mut self, key: &str, value: Bytes, expires_ms: Option<u64>) {
        self.count(key, value.len() as u32, u64::saturating_add);
        self.store(key, value, expires_ms);
        if let Some(expires_ms) = expires_ms {
            apply::put::<KvExpiries>(self.state, &(self.namespace.clone(), expires_ms, key.to_owned()), &());
        }
    }

    /// Updates neither the size nor the expiry index.
    fn store(&mut self, key: &str, value: Bytes, expires_ms: Option<u64>) {
        let (at, length) = ((self.namespace.clone(), key.to_owned()), value.len() as u32);
        let is_short = value.len() <= MAX_SHORT_VALUE;
        if !is_short {
            apply::put::<KvValues>(self.state, &at, &value);
        }
        let (version, depth) = (self.summary.version, self.depth);
        let head = KvHead { version, expires_ms, length, depth, short_value: is_short.then_some(value) };
        apply::put::<KvHeads>(self.state, &at, &head);
    }

    fn remove(&mut self, key: &str, head: &KvHead) {
        let at = (self.namespace.clone(), key.to_owned());
        apply::delete::<KvHeads>(self.state, &at);
        if head.short_value.is_none() {
            apply::delete::<KvValues>(self.state, &at);
        }
        if let Some(expires_ms) = head.expires_ms {
            apply::delete::<KvExpiries>(self.state, &(at.0, expires_ms, at.1));
        }
        self.count(key, head.length, u64::saturating_sub);
    }

    fn count(&mut self, key: &str, length: u32, adjust: fn(u64, u64) -> u64) {
        let size = &mut self.summary.size;
        if key.starts_with(RECEIPT_PREFIX) {
            size.receipts = adjust(size.receipts, 1);
        } else {
            size.keys = adjust(size.keys, 1);
            size.key_bytes = adjust(size.key_bytes, key.len() as u64);
            size.value_bytes = adjust(size.value_bytes, length.into());
        }
    }

    fn expiry(&self, ttl_ms: Option<u64>) -> Option<u64> {
        ttl_ms.map(|ttl_ms| self.latest_ms.saturating_add(ttl_ms))
    }
}

fn integer(head: &KvHead) -> Option<i64> {
    str::from_utf8(head.short_value.as_ref()?.trim_ascii()).ok()?.parse().ok()
}
