//! The order of accepted work. The unfinished activations of each ordering key form a doubly linked list, so adding or
//! removing one needs no scan, however many there are.

use protocol::{ActivationId, EntityName, ordering::OrderingTerms};
use serde::{Deserialize, Serialize};

use super::define::{KeySpace, key_space};
use crate::keys::{KeyReader, KeyWriter};

/// The calling namespace, the action's fully qualified name, and the ordering key.
pub type OrderListKey = (EntityName, String, String);

/// The unfinished activations of one ordering key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderList {
    pub head: ActivationId,
    pub tail: ActivationId,
    pub len: u32,
}

/// The position of one unfinished activation. It passes to the next attempt, and to the next step of a flow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderEntry {
    pub terms: OrderingTerms,
    /// The id under which the work was accepted or redriven. Its timestamp gives the age of the work.
    pub accepted_as: ActivationId,
    /// One for each key of `terms`, in the same order.
    pub links: Vec<OrderLinks>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderLinks {
    pub previous: Option<ActivationId>,
    pub next: Option<ActivationId>,
}

impl OrderEntry {
    /// An activation that must end before this one starts.
    pub fn waits_for(&self) -> Option<ActivationId> {
        self.links.iter().find_map(|links| links.previous)
    }
}

key_space!(
    /// The ordering keys that have unfinished work. An idle key has no row.
    OrderLists = 0x50: OrderListKey => OrderList,
    |key, out| out.text(key.0.as_str()).text(&key.1).rest(&key.2),
    |from| Some((from.name()?, from.text()?.to_owned(), from.rest()?.to_owned())));
key_space!(
    /// The positions of unfinished ordered work.
    OrderEntries = 0x51: ActivationId => OrderEntry, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The terms on which a dead letter is ordered when it is redriven, by the id of its last attempt.
    DeadLetterOrdering = 0x52: ActivationId => OrderingTerms, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The milliseconds from the start of unfinished work to the next start with its keys, if its action has a rate. From
    /// level 8, like all spaces that follow.
    StartIntervals = 0x94: ActivationId => u64, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The keys whose next work may not start yet, with the time at which it may.
    KeyPauses = 0x95: OrderListKey => u64, |key, out| OrderLists::write(key, out), |from| OrderLists::read(from));
key_space!(
    /// [`KeyPauses`] by that time.
    PauseEnds = 0x96: (u64, OrderListKey) => (),
    |key, out| OrderLists::write(&key.1, out.u64(key.0)), |from| Some((from.u64()?, OrderLists::read(from)?)));
key_space!(
    /// None of [`PauseEnds`] is earlier, and without this row there is none. Scans begin here, and so pass over no
    /// tombstones of earlier pauses.
    FirstPauseEnd = 0x97: () => u64, |_key, _out| {}, |_from| Some(()));
