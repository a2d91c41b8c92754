//! Makes accepted work of a map's inputs, and of its reducer.
//!
//! The session that ends an item owns the next one, so each node gets items at the rate at which it runs them. Further
//! items have no owner, and the shard's leader spreads them over the nodes.

use protocol::{
    Activation, ActivationId, RawJson, SessionId,
    envelope::{Envelope, Input, Work},
    map::{WorkTemplate, outcome::batch_arguments},
};

use super::MapEditor;
use crate::{
    apply::{
        self, State,
        activations::{ShardChange, UnblockedWork, accepted, retries},
    },
    error::StoreError,
    key_spaces::{MapParameters, UnfinishedValue},
    query::maps::next_unsuccessful,
};

/// Bounds the time in which one op fills a window.
pub(super) const FILL_BUDGET_BYTES: u64 = 16 << 20;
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

/// What an item with `inputs` counts against [`FILL_BUDGET_BYTES`].
pub(super) fn fill_cost(inputs: &[RawJson]) -> u64 {
    inputs.iter().map(|input| input.as_str().len() as u64 + INPUT_COST_BYTES).sum()
}

impl<S: State> MapEditor<'_, S> {
    /// The owner of the next item, if `previous` has just ended one.
    pub(super) fn next_owner(&self, previous: Option<SessionId>) -> Option<SessionId> {
        previous.filter(|_| !self.map.activations.is_multiple_of(REBALANCE_INTERVAL))
    }

    /// The indexes and inputs of the next item. Empty if the run has passed all inputs.
    pub(super) fn take_inputs(&mut self) -> Result<(Vec<u32>, Vec<RawJson>), StoreError> {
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

    pub(super) fn inputs(&self, indexes: &[u32]) -> Result<Vec<RawJson>, StoreError> {
        indexes.iter().map(|index| self.input(*index)).collect()
    }

    pub(super) fn arguments(&self, inputs: &[RawJson]) -> String {
        match (self.map.options.batch, inputs) {
            (None, [input]) => input.as_str().to_owned(),
            _ => batch_arguments(inputs),
        }
    }

    /// With its own copy of the parameters. A reducer needs one, because its dead letter can outlast the map.
    pub(super) fn input_with_parameters(&self, arguments: String) -> Result<Input, StoreError> {
        let parameters = match self.is_level_5 {
            true => self.template.parameters.clone(),
            false => apply::get::<MapParameters>(&*self.state, &self.map.id)?,
        };
        Ok(Input::Map { parameters, arguments })
    }

    /// Accepts the work of `template`, whatever the size of the backlog, and returns its id.
    pub(super) fn accept(
        &mut self,
        template: WorkTemplate,
        input: Input,
        Delivery { owner, due_ms, attempt }: Delivery,
    ) -> Result<ActivationId, StoreError> {
        let due_ms = due_ms.max(self.now_ms);
        let is_delayed = due_ms > self.now_ms;
        let owner = match owner {
            Some(owner) if !is_delayed && !self.batch.is_fenced(&*self.state, owner)? => Some(owner),
            _ => None,
        };
        let id = self.map.next_activation(due_ms);
        let unfinished = UnfinishedValue::unstarted(self.map.namespace.clone(), owner, attempt);
        accepted::schedule(self.state, &id, unfinished, None, self.batch)?;

        let envelope = Envelope { ordering: None, terms: template.terms, work: Some(Work { input, ..template.work }) };
        let if_lost = Activation { activation_id: id, start_ms: due_ms, end_ms: Some(due_ms), ..template.if_lost };
        accepted::store_payload(self.state, &envelope.encode(), &if_lost)?;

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
