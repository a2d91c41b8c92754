//! Tells the shard when other calls may have caused the failure of a map's item, so that it runs again
//! [in isolation](protocol::map::isolation).

use std::sync::Arc;

use protocol::{
    Activation, ActivationStatus,
    call::ActionCall,
    map::isolation::{Isolation, NEEDS_ISOLATION},
};
use whisp_containers::StartKind;

use super::Used;

/// The terms for the container of an item or step.
#[derive(Clone, Copy)]
pub(super) enum ItemContainer {
    /// It may have served other calls. An exception, or a failure that ends it, asks for this isolation.
    Used(Isolation),
    /// It has served no other call, so its failure is final.
    New,
    /// It must serve no other call.
    SingleUse,
}

impl Used {
    /// Notes that the container has run `work`, which is an item of a map or a step of one.
    pub fn note_item(&mut self, work: &ActionCall) {
        let Some(lease) = &self.lease else { return };
        self.item_container = match work.lineage.chain.isolation {
            Some(Isolation::Fresh) => Some(ItemContainer::SingleUse),
            _ if self.is_killed || self.has_failed_to_start() => None,
            _ if lease.is_shared() => Some(ItemContainer::Used(Isolation::Unshared)),
            _ if lease.start == StartKind::Warm || lease.is_fork() => Some(ItemContainer::Used(Isolation::Fresh)),
            _ => Some(ItemContainer::New),
        };
    }
}

/// Applies the terms, once it is known whether the container is healthy. An error that a function returns in a healthy
/// container is its verdict on the input, and so is final.
pub(super) fn end_call(used: &mut Used, record: &mut Arc<Activation>) {
    let has_failed =
        matches!(record.response.status, ActivationStatus::DeveloperError | ActivationStatus::ApplicationError);
    let has_thrown = has_failed && used.findings.has_thrown;
    let Some(terms) = used.item_container else { return };
    // The first exception may have broken the container, for example by leaving a transaction open.
    let had_thrown = used.lease.as_mut().is_some_and(|lease| std::mem::replace(&mut lease.has_thrown, has_thrown));
    if had_thrown && has_thrown {
        used.reusable = false;
    }
    match terms {
        ItemContainer::SingleUse => used.reusable = false,
        ItemContainer::Used(isolation) if has_thrown || has_failed && !used.reusable => {
            Arc::make_mut(record).annotations.set(NEEDS_ISOLATION, isolation.annotation());
        }
        ItemContainer::Used(_) | ItemContainer::New => {}
    }
}
