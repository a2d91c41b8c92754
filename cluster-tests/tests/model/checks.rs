//! Compares the node with the model.

use std::{
    collections::{BTreeMap, BTreeSet},
    thread::sleep,
    time::{Duration, Instant},
};

use serde_json::json;

use crate::{
    driver::{Driver, TIMEOUT},
    execution::{Execution, Outcome, Record, State},
    model::{Model, Work},
    observation::{Observation, Progress},
    operation::Index,
};

/// A description of how the node differs from the model.
pub type Violation = String;

/// Waits until each piece of work is in a state that the model allows, and drops the executions that this rules out.
/// Work then stays in an allowed state until the next operation.
///
/// `verified` holds the ended work that needs no further check.
pub fn settle(model: &mut Model, driver: &Driver, verified: &mut BTreeSet<Index>) -> Result<(), Violation> {
    let deadline = Instant::now() + TIMEOUT;
    let mut unsettled: Vec<Index> = model.work.keys().copied().filter(|index| !verified.contains(index)).collect();
    let mut interval = Duration::from_millis(4);
    while !unsettled.is_empty() {
        let observation = driver.observe();
        for index in std::mem::take(&mut unsettled) {
            // What ordered work may do depends on where its predecessors settle.
            if model.earlier_work(model.work[&index].key, index).any(|(earlier, _)| unsettled.contains(earlier)) {
                unsettled.push(index);
                continue;
            }
            model.follow_predecessors(index);
            let work = model.work.get_mut(&index).expect("known work");
            let seen = View::observed(&observation, &driver.ids[&index]);
            let is_stable = match &seen.progress {
                // A blocking call commits its records in the background.
                Progress::Ended => !work.is_blocking,
                Progress::Running { code } => model.closed_gates.contains(code),
                Progress::Backoff { .. } => true,
                Progress::Queued { .. } | Progress::Changing => false,
            };
            let matches = |execution: &Execution| {
                let expected = View::expected(execution);
                let orphans =
                    if execution.has_orphans { View::results(&observation, None) } else { View::of(Progress::Ended) };
                expected.progress == seen.progress
                    && completes(&expected.records, &seen.records, &orphans.records)
                    && completes(&expected.dead_letters, &seen.dead_letters, &orphans.dead_letters)
            };
            if work.executions.iter().any(matches) {
                // Queued work may still be rejected at any time.
                if !matches!(seen.progress, Progress::Queued { .. }) {
                    work.executions.retain(matches);
                }
                verified.extend(work.has_ended().then_some(index));
            } else if is_stable || Instant::now() > deadline {
                let allowed: String =
                    work.executions.iter().map(|one| format!("allowed: {}", View::expected(one))).collect();
                let errors = observation.errors_of(&driver.ids[&index]).join("\n    ");
                return Err(format!("work {index} differs\nobserved: {seen}{allowed}its errors:\n    {errors}"));
            } else {
                unsettled.push(index);
            }
        }
        if !unsettled.is_empty() {
            sleep(interval);
            interval = (interval * 3 / 2).min(Duration::from_millis(100));
        }
    }
    Ok(())
}

/// After all work has ended: no code started twice, and every start, record and dead letter belongs to known work.
pub fn nothing_else_happened(model: &Model, driver: &Driver) -> Result<(), Violation> {
    let observation = driver.observe();
    let mut started = BTreeSet::new();
    for (id, code) in observation.starts() {
        if !started.insert(id) {
            return Err(format!("the activation {id} started twice"));
        }
        if !observation.records().contains_key(id) {
            return Err(format!("the activation {id} started the code {code} and has no record"));
        }
    }
    let orphans = View::results(&observation, None);
    let has_orphans = !orphans.records.is_empty() || !orphans.dead_letters.is_empty();
    if has_orphans && !model.work.values().any(Work::may_have_orphans) {
        return Err(format!("these belong to no accepted work: {orphans}"));
    }
    Ok(())
}

/// After all work has ended: each code's log of starts has the work of one key in the order of its acceptance. This
/// covers the work that ran between two observations.
pub fn starts_were_in_order(model: &Model, driver: &Driver) -> Result<(), Violation> {
    let observation = driver.observe();
    let mut latest = BTreeMap::new();
    for (id, code) in observation.starts() {
        let owner = observation.owner(id);
        if let Some((index, work)) = model.work.iter().find(|(index, _)| owner == Some(driver.ids[index].as_str()))
            && let Some(key) = work.key
            && let Some(previous) = latest.insert((key, code), index)
            && previous > index
        {
            return Err(format!("work {index} started the code {code} after work {previous}, and both have {key:?}"));
        }
    }
    Ok(())
}

/// The visible part of an execution. Records and dead letters are compared once the work has ended, because only then
/// do the records of its flows link them to it.
struct View {
    progress: Progress,
    records: Vec<Record>,
    dead_letters: Vec<String>,
}

impl View {
    fn expected(execution: &Execution) -> Self {
        let progress = match &execution.state {
            State::Queued(step) => Progress::Queued {
                action: step.target.name().to_owned(),
                is_first: execution.flows.is_empty() && step.attempt == 1,
            },
            State::Running { code, .. } => Progress::Running { code: *code },
            State::Backoff(step) => Progress::Backoff { action: step.target.name().to_owned() },
            State::Ended => {
                let dead_letters = execution.dead_letters.iter().map(|one| one.step.target.name().to_owned()).collect();
                return Self { progress: Progress::Ended, records: execution.records.clone(), dead_letters };
            }
        };
        Self::of(progress)
    }

    fn observed(observation: &Observation, work: &str) -> Self {
        match observation.progress(work) {
            Progress::Ended => Self::results(observation, Some(work)),
            progress => Self::of(progress),
        }
    }

    fn results(observation: &Observation, work: Option<&str>) -> Self {
        let records = observation.records_of(work);
        let dead_letters = observation.dead_letters_of(work).into_iter().map(|(_, action)| action).collect();
        Self { progress: Progress::Ended, records, dead_letters }
    }

    fn of(progress: Progress) -> Self {
        Self { progress, records: Vec::new(), dead_letters: Vec::new() }
    }
}

impl std::fmt::Display for View {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(formatter, "{:?}", self.progress)?;
        for Record { action, code, outcome } in &self.records {
            let outcome = match outcome {
                Outcome::Success(result) => json!(result).to_string(),
                other => format!("{other:?}"),
            };
            writeln!(formatter, "    record of {action}, code {code:?}: {outcome}")?;
        }
        self.dead_letters.iter().try_for_each(|action| writeln!(formatter, "    dead letter of {action}"))
    }
}

/// Is `expected`, in any order, all of `own` and some of `orphans`?
fn completes<T: PartialEq>(expected: &[T], own: &[T], orphans: &[T]) -> bool {
    let count = |list: &[T], item: &T| list.iter().filter(|other| *other == item).count();
    let is_covered =
        |item| (count(own, item)..=count(own, item) + count(orphans, item)).contains(&count(expected, item));
    expected.iter().chain(own).all(is_covered)
}
