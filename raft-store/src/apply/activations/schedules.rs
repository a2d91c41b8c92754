//! The runs of a schedule do not overlap. A tick that meets an unfinished run is skipped, and from feature level 5 a
//! redrive waits for it under an ordering key.

use protocol::{
    Activation, ActivationId, FullyQualifiedName,
    command::ShardReply,
    ordering::{OrderingKeys, OrderingRefusal, OrderingRefusalReason, OrderingTerms, key_limit},
    task::{self, Task, annotation},
};

use super::{accepted, ordering, payloads, rules, tasks};
use crate::{
    apply::{self, ReadState, State},
    error::StoreError,
    key_spaces::OrderEntries,
};

/// The record with which the new work of `record` ends at once, if it is a tick that meets an unfinished run.
pub fn skipped(state: &impl ReadState, record: &Activation) -> Result<Option<Activation>, StoreError> {
    let Some(schedule) = Schedule::of(record) else { return Ok(None) };
    let earlier = schedule.unfinished_runs(state, 1)?.pop();
    Ok(earlier.map(|id| task::skipped(record.clone(), &format!("The schedule's previous task {id} had not ended."))))
}

/// The schedule that a run belongs to. That of a deleted app is distinct from its namesake in a later app.
pub struct Schedule<'a> {
    record: &'a Activation,
    process: String,
}

impl<'a> Schedule<'a> {
    fn of(record: &'a Activation) -> Option<Self> {
        Task::of(record).filter(Task::is_scheduled).map(|task| Self { record, process: task.process })
    }

    /// The schedule whose runs the redrive of `record` must wait for, if any.
    pub fn of_redrive(state: &impl ReadState, record: &'a Activation) -> Result<Option<Self>, StoreError> {
        Ok(if rules(state)?.orders_redriven_runs { Self::of(record) } else { None })
    }

    pub fn ordering_terms(&self, backlog_limit: u32) -> Result<OrderingTerms, StoreError> {
        let Activation { activation_id, namespace, filter_name, .. } = self.record;
        let action = FullyQualifiedName::parse(&format!("{namespace}/{filter_name}"))
            .map_err(|_| accepted::broken(activation_id, "a schedule"))?;
        let key = match incarnation(self.record) {
            Some(incarnation) => format!("{}@{incarnation}", self.process),
            None => self.process.clone(),
        };
        Ok(OrderingTerms { action, keys: OrderingKeys::single(&key), limit: key_limit(backlog_limit, None) })
    }

    /// Gives the key of `terms` to the unfinished run, which has none if it is a tick. Returns a refusal if there are
    /// several such runs, which were redriven below feature level 5.
    pub fn order_unfinished_run(
        &self,
        state: &mut impl State,
        terms: &OrderingTerms,
    ) -> Result<Option<ShardReply>, StoreError> {
        match self.unfinished_runs(state, 2)?[..] {
            [] => {}
            // Ticks are skipped while a run has the key, so the other runs have it too.
            [run, ..] if apply::get::<OrderEntries>(state, &run)?.is_some() => {}
            [run] => _ = ordering::link(state, &self.record.namespace, run, terms.clone())?,
            _ => {
                let count = self.unfinished_runs(state, usize::MAX)?.len() as u32;
                let reason = OrderingRefusalReason::KeyFull { count, allowed: 1 };
                let (action, key) = (terms.action.clone(), self.process.clone());
                let refusal = OrderingRefusal { action, key, reason, acceptable_fires: 0 };
                return Ok(Some(ShardReply::OrderingRefused(Box::new(refusal))));
            }
        }
        Ok(None)
    }

    fn unfinished_runs(&self, state: &impl ReadState, limit: usize) -> Result<Vec<ActivationId>, StoreError> {
        let scope = [self.record.namespace.as_str(), &*self.record.filter_name, self.process.as_str()];
        let mut runs = Vec::new();
        for id in tasks::unfinished(state, scope, usize::MAX)? {
            if payloads::if_lost(state, &id)?.as_ref().and_then(incarnation) == incarnation(self.record) {
                runs.push(id);
            }
            if runs.len() == limit {
                break;
            }
        }
        Ok(runs)
    }
}

/// No record has one below feature level 5, so replicas that ignore it reach the same state.
fn incarnation(record: &Activation) -> Option<u64> {
    record.annotations.get(annotation::INCARNATION)?.read().ok()
}
