//! Decides whether the ordering keys of new work have room for it. It writes nothing.

use std::{collections::BTreeMap, ops::ControlFlow};

use protocol::{
    EntityName,
    command::ShardReply,
    envelope,
    ordering::{ExcludedKeys, OrderingRefusal, OrderingRefusalReason, OrderingTerms},
    work::Fire,
};

use super::{list_key, list_keys};
use crate::{
    apply::{self, ReadState, scan_prefix},
    error::StoreError,
    key_spaces::{KeySpace, OrderListKey, OrderLists},
};

/// Why new work of `namespace` with these `terms` cannot be accepted, or `None` if it can.
pub fn refusal(
    state: &impl ReadState,
    namespace: &EntityName,
    terms: Option<&OrderingTerms>,
) -> Result<Option<ShardReply>, StoreError> {
    let Some(terms) = terms else { return Ok(None) };
    Ok(Admission::new(state, namespace).refusal(terms)?.map(reply))
}

/// [`refusal`] for the consecutive `fires` of one op. Each must find its keys as it would on its own.
pub fn refusal_of_fires(
    state: &impl ReadState,
    namespace: &EntityName,
    fires: &[Fire],
) -> Result<Option<ShardReply>, StoreError> {
    let terms_of = |fire: &Fire| fire.activations.iter().filter_map(|new| envelope::ordering(&new.work)).collect();
    Ok(first_refusal(state, namespace, fires.iter().map(terms_of))?.map(reply))
}

/// The refusal of the first of `fires` that does not fit. Each fire is given as the terms of its ordered activations.
pub fn first_refusal(
    state: &impl ReadState,
    namespace: &EntityName,
    fires: impl IntoIterator<Item = Vec<OrderingTerms>>,
) -> Result<Option<OrderingRefusal>, StoreError> {
    let mut admission = Admission::new(state, namespace);
    for ordered in fires {
        for terms in &ordered {
            if let Some(refusal) = admission.refusal(terms)? {
                return Ok(Some(refusal));
            }
        }
        admission.add_fire(&ordered);
    }
    Ok(None)
}

fn reply(refusal: OrderingRefusal) -> ShardReply {
    ShardReply::OrderingRefused(Box::new(refusal))
}

/// The stored lists, and the work that the op's earlier fires would append to them.
struct Admission<'a, S> {
    state: &'a S,
    namespace: &'a EntityName,
    appended: BTreeMap<OrderListKey, u32>,
    fires: u32,
}

impl<'a, S: ReadState> Admission<'a, S> {
    fn new(state: &'a S, namespace: &'a EntityName) -> Self {
        Self { state, namespace, appended: BTreeMap::new(), fires: 0 }
    }

    fn add_fire(&mut self, ordered: &[OrderingTerms]) {
        for key in ordered.iter().flat_map(|terms| list_keys(self.namespace, terms)) {
            *self.appended.entry(key).or_default() += 1;
        }
        self.fires += 1;
    }

    fn refusal(&self, terms: &OrderingTerms) -> Result<Option<OrderingRefusal>, StoreError> {
        let refuse = |(_, _, key): OrderListKey, reason| OrderingRefusal {
            action: terms.action.clone(),
            key,
            reason,
            acceptable_fires: self.fires,
        };
        for key in list_keys(self.namespace, terms) {
            let count = self.len(&key)?;
            if count >= terms.limit {
                return Ok(Some(refuse(key, OrderingRefusalReason::KeyFull { count, allowed: terms.limit })));
            }
        }
        let busy = match terms.keys.excluded() {
            None => None,
            Some(ExcludedKeys::Key(key)) => {
                let key = list_key(self.namespace, terms, key);
                (self.len(&key)? > 0).then_some(key)
            }
            Some(ExcludedKeys::WithPrefix(prefix)) => {
                self.first_with_prefix(&list_key(self.namespace, terms, &prefix))?
            }
        };
        Ok(busy.map(|key| refuse(key, OrderingRefusalReason::GroupBusy)))
    }

    fn len(&self, key: &OrderListKey) -> Result<u32, StoreError> {
        let stored = apply::get::<OrderLists>(self.state, key)?.map_or(0, |list| list.len);
        Ok(stored + self.appended.get(key).copied().unwrap_or(0))
    }

    fn first_with_prefix(&self, prefix: &OrderListKey) -> Result<Option<OrderListKey>, StoreError> {
        let encoded = OrderLists::key(prefix);
        if let Some((key, _)) = self.appended.range(prefix..).next()
            && OrderLists::key(key).starts_with(&encoded)
        {
            return Ok(Some(key.clone()));
        }
        let mut first = None;
        scan_prefix(self.state, &encoded, &mut |key, _| {
            first = Some(apply::key::<OrderLists>(key)?);
            Ok(ControlFlow::Break(()))
        })?;
        Ok(first)
    }
}
