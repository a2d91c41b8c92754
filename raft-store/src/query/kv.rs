//! Reads of a namespace's key-value store.

use std::ops::ControlFlow;

use bytes::Bytes;
use protocol::{
    EntityName,
    feed::FeedId,
    kv::{Answer, Entry, Page, Read, Size, watch::Events},
    wildcard,
};

use crate::{
    apply::{self, ReadState, scan_prefix},
    error::StoreError,
    key_spaces::{KeySpace, KvEvents, KvExpiries, KvHead, KvHeads, KvLogs, KvSummaries, KvValues, RECEIPT_PREFIX},
};

/// A page ends at the first of these three.
const PAGE_KEYS: usize = 1000;
const PAGE_BYTES: usize = 60 << 10;
const PAGE_SCANNED: usize = 10_000;
/// A read of a change log ends at the first of these two. As JSON, the events fit one batch of a feed.
const READ_EVENTS: usize = 256;
const READ_BYTES: u64 = 96 << 10;

pub fn read(state: &impl ReadState, namespace: &EntityName, read: Read, now_ms: u64) -> Result<Answer, StoreError> {
    Ok(match read {
        Read::Get { key, max_bytes } => match apply::get::<KvHeads>(state, &(namespace.clone(), key.clone()))? {
            None => Answer::Entry(None),
            Some(head) if head.has_expired(now_ms) => Answer::Expired,
            Some(head @ KvHead { version, expires_ms, length, .. }) => {
                let value = (length <= max_bytes).then(|| value(state, namespace, key, head)).transpose()?;
                Answer::Entry(Some(Entry { version, expires_ms, value }))
            }
        },
        Read::List { pattern, after } => Answer::Page(page(state, namespace, &pattern, after, now_ms)?),
        Read::Size => Answer::Size(apply::get::<KvSummaries>(state, namespace)?.unwrap_or_default().size),
        Read::Changes { feed, after } => Answer::Changes(changes(state, feed, after)?),
    })
}

fn changes(state: &impl ReadState, feed: FeedId, after: u64) -> Result<Option<Events>, StoreError> {
    let Some(log) = apply::get::<KvLogs>(state, &feed)? else { return Ok(None) };
    let (mut events, mut last, mut bytes) = (Vec::new(), after.max(log.trimmed), 0);
    while last < log.last && events.len() < READ_EVENTS && bytes < READ_BYTES {
        last += 1;
        let missing = || StoreError::Unreadable { what: format!("a change of {feed}"), cause: "missing".to_owned() };
        let event = apply::get::<KvEvents>(state, &(feed, last))?.ok_or_else(missing)?;
        bytes += event.bytes();
        events.push(event);
    }
    Ok(Some(Events { events, last, remaining: log.last.saturating_sub(last) }))
}

pub fn value(state: &impl ReadState, namespace: &EntityName, key: String, head: KvHead) -> Result<Bytes, StoreError> {
    let missing = || StoreError::Unreadable { what: format!("a value of {namespace}"), cause: "missing".to_owned() };
    head.short_value.map_or_else(|| apply::get::<KvValues>(state, &(namespace.clone(), key))?.ok_or_else(missing), Ok)
}

fn page(
    state: &impl ReadState,
    namespace: &EntityName,
    pattern: &str,
    after: Option<String>,
    now_ms: u64,
) -> Result<Page, StoreError> {
    let (prefix, at) = (wildcard::prefix(pattern), |key| KvHeads::key(&(namespace.clone(), key)));
    let first = after.map_or_else(String::new, |after| after + "\0").max(prefix.to_owned());
    let (mut page, mut bytes, mut scanned) = (Page::default(), 0, 0);
    state.scan(&at(first), &at(format!("{prefix}{RECEIPT_PREFIX}")), &mut |key, head| {
        let (_, key) = apply::key::<KvHeads>(key)?;
        if wildcard::matches(pattern, &key) && !apply::value::<KvHeads>(head)?.has_expired(now_ms) {
            bytes += key.len();
            page.keys.push(key.clone());
        }
        scanned += 1;
        if page.keys.len() < PAGE_KEYS && bytes < PAGE_BYTES && scanned < PAGE_SCANNED {
            return Ok(ControlFlow::Continue(()));
        }
        page.next = Some(key);
        Ok(ControlFlow::Break(()))
    })?;
    Ok(page)
}

pub fn sizes(state: &impl ReadState) -> Result<Vec<(EntityName, Size)>, StoreError> {
    let mut sizes = Vec::new();
    scan_prefix(state, &[KvSummaries::NUMBER], &mut |key, value| {
        sizes.push((apply::key::<KvSummaries>(key)?, apply::value::<KvSummaries>(value)?.size));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(sizes)
}

/// A page of the keys that expired from `from_ms` to `now_ms`, with their expiry, in that order.
pub fn expired(
    state: &impl ReadState,
    namespace: &EntityName,
    from_ms: u64,
    now_ms: u64,
) -> Result<Vec<(u64, String)>, StoreError> {
    let (mut keys, at) = (Vec::new(), |time_ms| KvExpiries::key(&(namespace.clone(), time_ms, String::new())));
    state.scan(&at(from_ms), &at(now_ms + 1), &mut |key, _| {
        let (_, expires_ms, key) = apply::key::<KvExpiries>(key)?;
        keys.push((expires_ms, key));
        Ok(if keys.len() < PAGE_KEYS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(keys)
}
