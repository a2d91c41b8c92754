//! The model of ordering keys: which key work has, and when it is its turn. The rules are those of P12 in
//! `docs/reference/guarantees.md`.

use crate::{
    execution::State,
    model::{Model, Profile, Work},
    operation::{Call, Index, Target},
};

/// A tenth of the backlog.
pub const KEY_LIMIT: usize = Profile::Ordered.backlog() / 10;

/// A key within the action that it belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OrderingKey {
    action: Target,
    value: KeyValue,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum KeyValue {
    /// From a call's header or a rule's pointer.
    Text(&'static str),
    /// Shared by the events that lack the pointer's member.
    Missing,
    /// The trigger of this target.
    Trigger(Target),
}

/// The state of all earlier work with the same key.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Predecessors {
    Ended,
    /// Some are queued, and the node may reject them at any time.
    MayHaveEnded,
    Unfinished,
}

/// Whether the ordered rule of `target` takes its key from the event. Otherwise the key is its trigger.
pub fn rule_has_pointer(target: Target) -> bool {
    !matches!(target, Target::Beta | Target::Shared | Target::Outer)
}

impl OrderingKey {
    pub fn of_call(call: &Call) -> Option<Self> {
        call.key.map(|text| Self { action: call.target.stored(), value: KeyValue::Text(text) })
    }

    pub fn of_event(call: &Call, profile: Profile) -> Option<Self> {
        let value = match call.key {
            _ if !rule_has_pointer(call.target) => KeyValue::Trigger(call.target),
            Some(text) => KeyValue::Text(text),
            None => KeyValue::Missing,
        };
        (profile == Profile::Ordered).then_some(Self { action: call.target.stored(), value })
    }
}

impl Model {
    /// The work with `key` that was accepted before the operation `index`.
    pub fn earlier_work(&self, key: Option<OrderingKey>, index: Index) -> impl Iterator<Item = (&Index, &Work)> {
        self.work.range(..index).filter(move |(_, work)| key.is_some() && work.key == key)
    }

    pub fn predecessors(&self, key: Option<OrderingKey>, index: Index) -> Predecessors {
        if self.earlier_work(key, index).all(|(_, work)| work.has_ended()) {
            Predecessors::Ended
        } else if self.earlier_work(key, index).all(|(_, work)| work.may_have_ended()) {
            Predecessors::MayHaveEnded
        } else {
            Predecessors::Unfinished
        }
    }

    /// Drops the executions of the work `index` that the observed state of its predecessors rules out.
    pub fn follow_predecessors(&mut self, index: Index) {
        let predecessors = self.predecessors(self.work[&index].key, index);
        self.work.get_mut(&index).expect("known work").executions.retain(|execution| match predecessors {
            Predecessors::Ended => !execution.is_blocked || execution.state == State::Ended,
            Predecessors::MayHaveEnded => true,
            Predecessors::Unfinished => execution.is_blocked,
        });
    }
}
