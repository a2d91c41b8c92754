//! Chooses operations. It prefers those that are accepted, and those that meet a rollout or a running process.

use rand::{Rng, rngs::StdRng, seq::IndexedRandom};

use super::{
    model::Model,
    operation::{Fate, Operation, TaskName},
};

/// These many always find memory.
const MAX_TASKS: usize = 4;
const MAX_WORKERS: usize = 3;

pub fn next(model: &Model, random: &mut StdRng) -> Operation {
    let candidates = candidates(model, random);
    let weight = |&(frequency, operation): &(u32, Operation)| match model.status(operation) {
        ..300 => frequency * 5,
        _ if matches!(operation, Operation::RedriveOrphan(_)) => frequency * 5,
        _ => frequency.min(3),
    };
    candidates.choose_weighted(random, weight).expect("a possible operation").1
}

/// Operations with their relative frequencies, which are 0 for those that the model does not define now.
fn candidates(model: &Model, random: &mut StdRng) -> Vec<(u32, Operation)> {
    let app = &model.app;
    let when = |is_defined: bool, frequency: u32| if is_defined { frequency } else { 0 };
    let [release, server, fate] =
        [0.3, 0.2, 0.5].map(|p| if random.random_bool(p) { Fate::Fails } else { Fate::Succeeds });
    let deploy = Operation::Deploy {
        release: random.random_bool(0.7).then_some(release),
        server,
        has_worker: random.random_bool(0.85),
        is_canary: app.stable.is_some() && random.random_bool(0.3),
    };
    let is_in_rollout = app.rollout.is_some();
    let has_candidate = app.canary.is_some() || (is_in_rollout && app.stable.is_some());
    let can_scale = app.stable.as_ref().is_none_or(|stable| stable.has_worker);
    let mut candidates = vec![
        (16, deploy),
        (4, Operation::SetVariables { server }),
        (3, Operation::Restart),
        (6, Operation::Rollback),
        (when(is_in_rollout, 30), Operation::Proceed),
        (2, Operation::CancelRollout),
        (when(has_candidate, 8), Operation::Promote),
        (when(has_candidate, 6), Operation::Abort),
        (when(is_in_rollout, 3), Operation::Update),
        (if model.tasks.values().any(|task| task.retries > 0) { 5 } else { 1 }, Operation::Delete),
        (when(can_scale, if app.scale == 0 { 16 } else { 3 }), Operation::Scale(random.random_range(0..=MAX_WORKERS))),
        (when(model.tasks.len() < MAX_TASKS, 6), Operation::Run { fate, retries: random.random_bool(0.3).into() }),
        (2, Operation::Schedule),
        (2, Operation::Unschedule),
        (3, Operation::RotateSecret),
        (if is_in_rollout { 3 } else { 1 }, Operation::Crash),
    ];
    candidates.extend(model.orphans.iter().map(|&name| (3, Operation::RedriveOrphan(name))));
    for &name in model.tasks.keys() {
        candidates.push((2, Operation::CancelTask(name)));
        if let TaskName::Run(index) = name {
            candidates.push((3, Operation::EndTask(index)));
        }
    }
    candidates
}
