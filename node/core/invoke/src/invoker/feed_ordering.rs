//! Finds how many of a feed's next fires their ordering keys have room for.
//!
//! The commit decides, but the feed first asks the shard's leader with a read. So a feed that waits for a key writes
//! nothing to the log and counts toward no throttle.

use protocol::{
    codec,
    ordering::{OrderingKeys, OrderingRefusal, OrderingTerms},
    peer::leader::{Found, Query},
};
use whisp_feeds::{
    host::{RETRY_WITH_BACKOFF, Refusal},
    source::{Delivery, Event, Source},
};

use super::{Firing, Invoker};

/// Bytes of a log entry for the ordering terms of its fires. The last fire may exceed it.
const TERMS_BYTES: u64 = 64 << 10;

/// The first fires of a batch that the shard would accept now.
pub(super) struct OrderedFires {
    /// The source's keys for each of them.
    pub source_keys: Vec<Option<OrderingKeys>>,
    /// Why it would not accept the next one.
    pub refusal: Option<Refusal>,
}

impl Invoker {
    /// Checks `events`, which all fire the rules of `template`. `None` if no rule is ordered.
    pub(super) async fn ordered_fires(
        &self,
        template: &Firing,
        source: Option<&'static dyn Source>,
        events: &[&Event],
    ) -> Result<Option<OrderedFires>, Refusal> {
        if events.is_empty() || !template.rules.iter().any(|(_, rule)| rule.is_ordered()) {
            return Ok(None);
        }
        let (mut source_keys, mut fires, mut bytes) = (Vec::new(), Vec::new(), 0);
        for event in events {
            let keys = source.and_then(|source| source.ordering_keys(event));
            let terms = terms_of(template, event, keys.as_ref());
            bytes += codec::encoded_len(&terms);
            source_keys.push(keys);
            fires.push(terms);
            if bytes >= TERMS_BYTES {
                break;
            }
        }

        let (groups, namespace) = (&self.0.context.groups, &template.caller.namespace);
        let query = Query::OrderingAdmission { namespace: namespace.clone(), fires };
        let refusal = match groups.query(groups.shard_of(namespace), query).await {
            Ok(Found::OrderingAdmission(refusal)) => refusal,
            Ok(_) => return Err(Refusal::Unavailable("The shard's leader sent an unexpected reply.".to_owned())),
            Err(error) => return Err(Refusal::Unavailable(error.text().to_owned())),
        };
        if let Some(refusal) = &refusal {
            source_keys.truncate(refusal.acceptable_fires as usize);
            // A pushed event gets 429, whereas another feed only waits.
            if source.is_some_and(|source| matches!(source.delivery(), Delivery::Push)) {
                self.0.context.metrics.ordering.count_refusal(refusal);
            }
        }
        Ok(Some(OrderedFires { source_keys, refusal: refusal.as_deref().map(paused_by) }))
    }
}

fn terms_of(template: &Firing, event: &Event, source_keys: Option<&OrderingKeys>) -> Vec<OrderingTerms> {
    let trigger = &template.trigger.name;
    template.rules.iter().filter_map(|(_, rule)| rule.ordering_terms(trigger, event.payload()?, source_keys)).collect()
}

/// Pauses a feed with a reason that names the key. A pushed event gets 429.
pub(super) fn paused_by(refusal: &OrderingRefusal) -> Refusal {
    Refusal::Throttled { reason: refusal.to_string(), retry_after: RETRY_WITH_BACKOFF }
}
