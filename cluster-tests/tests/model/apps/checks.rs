//! Compares the app with the model.

use std::{
    fmt::Debug,
    thread::sleep,
    time::{Duration, Instant},
};

use super::{
    driver::{Driver, Journal},
    model::Model,
};
use crate::{checks::Violation, driver::TIMEOUT, operation::Index};

const POLL_INTERVAL: Duration = Duration::from_millis(15);
const SERVER: &str = "web ";
const WORKER_TRIAL: &str = "worker.0 ";

/// Waits until the app is in the model's state. Meanwhile nothing else may start, and requests must be answered as
/// before the operation or as after it.
pub fn settle(model: &Model, driver: &mut Driver, earlier_answer: Option<Index>) -> Result<(), Violation> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let journal = driver.journal();
        check_starts(model, &journal)?;
        let outcome = compare(model, driver, &journal);
        let answer = driver.visit();
        let is_from = |version: Option<Index>| answer.as_ref().ok() == version.as_ref();
        let is_allowed = is_from(model.answer()) || (outcome.is_err() && is_from(earlier_answer));
        if !is_allowed {
            return Err(format!("a request got {answer:?} instead of {:?}", model.answer()));
        }
        if outcome.is_ok() || Instant::now() > deadline {
            return outcome;
        }
        sleep(POLL_INTERVAL);
    }
}

fn check_starts(model: &Model, journal: &Journal) -> Result<(), Violation> {
    let is_released = |process: &String| checked_version(process).is_some_and(|it| model.released.contains(it));
    match without(&journal.started, &model.starts).into_iter().find(|process| !is_released(process)) {
        Some(process) => Err(format!("`{process}` must not have started, or not again")),
        None => Ok(()),
    }
}

/// The version of a process that may run before its promotion.
fn checked_version(process: &str) -> Option<&str> {
    process.strip_prefix(SERVER).or_else(|| Some(process.strip_prefix(WORKER_TRIAL)?.rsplit_once(' ')?.0))
}

fn compare(model: &Model, driver: &mut Driver, journal: &Journal) -> Result<(), Violation> {
    let rollout = driver.rollout();
    if rollout["state"].as_str() != model.rollout_state() {
        return Err(format!("the rollout must be {:?}: {rollout}", model.rollout_state()));
    }
    let attempts = model.tasks.keys().map(|name| (*name, "running")).chain(model.ended.iter().copied());
    let attempts: Vec<_> = attempts.map(|(name, state)| (name, state.to_owned())).collect();
    same("tasks", &driver.attempts(), &attempts)?;

    if let Some(process) = without(&model.starts, &journal.started).first() {
        return Err(format!("`{process}` has not started"));
    }
    // Servers start on demand, so their number is open.
    let (mut running, servers) = (journal.running.clone(), model.servers());
    running.retain(|process| process.strip_prefix(SERVER).is_none_or(|version| !servers.contains(version)));
    let expected: Vec<_> = model.tasks.values().map(|task| &task.process).chain(&model.workers).cloned().collect();
    same("running processes", &running, &expected)
}

fn same<T: PartialEq + Debug>(what: &str, observed: &[T], expected: &[T]) -> Result<(), Violation> {
    let (excess, missing) = (without(observed, expected), without(expected, observed));
    if excess.is_empty() && missing.is_empty() {
        return Ok(());
    }
    Err(format!("the {what} include {excess:?} and lack {missing:?}"))
}

/// The difference of two multisets.
fn without<'a, T: PartialEq>(all: &'a [T], removed: &[T]) -> Vec<&'a T> {
    let mut rest = Vec::from_iter(all);
    for item in removed {
        if let Some(position) = rest.iter().position(|other| *other == item) {
            rest.remove(position);
        }
    }
    rest
}
