//! Turns the inputs of a running map into accepted work, as far as its window has room.
//!
//! The session that ends an item owns the next one, so each node gets items at the rate at which it runs them. Further
//! items have no owner, and the shard's leader spreads them over the nodes.

use protocol::{
    Activation, ActivationId, RawJson, SessionId,
    envelope::{Envelope, Input, Work},
    level::FeatureLevel,
    map::{WorkTemplate, outcome::batch_arguments},
};

use super::MapEditor;
use crate::{
    apply::{
        self, State,
        activations::{ShardChange, UnblockedWork, accepted, retries},
    },
    error::StoreError,
    key_spaces::{Backlog, MapItem, MapItems, UnfinishedValue},
    query::maps::next_unsuccessful,
};

/// Bounds the time to apply one op. A window that needs more grows with each item that ends.
const FILL_BUDGET_BYTES: u64 = 16 << 20;
/// What an input counts against that budget besides its length.
const INPUT_COST_BYTES: u64 = 1024;
/// One in this many items has no owner, so that a node that joins gets some even if the others are not short of containers.
const REBALANCE_INTERVAL: u64 = 64;

/// When and where new work starts.
#[derive(Clone, Copy, Default)]
pub(super) struct Delivery {
    pub owner: Option<SessionId>,
    /// Work that is due later has no owner until then.
    pub due_ms: u64,
    /// An item at attempt 0 may run without a committed start, so the shard does not see if it is lost.
    pub attempt: u32,
}

impl<S: State> MapEditor<'_, S> {
    /// The first new item goes to `owner`.
    pub(super) fn fill_window(&mut self, mut owner: Option<SessionId>) -> Result<(), StoreError> {
        let mut spent = 0;
        while spent < FILL_BUDGET_BYTES && self.has_room()? {
            let (indexes, inputs) = self.take_inputs()?;
            if inputs.is_empty() {
                break;
            }
            spent += self.parameter_bytes();
            spent += inputs.iter().map(|input| input.as_str().len() as u64 + INPUT_COST_BYTES).sum::<u64>();
            let stays = !self.map.activations.is_multiple_of(REBALANCE_INTERVAL);
            let delivery = Delivery { owner: owner.take().filter(|_| stays), ..Delivery::default() };
            self.accept_item(MapItem { inputs: indexes, ..MapItem::default() }, &inputs, delivery)?;
        }
        Ok(())
    }

    /// The running maps divide their share of the backlog. Each may have one item, whose end keeps it going.
    fn has_room(&self) -> Result<bool, StoreError> {
        let active = self.map.progress.active;
        let share = self.map.limits.backlog_share;
        let window = self.map.options.parallel.min(share / self.usage.running.max(1));
        let backlog = apply::get::<Backlog>(&*self.state, &self.map.namespace)?.unwrap_or(0);
        Ok(active == 0 || (active < window && backlog < share))
    }

    /// The indexes and inputs of the next item. Empty if the run has passed all inputs.
    fn take_inputs(&mut self) -> Result<(Vec<u32>, Vec<RawJson>), StoreError> {
        let (mut indexes, mut inputs) = (Vec::new(), Vec::new());
        let mut bytes = batch_arguments(&[]).len();
        while inputs.len() < self.map.options.batch.unwrap_or(1) as usize {
            let index = next_unsuccessful(&*self.state, &self.map, self.map.progress.cursor)?;
            self.map.progress.cursor = index;
            if index >= self.map.total {
                break;
            }
            let input = self.input(index)?;
            bytes += input.as_str().len() + ",".len();
            if !inputs.is_empty() && !self.fits_item(bytes) {
                break;
            }
            indexes.push(index);
            inputs.push(input);
            self.map.progress.cursor = index + 1;
            self.map.fed = self.map.fed.max(index + 1);
        }
        Ok((indexes, inputs))
    }

    pub(super) fn accept_item(
        &mut self,
        item: MapItem,
        inputs: &[RawJson],
        delivery: Delivery,
    ) -> Result<(), StoreError> {
        let arguments = match (self.map.options.batch, inputs) {
            (None, [input]) => input.as_str().to_owned(),
            _ => batch_arguments(inputs),
        };
        let due_ms = delivery.due_ms.max(self.reserve_rate());
        let id = self.accept(self.template.item.clone(), arguments, Delivery { due_ms, ..delivery })?;
        apply::put::<MapItems>(self.state, &(self.map.id, id), &item);
        self.map.progress.active += 1;
        Ok(())
    }

    /// The time from which the namespace's rate limit allows one more item.
    fn reserve_rate(&mut self) -> u64 {
        if self.map.limits.interval_us == 0 {
            return self.now_ms;
        }
        let due_us = self.usage.next_item_us.max(self.now_ms.saturating_mul(1000));
        self.usage.next_item_us = due_us.saturating_add(self.map.limits.interval_us);
        due_us / 1000
    }

    /// Accepts the work of `template`, whatever the size of the backlog, and returns its id.
    pub(super) fn accept(
        &mut self,
        template: WorkTemplate,
        arguments: String,
        Delivery { owner, due_ms, attempt }: Delivery,
    ) -> Result<ActivationId, StoreError> {
        let due_ms = due_ms.max(self.now_ms);
        let is_delayed = due_ms > self.now_ms;
        let owner = match owner {
            Some(owner) if !is_delayed && !self.batch.is_fenced(&*self.state, owner)? => Some(owner),
            _ => None,
        };
        let id = self.map.next_activation(due_ms);
        let unfinished = UnfinishedValue { namespace: self.map.namespace.clone(), owner, attempt, started: None };
        accepted::schedule(self.state, &id, unfinished, None, self.batch)?;

        let input = Input::Map { parameters: self.template.parameters.clone(), arguments };
        let envelope = Envelope { ordering: None, terms: template.terms, work: Some(Work { input, ..template.work }) };
        let if_lost = Activation { activation_id: id, start_ms: due_ms, end_ms: Some(due_ms), ..template.if_lost };
        accepted::store_payload(self.state, &envelope.encode(FeatureLevel::INCARNATIONS), &if_lost)?;

        if is_delayed {
            retries::delay(self.state, id, due_ms);
        }
        match owner {
            Some(owner) => self.batch.unblocked.push(UnblockedWork { id, owner, attempt }),
            None => self.batch.changes.push(ShardChange::TakenBack(id)),
        }
        Ok(id)
    }
}
