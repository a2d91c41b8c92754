//! Tracks which holders of ordering keys wait for a call, so that a call that would wait for one of them is refused.
//! A chain also has the parentage of a call, with which admission lets children go before their parents and ends
//! recursions, the number of maps around it, and the sender of its input.
//!
//! The chain is a part of the [lineage](crate::lineage), which steps, retries and peers inherit.
//! An action gets it in `__OW_TRANSACTION_ID`, and OpenWhisk's client returns that as `X-Request-ID`. For other clients,
//! [`ContainerChains`] finds it by the request's source address. Only a blocking call passes it on.
//!
//! A chain is not authenticated: a forged one can only get its own calls refused.

use std::{collections::HashMap, net::IpAddr};

use parking_lot::RwLock;
use protocol::{ActivationId, map::isolation::Isolation};
use whisp_containers::queue::{MAX_WAITING_ACTIONS, Parentage};

/// The element that stands for [`CallChain::holds_key`].
const HOLDS_KEY: &str = "ordered";
/// The prefixes of the elements with the parts of [`CallChain::parentage`]. There is one for each waiting action.
const DEPTH: &str = "depth";
const PARENT: &str = "parent";
const WAITING: &str = "waiting";
const WAITING_ACTION: &str = "in";
/// The prefix of the element with [`CallChain::map_depth`].
const MAP_DEPTH: &str = "maps";
/// The prefix of the element with [`CallChain::accepted_web_call`].
const WEB_CALL: &str = "web";
/// A longer chain forgets its outermost holders.
const MAX_HOLDERS: usize = 16;

/// The holders of ordering keys that wait for one call, directly or through other blocking calls.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CallChain {
    /// The innermost first.
    holders: Vec<Holder>,
    /// Whether the called work has an ordering key itself, or is a step of a flow that has one.
    pub(crate) holds_key: bool,
    /// The activations above the call. Only a node sets it, and actions do not see it.
    pub(crate) parentage: Parentage,
    /// The number of maps whose items have led to the call.
    pub(crate) map_depth: u8,
    /// The activation whose visitor got 202 while it was queued. Its retries and redrives have other IDs, and no visitor.
    pub(crate) accepted_web_call: Option<ActivationId>,
    /// Set by the shard for an item of a map that runs again alone. Its steps inherit it, and its requests do not.
    pub(crate) isolation: Option<Isolation>,
    /// Set for the activation of a rule and for a flow that serves a web request. Its steps inherit it, and its requests do not.
    pub(crate) sender: Option<Sender>,
}

/// Who chose the names in the input of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// A caller with a key of the namespace, or a schedule that one has set up.
    Member,
    /// A visitor or the source of a feed, who can set no variable and no final parameter.
    Outsider,
    /// An outsider who can set no parameter at all, because the web action or the trigger has `protect-parameters`.
    Restricted,
}

impl Sender {
    const ALL: [Self; 3] = [Self::Member, Self::Outsider, Self::Restricted];

    pub(crate) fn outside(protects_parameters: bool) -> Self {
        if protects_parameters { Self::Restricted } else { Self::Outsider }
    }

    /// Stored with accepted work, so it never changes.
    fn element(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Outsider => "outsider",
            Self::Restricted => "restricted",
        }
    }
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

    /// Skips malformed elements.
    pub(crate) fn decode(text: &str) -> Self {
        let parse = |element: &str| {
            let (id, until_ms) = element.split_once('-')?;
            Some(Holder { id: id.parse().ok()?, until_ms: until_ms.parse().ok()? })
        };
        let parentage = Parentage {
            depth: numbers(text, DEPTH).next().unwrap_or(0),
            parent: numbers(text, PARENT).next(),
            waiting: numbers(text, WAITING).next().unwrap_or(0),
            waiting_actions: numbers(text, WAITING_ACTION).take(MAX_WAITING_ACTIONS).collect(),
        };
        Self {
            holders: text.split('.').filter_map(parse).take(MAX_HOLDERS).collect(),
            holds_key: text.split('.').any(|element| element == HOLDS_KEY),
            parentage,
            map_depth: numbers(text, MAP_DEPTH).next().unwrap_or(0),
            accepted_web_call: text.split('.').find_map(|element| element.strip_prefix(WEB_CALL)?.parse().ok()),
            isolation: text
                .split('.')
                .find_map(|element| Isolation::ALL.into_iter().find(|it| it.element() == element)),
            sender: text.split('.').find_map(|element| Sender::ALL.into_iter().find(|it| it.element() == element)),
        }
    }

    pub(crate) fn encode(&self) -> String {
        let holders = self.holders.iter().map(|Holder { id, until_ms }| format!("{id}-{until_ms}"));
        let Parentage { depth, parent, waiting, waiting_actions } = &self.parentage;
        let depth = (*depth > 0).then(|| format!("{DEPTH}{depth}"));
        let parent = parent.map(|parent| format!("{PARENT}{parent}"));
        let waiting = (*waiting > 0).then(|| format!("{WAITING}{waiting}"));
        let waiting_actions = waiting_actions.iter().map(|hash| format!("{WAITING_ACTION}{hash}"));
        let parentage = depth.into_iter().chain(parent).chain(waiting).chain(waiting_actions);
        let map_depth = (self.map_depth > 0).then(|| format!("{MAP_DEPTH}{}", self.map_depth));
        let holds_key = self.holds_key.then(|| HOLDS_KEY.to_owned());
        let web_call = self.accepted_web_call.map(|id| format!("{WEB_CALL}{id}"));
        let isolation = self.isolation.map(|isolation| isolation.element().to_owned());
        let sender = self.sender.map(|sender| sender.element().to_owned());
        let flags = map_depth.into_iter().chain(web_call).chain(isolation).chain(sender);
        let elements: Vec<String> = holders.chain(holds_key).chain(parentage).chain(flags).collect();
        elements.join(".")
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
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

    /// The chain of the requests that the activation `id` sends while it runs, which it does until `deadline_ms` at most.
    pub(crate) fn inside(self, id: ActivationId, deadline_ms: u64) -> Self {
        let Self { mut holders, holds_key, map_depth, .. } = self;
        if holds_key {
            holders.insert(0, Holder { id, until_ms: deadline_ms });
            holders.truncate(MAX_HOLDERS);
        }
        Self { holders, ..Self::in_maps(map_depth) }
    }

    /// Notes that no caller waits any longer.
    pub(crate) fn detach(&mut self) {
        self.holders.clear();
        self.parentage.detach();
    }

    pub(crate) fn contains(&self, id: ActivationId) -> bool {
        self.holders.iter().any(|holder| holder.id == id)
    }
}

/// The numbers in the elements of `text` that begin with `prefix`.
fn numbers<T: std::str::FromStr>(text: &str, prefix: &str) -> impl Iterator<Item = T> {
    text.split('.').filter_map(move |element| element.strip_prefix(prefix)?.parse().ok())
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

    #[test]
    fn a_holder_waits_only_as_long_as_every_call_in_between() {
        let holder = fixtures::work().activation_id;
        assert!(CallChain::default().inside(holder, 1000).is_empty());
        let chain = CallChain::decode(HOLDS_KEY).inside(holder, 1000);
        let nested = chain.for_blocking_call(100, 50).for_blocking_call(110, 500);
        assert!(nested.clone().for_blocking_call(149, 500).contains(holder));
        assert!(nested.for_blocking_call(150, 500).is_empty());
    }

    #[test]
    fn a_chain_is_bounded_and_a_request_cannot_claim_a_key() {
        let mut chain = CallChain::default();
        for _ in 0..2 * MAX_HOLDERS {
            chain = CallChain { holds_key: true, ..chain.inside(fixtures::work().activation_id, 7) };
        }
        assert_eq!(chain.holders.len(), MAX_HOLDERS);
        chain.detach();
        assert_eq!(chain.encode(), "ordered");
        assert!(
            CallChain::decode("ordered.depth3.parent7.waiting2.in9.alone.x-1..-").for_blocking_call(0, 1).is_empty()
        );
    }
}
