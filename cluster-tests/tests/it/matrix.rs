//! P21: each rule holds for every way to run a function.
//!
//! | module | job |
//! | --- | --- |
//! | `function` | the function under test, and the canaries that it is given |
//! | `tenant` | a namespace with its keys |
//! | `ways` | the rows: how an input reaches the function, and how the manual counts its outcome |
//! | `rules` | the columns |
//! | `readers` | collects and searches everything that a role can read |
//!
//! Each way has a namespace of its own. A new way or rule needs only its variant, because the matches are exhaustive.

mod function;
mod readers;
mod rules;
mod tenant;
mod ways;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Mutex,
    thread,
    time::Duration,
};

use cluster_tests::{
    cluster::RELAXED,
    node::{Options, TestNode, program},
};

use self::{function::Setup, rules::Rule, tenant::Tenant, ways::Way};

const TIMEOUT: Duration = Duration::from_secs(60);
/// So many ways run at once. Their containers fit the node, so that none is evicted between two callers.
const THREADS: usize = 6;

fn options() -> Options {
    let encryption = "[parameter_storage]\ncurrent = 'aes-128'\nkeys = { aes-128 = 'ra1V6AfOYAv0jCzEdufIFA==' }\n";
    Options { memory: "4GB", config: format!("{RELAXED}\n{encryption}"), ..Options::default() }
}

/// Sends all requests to the first of `nodes`, and reports every cell that fails.
fn check_matrix(nodes: &[TestNode], setup: Setup) {
    let (ways, failures) = (Mutex::new(Way::ALL.into_iter()), Mutex::new(Vec::new()));
    let next_way = || ways.lock().unwrap().next();
    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                while let Some(way) = next_way() {
                    let failed = check_row(nodes, setup, way);
                    failures.lock().unwrap().extend(failed);
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{} cells have failed:\n{}", failures.len(), failures.join("\n"));
}

fn check_row(nodes: &[TestNode], setup: Setup, way: Way) -> Vec<String> {
    let mut tenant = Tenant::create(nodes, setup, way);
    rules::fail_for_three_callers(&mut tenant);
    let mut failures = Vec::new();
    for rule in Rule::ALL {
        if let Some(reason) = rule.exemption(way) {
            println!("{way:?} x {rule:?} does not apply. {reason}");
        } else if let Err(panic) = catch_unwind(AssertUnwindSafe(|| rule.check(&mut tenant))) {
            let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
            let message = message.unwrap_or_default();
            failures.push(format!("{way:?} x {rule:?}: {message:.600}"));
        }
    }
    failures
}

#[test]
fn each_rule_holds_for_every_way_to_run_a_function() {
    check_matrix(&[TestNode::start(program(), options())], Setup::Plain);
}

mod slow {
    use super::*;

    #[test]
    fn each_rule_holds_for_forks() {
        check_matrix(&[TestNode::start(program(), options())], Setup::Forks);
    }

    #[test]
    fn each_rule_holds_in_shared_containers() {
        check_matrix(&[TestNode::start(program(), options())], Setup::SharedContainers);
    }

    mod docker {
        use whisp_testkit::images::{Engine, Image};

        use super::*;

        #[test]
        fn each_rule_holds_in_docker() {
            let Some(engine) = Engine::find() else { return };
            let image = Image::nodejs(engine);
            let (containers, _folder) = crate::docker::config_with(&image, "", 0);
            let config = format!("{}{containers}", options().config);
            let node = TestNode::start(program(), Options { backend: "docker", config, ..options() });
            check_matrix(&[node], Setup::Docker);
        }
    }

    mod cluster {
        use cluster_tests::cluster::Cluster;

        use super::*;
        use crate::cluster::fixture::join_with;

        #[test]
        fn each_rule_holds_for_calls_that_are_forwarded() {
            let mut cluster = Cluster::start_like(program(), 1, options());
            join_with(&mut cluster, &[("WHISP_TAGS", function::PEER_TAG)]);
            cluster.settle();
            check_matrix(&cluster.nodes, Setup::OnPeer);
        }
    }
}
