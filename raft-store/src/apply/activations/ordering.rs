//! Ordering keys. Work that has an unfinished predecessor is *blocked*: it has no owner and cannot be assigned one, so
//! no session can start it. The op that ends its last predecessor assigns it to the session that held that one. Work is
//! also blocked while the [rate](rates) of its key allows no start.

mod admission;
pub(crate) mod rates;

use protocol::{ActivationId, EntityName, SessionId, command::ShardOp, ordering::OrderingTerms};

pub use self::admission::{first_refusal, refusal, refusal_of_fires};
use super::{Batch, accepted, delayed, retries::take};
use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::{
        OrderEntries, OrderEntry, OrderLinks, OrderList, OrderListKey, OrderLists, UnfinishedSpace, UnfinishedValue,
    },
};

/// The attempt of work that has just been unblocked. The accepting process may still claim attempt 0, and would ignore its
/// delivery as a duplicate.
pub const UNBLOCKED_ATTEMPT: u32 = 1;

/// Appends the new, blocked activation `id` to the lists of its keys. If they were idle, `owner` gets it at once.
pub fn append(
    state: &mut impl State,
    namespace: &EntityName,
    id: ActivationId,
    terms: OrderingTerms,
    owner: Option<SessionId>,
    batch: &mut Batch,
) -> Result<(), StoreError> {
    let entry = link(state, namespace, id, terms)?;
    unblock_if_free(state, namespace, id, &entry, owner, batch)
}

/// Unblocks `id`, whose position is `entry`, unless it has a predecessor or a paused key.
fn unblock_if_free(
    state: &mut impl State,
    namespace: &EntityName,
    id: ActivationId,
    entry: &OrderEntry,
    owner: Option<SessionId>,
    batch: &mut Batch,
) -> Result<(), StoreError> {
    if entry.waits_for().is_none() && !rates::is_paused(state, namespace, &entry.terms)? {
        accepted::unblock(state, namespace, id, owner, batch)?;
    }
    Ok(())
}

/// Leaves the oldest work of `key`, whose pause has ended, to recovery. The session of its predecessor is not kept, because a
/// pause can outlast the cluster in a backup.
fn resume(state: &mut impl State, key: &OrderListKey, batch: &mut Batch) -> Result<(), StoreError> {
    let Some(OrderList { head, .. }) = apply::get::<OrderLists>(state, key)? else { return Ok(()) };
    if !apply::get::<UnfinishedSpace>(state, &head)?.is_some_and(|work| work.is_blocked) {
        return Ok(());
    }
    let entry = apply::get::<OrderEntries>(state, &head)?.ok_or_else(|| incomplete(head))?;
    unblock_if_free(state, &key.0, head, &entry, None, batch)
}

/// Appends the unfinished activation `id` to the lists of its keys. Unless it is blocked, they must be idle.
pub fn link(
    state: &mut impl State,
    namespace: &EntityName,
    id: ActivationId,
    terms: OrderingTerms,
) -> Result<OrderEntry, StoreError> {
    let mut links = Vec::new();
    for key in list_keys(namespace, &terms) {
        let (previous, list) = match apply::get::<OrderLists>(state, &key)? {
            Some(list) => (Some(list.tail), OrderList { tail: id, len: list.len + 1, ..list }),
            None => (None, OrderList { head: id, tail: id, len: 1 }),
        };
        if let Some(previous) = previous {
            update_links(state, previous, &key, |links| links.next = Some(id))?;
        }
        apply::put::<OrderLists>(state, &key, &list);
        links.push(OrderLinks { previous, next: None });
    }
    let entry = OrderEntry { terms, accepted_as: id, links };
    apply::put::<OrderEntries>(state, &id, &entry);
    Ok(entry)
}

/// Whether the work that was accepted as `id` holds its key. While a flow runs, only this shows that it was accepted.
pub fn is_held_by(
    state: &impl State,
    namespace: &EntityName,
    terms: &OrderingTerms,
    id: ActivationId,
) -> Result<bool, StoreError> {
    let Some(key) = list_keys(namespace, terms).next() else { return Ok(false) };
    let Some(list) = apply::get::<OrderLists>(state, &key)? else { return Ok(false) };
    Ok(apply::get::<OrderEntries>(state, &list.head)?.is_some_and(|head| head.accepted_as == id))
}

/// Gives the position of `from`, in its keys or in the share of due calls, to its next attempt or step `to`.
pub fn transfer(
    state: &mut impl State,
    namespace: &EntityName,
    from: ActivationId,
    to: ActivationId,
) -> Result<(), StoreError> {
    delayed::share::transfer(state, namespace, from, to)?;
    let Some(entry) = take::<OrderEntries>(state, &from)? else { return Ok(()) };
    for (key, links) in list_keys(namespace, &entry.terms).zip(&entry.links) {
        let mut list = list_of(state, from, &key)?;
        match links.previous {
            Some(previous) => _ = update_links(state, previous, &key, |links| links.next = Some(to))?,
            None => list.head = to,
        }
        match links.next {
            Some(next) => _ = update_links(state, next, &key, |links| links.previous = Some(to))?,
            None => list.tail = to,
        }
        apply::put::<OrderLists>(state, &key, &list);
    }
    apply::put::<OrderEntries>(state, &to, &entry);
    rates::transfer(state, from, to)
}

/// Releases the positions of the work that `op` has ended. This is the op's last step, because until then a retry
/// or the next step of a flow may take one over.
pub fn release_ended(state: &mut impl State, now_ms: u64, op: &ShardOp, batch: &mut Batch) -> Result<(), StoreError> {
    while let Some((id, ended)) = batch.ended.pop() {
        delayed::share::release(state, &ended.namespace, id)?;
        if let Some(entry) = take::<OrderEntries>(state, &id)? {
            rates::pause(state, now_ms, op, id, list_keys(&ended.namespace, &entry.terms), batch)?;
            release(state, id, &entry, &ended, batch)?;
        }
    }
    Ok(())
}

fn release(
    state: &mut impl State,
    id: ActivationId,
    entry: &OrderEntry,
    ended: &UnfinishedValue,
    batch: &mut Batch,
) -> Result<(), StoreError> {
    for (key, &OrderLinks { previous, next }) in list_keys(&ended.namespace, &entry.terms).zip(&entry.links) {
        if previous.is_none() && next.is_none() {
            apply::delete::<OrderLists>(state, &key);
            continue;
        }
        let mut list = list_of(state, id, &key)?;
        if let Some(previous) = previous {
            update_links(state, previous, &key, |links| links.next = next)?;
            if list.tail == id {
                list.tail = previous;
            }
        }
        if let Some(next) = next {
            let successor = update_links(state, next, &key, |links| links.previous = previous)?;
            if list.head == id {
                list.head = next;
            }
            unblock_if_free(state, &ended.namespace, next, &successor, ended.holder(), batch)?;
        }
        list.len -= 1;
        apply::put::<OrderLists>(state, &key, &list);
    }
    Ok(())
}

fn list_keys(namespace: &EntityName, terms: &OrderingTerms) -> impl Iterator<Item = OrderListKey> {
    terms.keys.as_slice().iter().map(|key| list_key(namespace, terms, key))
}

fn list_key(namespace: &EntityName, terms: &OrderingTerms, key: &str) -> OrderListKey {
    (namespace.clone(), terms.action.to_string(), key.to_owned())
}

/// The list `key`, which contains `member`.
fn list_of(state: &impl State, member: ActivationId, key: &OrderListKey) -> Result<OrderList, StoreError> {
    apply::get::<OrderLists>(state, key)?.ok_or_else(|| incomplete(member))
}

/// Changes the links of `id` in one list, and returns its new entry.
fn update_links(
    state: &mut impl State,
    id: ActivationId,
    (_, _, key): &OrderListKey,
    change: impl FnOnce(&mut OrderLinks),
) -> Result<OrderEntry, StoreError> {
    let mut entry = apply::get::<OrderEntries>(state, &id)?.ok_or_else(|| incomplete(id))?;
    let index = entry.terms.keys.as_slice().iter().position(|own| own == key);
    let links = index.and_then(|index| entry.links.get_mut(index)).ok_or_else(|| incomplete(id))?;
    change(links);
    apply::put::<OrderEntries>(state, &id, &entry);
    Ok(entry)
}

fn incomplete(id: ActivationId) -> StoreError {
    accepted::broken(&id, "an ordering key")
}
