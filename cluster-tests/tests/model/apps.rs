//! Histories of one app: its rollouts, tasks, schedule and workers. The modules have the jobs of their namesakes in the
//! crate's root, but this model allows exactly one state after each operation.

mod checks;
mod driver;
mod generator;
mod model;
mod operation;

use cluster_tests::node::TestNode;
use rand::{SeedableRng, rngs::StdRng};

use self::{
    driver::{Driver, start_node},
    model::Model,
    operation::Operation,
};
use crate::{checks::Violation, operation::Index};

const LENGTH: usize = 80;

#[test]
fn a_generated_history_matches_the_model() {
    assert_histories_match(whisp_testkit::seed(), 1);
}

mod slow {
    use super::*;

    const HISTORIES: u64 = 15;

    #[test]
    fn many_generated_histories_match_the_model() {
        assert_histories_match(whisp_testkit::seed() + 1, HISTORIES);
    }

    /// The histories are those of the two other tests with the default seed, which pass without the regression.
    fn assert_is_found(regression: &str) {
        let mut node = start_node(Some(regression));
        let violation = (1..=1 + HISTORIES).find_map(|seed| run_history(&mut node, seed).err());
        println!("{}", violation.unwrap_or_else(|| panic!("no history finds {regression}")));
    }

    #[test]
    fn ignoring_a_failed_release_is_found() {
        assert_is_found("IgnoresFailedRelease");
    }

    #[test]
    fn serving_the_newest_version_is_found() {
        assert_is_found("ServesNewestVersion");
    }

    #[test]
    fn ignoring_incarnations_is_found() {
        assert_is_found("IgnoresIncarnations");
    }

    #[test]
    fn keeping_replaced_workers_is_found() {
        assert_is_found("KeepsReplacedWorkers");
    }
}

fn assert_histories_match(first_seed: u64, count: u64) {
    let mut node = start_node(None);
    for seed in first_seed..first_seed + count {
        run_history(&mut node, seed).unwrap_or_else(|violation| panic!("{violation}"));
    }
}

/// Runs the history of `seed` in a new namespace. It ends by deleting the app, after which nothing may run.
fn run_history(node: &mut TestNode, seed: u64) -> Result<(), Violation> {
    let (mut driver, mut model) = (Driver::new(node, seed), Model::default());
    let mut random = StdRng::seed_from_u64(seed);
    let mut log = format!("the app's history of WHISP_TEST_SEED={seed}:\n");
    for index in 1..=LENGTH {
        let operation = if index < LENGTH { generator::next(&model, &mut random) } else { Operation::Delete };
        log.push_str(&format!("{index:4} {operation:?} -> {}\n", model.status(operation)));
        step(&mut driver, &mut model, index, operation).map_err(|violation| format!("{log}{violation}"))?;
    }
    Ok(())
}

fn step(driver: &mut Driver, model: &mut Model, index: Index, operation: Operation) -> Result<(), Violation> {
    let (status, earlier_answer) = (model.status(operation), model.answer());
    let reply = driver.perform(index, operation, model);
    let is_still_stopping = matches!(operation, Operation::CancelTask(_)) && reply.status == 202;
    if reply.status != status && !is_still_stopping {
        return Err(format!("the status is {}: {}", reply.status, reply.text));
    }
    if status < 300 {
        let body: serde_json::Value = serde_json::from_str(&reply.text).unwrap_or_default();
        model.apply(index, operation, body["version"].as_str().unwrap_or_default());
    }
    checks::settle(model, driver, earlier_answer)
}
