//! Tracks which holders of ordering keys wait for a call, so that a call that would wait for one of them is refused.
//! A chain also has the parentage of a call, with which admission lets children go before their parents and ends
//! recursions, the number of maps around it, and the sender of its input.
//!
//! The chain is a part of the [lineage](super::Lineage), which steps, retries and peers inherit.
//! An action gets it in `__OW_TRANSACTION_ID`, and OpenWhisk's client returns that as `X-Request-ID`. For other clients,
//! the node finds it by the request's source address. Only a blocking call passes it on.
//!
//! A chain is not authenticated: a forged one can only get its own calls refused.

use super::Parentage;
use crate::{ActivationId, map::isolation::Isolation};

/// A longer chain forgets its outermost holders.
pub(super) const MAX_HOLDERS: usize = 16;

/// The holders of ordering keys that wait for one call, directly or through other blocking calls.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CallChain {
    /// The innermost first.
    pub(super) holders: Vec<Holder>,
    /// Whether the called work has an ordering key itself, or is a step of a flow that has one.
    pub holds_key: bool,
    /// The activations above the call. Only a node sets it, and actions do not see it.
    pub parentage: Parentage,
    /// The number of maps whose items have led to the call.
    pub map_depth: u8,
    /// The activation whose visitor got 202 while it was queued. Its retries and redrives have other IDs, and no visitor.
    pub accepted_web_call: Option<ActivationId>,
    /// Set by the shard for an item of a map that runs again alone. Its steps inherit it, and its requests do not.
    pub isolation: Option<Isolation>,
    /// Set for the activation of a rule and for a flow that serves a web request. Its steps inherit it, and its requests do not.
    pub sender: Option<Sender>,
    /// The [caller](crate::called_by). Only a node sets it. The call's steps inherit it, and its requests do not.
    pub called_by: Option<ActivationId>,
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
    pub fn outside(protects_parameters: bool) -> Self {
        if protects_parameters { Self::Restricted } else { Self::Outsider }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Holder {
    /// The running attempt or step.
    pub id: ActivationId,
    /// When it stops waiting at the latest, in milliseconds since the epoch.
    pub until_ms: u64,
}

impl CallChain {
    /// The chain of work within `map_depth` maps, for which nobody waits.
    pub fn in_maps(map_depth: u8) -> Self {
        Self { map_depth, ..Self::default() }
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn has_holders(&self) -> bool {
        !self.holders.is_empty()
    }

    /// The chain of a call that arrives at `now_ms` with this one, and whose caller waits for `wait_ms`.
    #[must_use]
    pub fn for_blocking_call(self, now_ms: u64, wait_ms: u64) -> Self {
        let waiting = self.holders.into_iter().filter(|holder| holder.until_ms > now_ms);
        let holders = waiting.map(|holder| Holder { until_ms: holder.until_ms.min(now_ms + wait_ms), ..holder });
        Self { holders: holders.collect(), ..Self::in_maps(self.map_depth) }
    }

    /// The chain of the requests that the activation `id` sends while it runs, which it does until `deadline_ms` at most.
    #[must_use]
    pub fn inside(&self, id: ActivationId, deadline_ms: u64) -> Self {
        let mut holders = self.holders.clone();
        if self.holds_key {
            holders.insert(0, Holder { id, until_ms: deadline_ms });
            holders.truncate(MAX_HOLDERS);
        }
        Self { holders, ..Self::in_maps(self.map_depth) }
    }

    /// Notes that no caller waits any longer.
    pub fn detach(&mut self) {
        self.holders.clear();
        self.parentage.detach();
    }

    pub fn contains(&self, id: ActivationId) -> bool {
        self.holders.iter().any(|holder| holder.id == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: ActivationId = ActivationId::from_bytes([7; 16]);

    #[test]
    fn a_holder_waits_only_as_long_as_every_call_in_between() {
        let holder = ID;
        assert!(CallChain::default().inside(holder, 1000).is_empty());
        let chain = CallChain { holds_key: true, ..CallChain::default() }.inside(holder, 1000);
        let nested = chain.for_blocking_call(100, 50).for_blocking_call(110, 500);
        assert!(nested.clone().for_blocking_call(149, 500).contains(holder));
        assert!(nested.for_blocking_call(150, 500).is_empty());
    }

    #[test]
    fn a_chain_is_bounded_and_a_request_cannot_claim_a_key() {
        let mut chain = CallChain::default();
        for _ in 0..2 * MAX_HOLDERS {
            chain = CallChain { holds_key: true, ..chain.inside(ID, 7) };
        }
        assert_eq!(chain.holders.len(), MAX_HOLDERS);
        chain.detach();
        assert_eq!(chain, CallChain { holds_key: true, ..CallChain::default() });
        (chain.parentage.depth, chain.isolation, chain.sender) = (3, Some(Isolation::Fresh), Some(Sender::Member));
        chain.called_by = Some(ID);
        assert!(chain.for_blocking_call(0, 1).is_empty());
    }
}
