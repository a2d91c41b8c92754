//! From level 7, finds out which inputs have caused a failure before it becomes final.
//!
//! An item whose container has served other calls runs again in [isolation](protocol::map::isolation). A batch is halved
//! while the run's budget lasts. Without a budget, single inputs of the batch run first, as *probes*. The rest of the batch
//! fails as a whole only if its own probes have failed too.
//!
//! Each step raises the isolation of an item or makes it smaller, so the search ends.

use protocol::{
    Activation,
    map::{
        isolation::{Isolation, NEEDS_ISOLATION},
        map_of,
        outcome::ItemResults,
    },
};

use super::MapEditor;
use crate::{
    apply::{
        self, State,
        activations::{retries::take, rules},
    },
    error::StoreError,
    key_spaces::{Diagnosis, MapDiagnoses, MapItem, MapWindows},
    mistakes::{self, Mistake},
};

/// The probes of a batch that must fail before the rest may fail as a whole.
const MAX_PROBES: u32 = 2;
/// Knuth's multiplicative hash, which keeps probes from falling in step with a pattern of bad inputs.
const SCATTER: u32 = 2_654_435_761;

/// Notes the isolation that `record` asks for, if `outermost` is the record of an item. Returns whether it was noted.
///
/// The item's own record would not show it, because a conductor gets the error of its step and runs on.
pub(super) fn note_request(
    state: &mut impl State,
    outermost: &Activation,
    record: &Activation,
) -> Result<bool, StoreError> {
    let Some(map) = map_of(outermost) else { return Ok(false) };
    let requested = record.annotations.get(NEEDS_ISOLATION).and_then(|value| value.read::<Isolation>().ok());
    if requested.is_none() || !rules(state)?.isolates_inputs {
        return Ok(false);
    }
    let Some(entry) = apply::get::<MapWindows>(state, &(map, outermost.activation_id))? else { return Ok(false) };
    let Some(&first) = entry.item.inputs.first() else { return Ok(false) };
    let mut diagnosis = apply::get::<MapDiagnoses>(state, &(map, first))?.unwrap_or_default();
    diagnosis.requested = diagnosis.requested.max(requested);
    apply::put::<MapDiagnoses>(state, &(map, first), &diagnosis);
    Ok(true)
}

impl<S: State> MapEditor<'_, S> {
    /// Updates the budget for an `item` that the action has run. Returns whether its inputs run again instead of getting
    /// the `results`.
    pub(super) fn diagnose(&mut self, item: &MapItem, diagnosis: &Diagnosis, results: &ItemResults) -> bool {
        let count = item.inputs.len();
        if let ItemResults::Each(_) = results {
            self.run.split_budget.earn_for_inputs(count as u32);
            self.resume_batch(item, diagnosis.waiting.clone());
            return false;
        }
        let is_divisible = count > 1 && !(count == 2 && mistakes::makes(Mistake::KeepsPairsTogether));
        if is_divisible && !self.run.split_budget.is_spent() {
            self.push_halves(item.clone());
        } else if is_divisible && diagnosis.failed_probes < MAX_PROBES {
            self.push_probe(item.clone(), diagnosis.failed_probes);
        } else if diagnosis.requested > diagnosis.isolation {
            self.keep_diagnosis(item, Diagnosis { isolation: diagnosis.requested, ..diagnosis.clone() });
            self.push(item);
        } else {
            if count == 1 && item.retries == 0 {
                self.run.split_budget.spend();
            }
            self.follow_failed_probe(item, diagnosis);
            return false;
        }
        true
    }

    /// Halves the inputs that were `waiting` for `probe`, which has not shown them to be bad.
    pub(super) fn resume_batch(&mut self, probe: &MapItem, waiting: Vec<u32>) {
        let rest = MapItem { inputs: waiting, ..probe.clone() };
        match rest.inputs.len() {
            0 => {}
            1 => self.push(&rest),
            _ => self.push_halves(rest),
        }
    }

    /// The rest of the batch runs once more after its last probe, because the probes may have been its only bad inputs.
    fn follow_failed_probe(&mut self, probe: &MapItem, diagnosis: &Diagnosis) {
        let rest = MapItem { inputs: diagnosis.waiting.clone(), ..probe.clone() };
        let failed_probes = diagnosis.failed_probes + 1;
        if rest.inputs.len() > 1 && failed_probes < MAX_PROBES {
            self.push_probe(rest, failed_probes);
        } else if !rest.inputs.is_empty() {
            self.keep_diagnosis(&rest, Diagnosis { failed_probes, ..Diagnosis::default() });
            self.push(&rest);
        }
    }

    /// The first probe is the last input, which finds the end of a block of bad inputs.
    fn push_probe(&mut self, mut batch: MapItem, failed_probes: u32) {
        let position = match failed_probes {
            0 => batch.inputs.len() - 1,
            _ => (batch.inputs[0].wrapping_mul(SCATTER) >> 16) as usize % batch.inputs.len(),
        };
        let input = batch.inputs.remove(position);
        let waiting = std::mem::replace(&mut batch.inputs, vec![input]);
        self.keep_diagnosis(&batch, Diagnosis { waiting, failed_probes, ..Diagnosis::default() });
        self.push(&batch);
    }

    pub(super) fn isolation_of(&self, item: &MapItem) -> Result<Option<Isolation>, StoreError> {
        let Some(&first) = item.inputs.first() else { return Ok(None) };
        Ok(apply::get::<MapDiagnoses>(&*self.state, &(self.map.id, first))?.and_then(|diagnosis| diagnosis.isolation))
    }

    /// Below level 7, it is always the default.
    pub(super) fn take_diagnosis(&mut self, item: &MapItem) -> Result<Diagnosis, StoreError> {
        let Some(&first) = item.inputs.first() else { return Ok(Diagnosis::default()) };
        Ok(take::<MapDiagnoses>(self.state, &(self.map.id, first))?.unwrap_or_default())
    }

    /// Stores `diagnosis` for the next attempt of `item`, which makes its own request.
    pub(super) fn keep_diagnosis(&mut self, item: &MapItem, diagnosis: Diagnosis) {
        let diagnosis = Diagnosis { requested: None, ..diagnosis };
        if let Some(&first) = item.inputs.first().filter(|_| diagnosis != Diagnosis::default()) {
            apply::put::<MapDiagnoses>(self.state, &(self.map.id, first), &diagnosis);
        }
    }

    /// Leaves the inputs of `item`, and those that wait for it, to a rerun.
    pub(super) fn skip(&mut self, item: &MapItem) -> Result<(), StoreError> {
        let waiting = self.take_diagnosis(item)?.waiting;
        self.mark_for_rerun(&item.inputs);
        self.mark_for_rerun(&waiting);
        Ok(())
    }
}
