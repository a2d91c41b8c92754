//! The model test: seeded histories of operations on one node, compared with an independent model of accepted work.
//! `docs/internals/model-test.md` explains how to replay a history and how to add a feature.
//!
//! | Module | Job |
//! | --- | --- |
//! | [`operation`] | The operations of a history |
//! | [`generator`] | A history from a seed |
//! | [`model`] | The allowed answers to an operation, and its effect |
//! | [`entities`] | The model of names, versions and parameters |
//! | [`execution`] | The model of one piece of work |
//! | [`ordering`] | The model of ordering keys |
//! | [`driver`] | Performs operations on the node |
//! | [`observation`] | Reads the node's state |
//! | [`checks`] | Compares that with the model |
//! | [`apps`] | The same for an app's rollouts, tasks and workers |
//! | [`keys`] | The same for debounced calls and the rates of ordering keys |
//! | [`maps`] | The same for maps and their versions |

mod apps;
mod checks;
mod driver;
mod entities;
mod execution;
mod generator;
mod keys;
mod maps;
mod model;
mod observation;
mod operation;
mod ordering;

use std::collections::BTreeSet;

use cluster_tests::node::TestNode;

use crate::{
    checks::Violation,
    driver::{Driver, start_node},
    model::{Model, Profile},
    operation::Operation,
};

const GATE_HISTORIES: u64 = 4;

#[test]
fn generated_histories_match_the_model() {
    assert_histories_match(Profile::Unordered, whisp_testkit::seed(), GATE_HISTORIES);
}

#[test]
fn ordered_histories_match_the_model() {
    assert_histories_match(Profile::Ordered, whisp_testkit::seed(), GATE_HISTORIES);
}

mod slow {
    use super::*;

    const HISTORIES: u64 = 60;
    const ORDERED_HISTORIES: u64 = 20;

    #[test]
    fn many_generated_histories_match_the_model() {
        assert_histories_match(Profile::Unordered, whisp_testkit::seed() + GATE_HISTORIES, HISTORIES);
    }

    #[test]
    fn many_ordered_histories_match_the_model() {
        assert_histories_match(Profile::Ordered, whisp_testkit::seed() + GATE_HISTORIES, ORDERED_HISTORIES);
    }

    /// The histories are those of the other tests with the default seed, which pass without the regression.
    fn assert_is_found(profile: Profile, regression: &str) {
        let mut node = start_node(profile, Some(regression));
        let histories = if profile == Profile::Ordered { ORDERED_HISTORIES } else { HISTORIES };
        let violation = (1..=GATE_HISTORIES + histories).find_map(|seed| run_history(&mut node, profile, seed).err());
        println!("{}", violation.unwrap_or_else(|| panic!("no history finds {regression}")));
    }

    macro_rules! regressions {
        ($profile:expr; $($test:ident: $regression:literal,)*) => {$(
            #[test]
            fn $test() {
                assert_is_found($profile, $regression);
            }
        )*};
    }

    // The variants of `raft_store::mistakes::Mistake`.
    regressions! {
        Profile::Unordered;
        ending_a_flow_at_a_missing_step_is_found: "EndsFlowAtMissingStep",
        keeping_the_first_decision_is_found: "KeepsFirstDecision",
        ignoring_the_backlog_limit_is_found: "IgnoresBacklogLimit",
        running_for_deleted_users_is_found: "RunsForDeletedUsers",
        redriving_the_same_version_is_found: "RedrivesSameVersion",
        redriving_a_deleted_version_is_found: "RedrivesDeletedVersion",
        cancelling_only_the_named_attempt_is_found: "CancelsOnlyNamedAttempt",
        tying_feed_work_to_its_user_is_found: "TiesFeedWorkToUser",
        checking_only_the_outer_role_is_found: "ChecksOnlyOuterRole",
        keeping_old_secrets_is_found: "KeepsOldSecrets",
    }

    regressions! {
        Profile::Ordered;
        releasing_an_ordering_key_at_a_retry_is_found: "RetryReleasesOrderingKey",
        releasing_an_ordering_key_at_a_step_is_found: "StepReleasesOrderingKey",
        dropping_arguments_that_equal_defaults_is_found: "DropsArgumentsEqualToDefaults",
    }
}

fn assert_histories_match(profile: Profile, first_seed: u64, count: u64) {
    let mut node = start_node(profile, None);
    for seed in first_seed..first_seed + count {
        run_history(&mut node, profile, seed).unwrap_or_else(|violation| panic!("{violation}"));
    }
}

/// Runs the history of `seed` in new namespaces. A violation includes the seed and the operations so far.
fn run_history(node: &mut TestNode, profile: Profile, seed: u64) -> Result<(), Violation> {
    let mut run = Run {
        driver: Driver::new(node, seed),
        model: Model::new(profile),
        verified: BTreeSet::new(),
        log: vec![format!("the history of WHISP_TEST_SEED={seed}:")],
    };
    run.execute(&generator::history(profile, seed)).map_err(|violation| format!("{}\n{violation}", run.log.join("\n")))
}

struct Run<'a> {
    driver: Driver<'a>,
    model: Model,
    verified: BTreeSet<operation::Index>,
    log: Vec<String>,
}

impl Run<'_> {
    fn execute(&mut self, history: &[Operation]) -> Result<(), Violation> {
        for (index, operation) in history.iter().enumerate() {
            if index == generator::SETUP_LENGTH {
                self.driver.create_rules(self.model.profile);
            }
            self.step(index, operation)?;
        }
        let mut index = history.len();
        while let Some(operation) = self.model.next_cleanup() {
            self.step(index, &operation)?;
            index += 1;
        }
        // Ended work must not have changed since it was verified.
        checks::settle(&mut self.model, &self.driver, &mut BTreeSet::new())?;
        checks::starts_were_in_order(&self.model, &self.driver)?;
        checks::nothing_else_happened(&self.model, &self.driver)
    }

    fn step(&mut self, index: operation::Index, operation: &Operation) -> Result<(), Violation> {
        self.log.push(format!("{index:4} {operation:?}"));
        let line = self.log.last_mut().expect("a line");
        // The node may have taken another allowed path than the generator assumed.
        let Some(allowed) = self.model.statuses(operation) else {
            line.push_str(" skipped");
            return Ok(());
        };
        let reply = self.driver.perform(index, operation, &self.model);
        line.push_str(&format!(" -> {}", reply.status));
        if !allowed.contains(&reply.status) {
            return Err(format!("the status must be one of {allowed:?}: {}", reply.text));
        }
        self.model.apply(index, operation, reply.status);
        if let Operation::Redrive(work, _) = operation {
            // The dead letter must be gone after a 202, and must remain otherwise.
            self.verified.remove(work);
        }
        checks::settle(&mut self.model, &self.driver, &mut self.verified)
    }
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log.join("\n"));
        }
    }
}
