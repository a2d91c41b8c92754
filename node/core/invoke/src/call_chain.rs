//! Tracks which holders of ordering keys wait for a call, so that a call that would wait for one of them is refused.
//! A chain also has the depth of a call, with which admission lets children go before their parents, and the
//! number of maps around it.
//!
//! `AcceptedWork` is frozen, so the chain is a suffix of its transaction ID, which steps, retries and peers inherit.
//! An action gets it in `__OW_TRANSACTION_ID`, and OpenWhisk's client returns that as `X-Request-ID`. For other clients,
//! [`ContainerChains`] finds it by the request's source address. Only a blocking call passes it on.
//!
//! A chain is not authenticated: a forged one can only get its own calls refused.

use std::{borrow::Cow, collections::HashMap, net::IpAddr};

use parking_lot::RwLock;
use protocol::{ActivationId, command::AcceptedWork, trace};

const SEPARATOR: &str = "~whisp~";
/// The element that stands for [`CallChain::holds_key`].
const HOLDS_KEY: &str = "ordered";
/// The prefix of the element with [`CallChain::depth`].
const DEPTH: &str = "depth";
/// The prefix of the element with [`CallChain::map_depth`].
const MAP_DEPTH: &str = "maps";
/// A longer chain forgets its outermost holders.
const MAX_HOLDERS: usize = 16;

/// The holders of ordering keys that wait for one call, directly or through other blocking calls.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CallChain {
    /// The innermost first.
    holders: Vec<Holder>,
    /// Whether the called work has an ordering key itself, or is a step of a flow that has one.
    pub(crate) holds_key: bool,
    /// The number of activations above the call. Only a node sets it, and actions do not see it.
    pub(crate) depth: u8,
    /// The number of maps whose items have led to the call.
    pub(crate) map_depth: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Holder {
    /// The running attempt or step.
    id: ActivationId,
    /// When it stops waiting at the latest, in milliseconds since the epoch.
    until_ms: u64,
}

impl CallChain {
    /// The chain of work within `map_depth` maps, for which nobody waits.
    pub(crate) fn in_maps(map_depth: u8) -> Self {
        Self { map_depth, ..Self::default() }
    }

    /// The chain in the transaction ID `carrier`, without malformed elements.
    pub fn carried_by(carrier: &str) -> Self {
        let Some((_, suffix)) = trace::transaction_id(carrier).split_once(SEPARATOR) else { return Self::default() };
        let parse = |element: &str| {
            let (id, until_ms) = element.split_once('-')?;
            Some(Holder { id: id.parse().ok()?, until_ms: until_ms.parse().ok()? })
        };
        let number =
            |prefix: &str| suffix.split('.').find_map(|element| element.strip_prefix(prefix)?.parse::<u8>().ok());
        Self {
            holders: suffix.split('.').filter_map(parse).take(MAX_HOLDERS).collect(),
            holds_key: suffix.split('.').any(|element| element == HOLDS_KEY),
            depth: number(DEPTH).unwrap_or(0),
            map_depth: number(MAP_DEPTH).unwrap_or(0),
        }
    }

    /// `carrier` with this chain in place of any other. It keeps its trace context.
    pub fn appended_to<'a>(&self, carrier: &'a str) -> Cow<'a, str> {
        let id = plain_id(carrier);
        let trace_context = &carrier[trace::transaction_id(carrier).len()..];
        if self.is_empty() {
            return if trace_context.is_empty() { id.into() } else { [id, trace_context].concat().into() };
        }
        let holders = self.holders.iter().map(|Holder { id, until_ms }| format!("{id}-{until_ms}"));
        let depth = (self.depth > 0).then(|| format!("{DEPTH}{}", self.depth));
        let map_depth = (self.map_depth > 0).then(|| format!("{MAP_DEPTH}{}", self.map_depth));
        let elements: Vec<String> =
            holders.chain(self.holds_key.then(|| HOLDS_KEY.to_owned())).chain(depth).chain(map_depth).collect();
        [id, SEPARATOR, &elements.join("."), trace_context].concat().into()
    }

    pub fn is_empty(&self) -> bool {
        self.holders.is_empty() && !self.holds_key && self.depth == 0 && self.map_depth == 0
    }

    pub(crate) fn has_holders(&self) -> bool {
        !self.holders.is_empty()
    }

    /// The chain of a call that arrives at `now_ms` with this one, and whose caller waits for `wait_ms`.
    pub fn for_blocking_call(self, now_ms: u64, wait_ms: u64) -> Self {
        let waiting = self.holders.into_iter().filter(|holder| holder.until_ms > now_ms);
        let holders = waiting.map(|holder| Holder { until_ms: holder.until_ms.min(now_ms + wait_ms), ..holder });
        Self { holders: holders.collect(), ..Self::in_maps(self.map_depth) }
    }

    /// The chain of the requests that `work` sends while it runs, which it does until `deadline_ms` at most.
    pub(crate) fn inside(work: &AcceptedWork, deadline_ms: u64) -> Self {
        let Self { mut holders, holds_key, map_depth, .. } = Self::carried_by(&work.transaction_id);
        if holds_key {
            holders.insert(0, Holder { id: work.activation_id, until_ms: deadline_ms });
            holders.truncate(MAX_HOLDERS);
        }
        Self { holders, ..Self::in_maps(map_depth) }
    }

    pub(crate) fn contains(&self, id: ActivationId) -> bool {
        self.holders.iter().any(|holder| holder.id == id)
    }
}

/// The transaction ID in `carrier`, without a chain or a trace context.
pub fn plain_id(carrier: &str) -> &str {
    let id = trace::transaction_id(carrier);
    id.split_once(SEPARATOR).map_or(id, |(plain, _)| plain)
}

/// Marks `work` as the holder of an ordering key.
pub(crate) fn mark_ordered(work: &mut AcceptedWork) {
    update(work, |chain| chain.holds_key = true);
}

/// Notes that no caller waits for `work`.
pub(crate) fn detach(work: &mut AcceptedWork) {
    update(work, |chain| chain.holders.clear());
}

fn update(work: &mut AcceptedWork, change: impl FnOnce(&mut CallChain)) {
    let mut chain = CallChain::carried_by(&work.transaction_id);
    change(&mut chain);
    work.transaction_id = chain.appended_to(&work.transaction_id).into_owned();
}

/// The chains of this node's running activations, by the source address of their containers.
#[derive(Default)]
pub(crate) struct ContainerChains(RwLock<HashMap<IpAddr, CallChain>>);

/// Keeps an entry in [`ContainerChains`] until it is dropped.
pub(crate) struct ChainGuard<'a> {
    table: &'a ContainerChains,
    address: IpAddr,
}

impl ContainerChains {
    /// Stores nothing for an empty `chain`, or for a container without an `address`.
    pub fn register(&self, address: Option<IpAddr>, chain: CallChain) -> Option<ChainGuard<'_>> {
        let address = address.filter(|_| !chain.is_empty())?;
        self.0.write().insert(address, chain);
        Some(ChainGuard { table: self, address })
    }

    pub fn get(&self, address: IpAddr) -> Option<CallChain> {
        if address.is_loopback() {
            return None;
        }
        self.0.read().get(&address).cloned()
    }
}

impl Drop for ChainGuard<'_> {
    fn drop(&mut self) {
        self.table.0.write().remove(&self.address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::fixtures;

    fn ordered_work(transaction_id: &str) -> AcceptedWork {
        let mut work = AcceptedWork { transaction_id: transaction_id.to_owned(), ..fixtures::work() };
        mark_ordered(&mut work);
        work
    }

    #[test]
    fn a_chain_leaves_the_id_and_the_trace_context_intact() {
        let work = ordered_work("id\ntrace");
        assert_eq!(work.transaction_id, "id~whisp~ordered\ntrace");
        let chain = CallChain::inside(&work, 7);
        let carrier = chain.appended_to(&work.transaction_id);
        assert_eq!(carrier, format!("id~whisp~{}-7\ntrace", work.activation_id));
        assert_eq!((plain_id(&carrier), CallChain::carried_by(&carrier)), ("id", chain));
        assert_eq!(CallChain::default().appended_to(&carrier), "id\ntrace");
        assert!(CallChain::inside(&fixtures::work(), 7).is_empty());
    }

    #[test]
    fn a_holder_waits_only_as_long_as_every_call_in_between() {
        let holder = ordered_work("id");
        let nested = CallChain::inside(&holder, 1000).for_blocking_call(100, 50).for_blocking_call(110, 500);
        assert!(nested.clone().for_blocking_call(149, 500).contains(holder.activation_id));
        assert!(nested.for_blocking_call(150, 500).is_empty());
    }

    #[test]
    fn a_chain_is_bounded_and_a_request_cannot_claim_a_key() {
        let mut work = ordered_work("id");
        for _ in 0..2 * MAX_HOLDERS {
            work = ordered_work(&CallChain::inside(&work, 7).appended_to("id"));
        }
        assert_eq!(CallChain::inside(&work, 7).holders.len(), MAX_HOLDERS);
        detach(&mut work);
        assert_eq!(work.transaction_id, "id~whisp~ordered");
        assert!(CallChain::carried_by("id~whisp~ordered.depth3.x-1..-").for_blocking_call(0, 1).is_empty());
    }
}
