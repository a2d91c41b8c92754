//! What the end of an item means for its inputs. Each gets its outcome, or goes into another item.

use protocol::{
    ActivationStatus, error_cause,
    incident::shorten,
    map::{
        MAX_LOSSES, MapRefusal,
        outcome::{self, InputOutcome, ItemResults, charged_bytes},
        run::{RETURN_DELAY_MS, StartFailures},
    },
};

use super::{MapEditor, items::ItemEnd};
use crate::{
    apply::{
        self, State,
        activations::{retries, rules},
    },
    error::StoreError,
    key_spaces::{Diagnosis, MapFailures, MapItem, MapOutcomes, WindowItem},
};

/// The wait after a failure of the platform. It doubles with each further one.
const LOSS_DELAY_MS: u64 = 1000;

/// An item with failed inputs, and when it is due.
type Retry = (MapItem, u64);

/// The cause of an `item` that the action has run, with what the response alone does not tell.
fn explained_cause(item: &MapItem, end: &ItemEnd, results: &ItemResults) -> Option<String> {
    let ItemResults::Failed(_, failure) = results else { return end.cause.clone() };
    let returned = end.response.result.as_ref().filter(|_| end.response.status == ActivationStatus::Success);
    let wrong_shape = returned.map(|json| format!("{} It returned {}", outcome::error_message(failure), json.as_str()));
    let cause = match (wrong_shape.or_else(|| end.cause.clone()), item.inputs.len()) {
        (cause, 1) => cause?,
        (cause, count) => format!(
            "This input failed with its batch of {count}, which was not halved because so many inputs had failed. \
             Rerun with smaller batches. The batch's error: {}",
            cause.unwrap_or_else(|| outcome::error_message(failure))
        ),
    };
    Some(shorten(&cause, error_cause::MAX_BYTES))
}

impl<S: State> MapEditor<'_, S> {
    pub(super) fn settle(&mut self, ended: WindowItem, mut end: ItemEnd) -> Result<(), StoreError> {
        self.free_slot(ended.bytes);
        let item = MapItem { step: None, ..ended.item };
        if end.map_error.is_some() {
            self.skip(&item)?;
            return self.stop(end.map_error);
        }
        let diagnosis = self.take_diagnosis(&item)?;
        // A failure of the platform may pass, so it first uses up the item's losses.
        let is_loss = end.response.status == ActivationStatus::WhiskError;
        if let Some(hosts) = end.failed_start_hosts.filter(|_| !is_loss || item.losses >= MAX_LOSSES) {
            self.count_start_failure(&end, hosts);
            return self.take_back(item, diagnosis);
        }
        if end.is_returned {
            return self.take_back(item, diagnosis);
        }

        let results = ItemResults::of(&end.response, self.map.options.batch.map(|_| item.inputs.len()));
        if !is_loss && !end.response.is_cancelled() {
            self.run.start_failures = StartFailures::default();
            if self.runs_again(&item, &diagnosis, &results)? {
                return self.proceed(end.holder);
            }
            end.cause = explained_cause(&item, &end, &results);
        } else {
            self.resume_batch(&item, diagnosis.waiting);
        }
        let (retry, refusal) = self.store_outcomes(&item, &end, results)?;
        if let Some((next, due_ms)) = retry {
            // A retry stays isolated, so that a bad input does not fail other calls again.
            self.keep_diagnosis(&next, Diagnosis { isolation: diagnosis.isolation, ..Diagnosis::default() });
            self.defer(next, due_ms);
        }
        match refusal {
            Some(refusal) => self.stop(Some(refusal.to_string())),
            None => self.proceed(end.holder),
        }
    }

    /// Whether the inputs of an `item` that the action has run go into new items instead of getting the `results`.
    fn runs_again(&mut self, item: &MapItem, diagnosis: &Diagnosis, results: &ItemResults) -> Result<bool, StoreError> {
        if rules(&*self.state)?.isolates_inputs {
            return Ok(self.diagnose(item, diagnosis, results));
        }
        let should_halve = self.should_halve(item, results);
        if should_halve {
            self.push_halves(item.clone());
        }
        Ok(should_halve)
    }

    /// The rule of level 6. It also updates the budget.
    fn should_halve(&mut self, item: &MapItem, results: &ItemResults) -> bool {
        let budget = &mut self.run.split_budget;
        match (results, item.inputs.len()) {
            (ItemResults::Each(_), _) => budget.earn(),
            (ItemResults::Failed(..), 1) if item.retries == 0 => budget.spend(),
            (ItemResults::Failed(..), 1) => {}
            (ItemResults::Failed(..), count) => {
                return budget.request(count as u32 >= self.map.options.batch.unwrap_or(1) / 2);
            }
        }
        false
    }

    fn count_start_failure(&mut self, end: &ItemEnd, hosts: u32) {
        let failures = &mut self.run.start_failures;
        if let Some(holder) = end.holder {
            failures.count(holder.node, hosts, self.now_ms);
        }
        let message = || end.response.result.as_ref().map(outcome::error_message).unwrap_or_default();
        failures.last_cause = shorten(&end.cause.clone().unwrap_or_else(message), error_cause::MAX_BYTES);
        failures.activation = end.is_stored.then_some(end.item).or(failures.activation);
    }

    /// Defers an `item` that has not run. Its slot stays free meanwhile, because the next item would fare no better.
    fn take_back(&mut self, item: MapItem, diagnosis: Diagnosis) -> Result<(), StoreError> {
        let due_ms = self.now_ms + RETURN_DELAY_MS;
        self.keep_diagnosis(&item, diagnosis);
        self.defer(item, due_ms);
        if self.cannot_start() {
            return self.stop_for_start_failures();
        }
        self.wake_at(due_ms);
        Ok(())
    }

    /// Stores the outcomes that are final. Returns the retry of the others, and the refusal if the quota has no room.
    pub(super) fn store_outcomes(
        &mut self,
        item: &MapItem,
        end: &ItemEnd,
        results: ItemResults,
    ) -> Result<(Option<Retry>, Option<MapRefusal>), StoreError> {
        let mut retry = self.retry_of(item, end);
        let mut refusal = None;
        for (&index, (status, result)) in item.inputs.iter().zip(results.for_inputs(item.inputs.len())) {
            let result = match &end.cause {
                Some(cause) => error_cause::attach(&result, cause),
                None => result,
            };
            let outcome =
                InputOutcome { run: self.map.run, status, result, activation: end.is_stored.then_some(end.item) };
            match &mut retry {
                Some((next, _)) if !outcome.is_success() => next.inputs.push(index),
                _ => refusal = refusal.or(self.store_outcome(index, &outcome)?),
            }
        }
        Ok((retry.filter(|(next, _)| !next.inputs.is_empty()), refusal))
    }

    /// The item, still empty, that takes the failed inputs of `item`, and when it is due. `None` if failures are final.
    fn retry_of(&self, item: &MapItem, end: &ItemEnd) -> Option<Retry> {
        let policy = self.map.options.retry;
        let mut next = MapItem { retries: item.retries, losses: item.losses, ..MapItem::default() };
        if end.response.status == ActivationStatus::WhiskError && item.losses < MAX_LOSSES {
            next.losses += 1;
            return Some((next, self.now_ms + (LOSS_DELAY_MS << item.losses)));
        }
        if end.response.is_cancelled() || end.is_final || item.retries >= policy.max {
            return None;
        }
        next.retries += 1;
        let due_ms =
            retries::next_attempt(&policy, end.item, next.retries, end.requested_delay_ms, self.now_ms).unix_ms();
        Some((next, due_ms))
    }

    /// Returns the refusal if the quota has no room for it.
    fn store_outcome(&mut self, index: u32, outcome: &InputOutcome) -> Result<Option<MapRefusal>, StoreError> {
        let key = (self.map.id, index);
        let is_rerun = self.map.run > 1;
        let earlier = if is_rerun { apply::get::<MapOutcomes>(&*self.state, &key)? } else { None };
        let freed = earlier.map_or(0, |earlier| charged_bytes(&earlier.result));
        if let Err(refusal) = self.charge_result(charged_bytes(&outcome.result), freed) {
            self.mark_for_rerun(&[index]);
            return Ok(Some(refusal));
        }
        apply::put::<MapOutcomes>(self.state, &key, outcome);
        self.run.pace.record(self.now_ms);
        if outcome.is_success() {
            self.map.progress.succeeded += 1;
            if is_rerun {
                apply::delete::<MapFailures>(self.state, &key);
            }
        } else {
            self.map.progress.failed += 1;
            self.mark_for_rerun(&[index]);
        }
        Ok(None)
    }

    pub(super) fn mark_for_rerun(&mut self, inputs: &[u32]) {
        for index in inputs {
            apply::put::<MapFailures>(self.state, &(self.map.id, *index), &());
        }
    }
}
