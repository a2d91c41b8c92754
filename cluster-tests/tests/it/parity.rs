//! P22: an optimization changes no answer.
//!
//! | module | job |
//! | --- | --- |
//! | `function` | the functions under test, whose code is in `inputs/parity/` |
//! | `optimization` | how each optimization is turned on, and how a run shows that it was in effect |
//! | `run` | calls a function from several callers at once, on a node of its own |
//!
//! A function answers each call with the results of its *probes*, such as a connection or a scan for plug-ins. Those of
//! a plain run are the oracle.

mod function;
mod optimization;
mod run;

use std::collections::{BTreeSet, HashSet};

use cluster_tests::servers;

use self::{function::Function, optimization::Optimization, run::Run};

/// Reports every cell that fails.
fn check_parity(function: Function, optimizations: &[Optimization]) {
    let plain = Run::of(function, None);
    let mut failures = BTreeSet::from_iter(faults(&plain, &plain).iter().map(|fault| format!("Plain x {fault}")));
    for &optimization in optimizations {
        let run = Run::of(function, Some(optimization));
        let mut found = faults(&run, &plain);
        if optimization.calls_affected(&plain) != 0 {
            found.push("effect: the plain run has it too".to_owned());
        }
        let (affected, expected) = (optimization.calls_affected(&run), optimization.calls_to_affect(function));
        if affected != expected {
            found.push(format!("effect: seen in {affected} calls instead of {expected}"));
        }
        failures.extend(found.iter().map(|fault| format!("{optimization:?} x {fault}")));
    }
    let failures = Vec::from_iter(failures);
    assert!(failures.is_empty(), "{function:?} has failed in these cells:\n{}", failures.join("\n"));
}

/// Compares each call of `run` with the first call of the same round in `oracle`.
fn faults(run: &Run, oracle: &Run) -> Vec<String> {
    let mut faults = Vec::new();
    for (calls, oracle_calls) in run.rounds.iter().zip(&oracle.rounds) {
        for call in calls {
            let Some(probes) = call.probes() else {
                faults.push(format!("call: {} {:?}", call.record["response"], call.logs()));
                continue;
            };
            for (name, expected) in oracle_calls[0].probes().unwrap_or_default() {
                let answer = &probes[&name];
                if answer.get("failed").or(answer.get("error")).is_some() {
                    faults.push(format!("{name}: {answer}"));
                } else if *answer != expected {
                    faults.push(format!("{name}: {answer} instead of {expected}"));
                }
            }
        }
    }
    let numbers = Vec::from_iter(run.calls().filter_map(|call| call.result()["random"].as_array()).flatten());
    if numbers.iter().collect::<HashSet<_>>().len() != numbers.len() {
        faults.push(format!("random numbers: some repeat in {numbers:?}"));
    }
    faults
}

#[test]
fn nodejs_answers_alike_when_prewarmed_or_paused() {
    check_parity(Function::NodeJs, &[Optimization::Prewarming, Optimization::Pause]);
}

#[test]
fn python_answers_alike_in_forks() {
    check_parity(Function::Python, &[Optimization::Fork]);
}

#[test]
fn java_answers_alike_with_a_class_archive() {
    let Some(_) = servers::program("javac").and(servers::program("mvn")) else { return };
    check_parity(Function::Java, &[Optimization::ClassArchive]);
}

#[test]
fn a_connection_of_the_top_level_serves_one_caller() {
    check_parity(Function::PythonWithConnection, &[Optimization::Fork]);
}

mod slow {
    use super::*;

    #[test]
    fn nodejs_answers_alike_with_a_compile_cache() {
        check_parity(Function::BuiltNodeJs, &[Optimization::CompileCache]);
    }

    #[test]
    fn python_answers_alike_when_prewarmed_or_paused() {
        check_parity(Function::Python, &[Optimization::Prewarming, Optimization::Pause]);
    }

    #[test]
    fn java_answers_alike_when_paused() {
        let Some(_) = servers::program("javac").and(servers::program("mvn")) else { return };
        check_parity(Function::Java, &[Optimization::Pause]);
    }

    #[test]
    fn a_database_of_the_top_level_serves_one_caller() {
        check_parity(Function::PythonWithDatabase, &[Optimization::Fork]);
    }

    #[test]
    fn a_download_of_the_top_level_costs_a_fork_no_memory() {
        check_parity(Function::PythonWithDownload, &[Optimization::Fork]);
    }
}
