//! A bounded part of `./dev chaos`: everything fails for a while, and nothing is lost, doubled or out of order. Nodes that make
//! a mistake are found out.

mod partial;
mod power;

use std::{thread::sleep, time::Duration};

use cluster_tests::{
    chaos::{
        self, Mix, Plan, failover,
        faults::{ALL, Fault},
        rolling, takeover,
    },
    client::Api,
    cluster::{Cluster, UNHURRIED, USUAL, with_config},
    machine,
    network::{Link, Network},
    node::{Options, program},
    wait,
};
use raft_store::mistakes::{Mistake, VARIABLE};
use rustix::process::Signal;
use serde_json::json;

/// Later records are printed as timing findings, which fail only `./dev chaos`.
const RECORDED_WITHIN: Duration = Duration::from_secs(15);

fn plan(seconds: u64, faults: &'static [Fault], like: Options) -> Plan {
    let program = program();
    // Debug builds: a lease or a record may be late for want of a processor.
    Plan {
        program,
        nodes: 3,
        like,
        faults,
        time: Duration::from_secs(seconds),
        stale: 0.2,
        recorded_within: RECORDED_WITHIN,
        seed: whisp_testkit::seed(),
    }
}

fn random_faults(seconds: u64) {
    machine::own_with_disks(move || {
        let report = chaos::run_with(&plan(seconds, ALL, with_config(USUAL)), Mix::WithFlows);
        println!("{report}");
        report.wrong.assert_correct();
    });
}

/// A rolling restart under `requests` at `rate` a second, then `kills` of leaders, then `losses` of nodes with accepted work.
fn restart_and_kill(rate: usize, requests: usize, kills: usize, losses: usize) {
    machine::own(move || {
        let network = Network::new(3);
        let program = program();
        let mut cluster = Cluster::start_on(&network, program, 3, with_config(USUAL));
        let rolling = rolling::restart_all_with(&mut cluster, rate, requests, 0.2, Mix::WithFlows);
        println!("{rolling}");
        rolling.wrong.assert_correct();
        let failover = failover::kill_leaders(&mut cluster, kills);
        println!("{failover}");
        failover.wrong.assert_correct();
        let taken_over = takeover::lose_nodes(&mut cluster, losses, RECORDED_WITHIN);
        println!("{taken_over}");
        taken_over.wrong.assert_correct();
    });
}

/// The leader is paused, killed, stopped and partitioned.
#[test]
fn a_short_run_of_faults_loses_doubles_and_reorders_nothing() {
    random_faults(20);
}

mod slow {
    use cluster_tests::chaos::operator::{self, Step};

    use super::*;

    #[test]
    fn each_slip_of_an_operator_loses_nothing_and_hides_no_outage() {
        take_once(|step| *step < Step::LoseZone);
    }

    #[test]
    fn each_slip_of_an_operator_with_unequal_nodes_loses_nothing() {
        take_once(|step| *step >= Step::LoseZone);
    }

    fn take_once(is_chosen: fn(&Step) -> bool) {
        let steps: Vec<Step> = Step::all().iter().copied().filter(is_chosen).collect();
        let report = operator::run(&operator::Plan {
            program: program(),
            previous: None,
            nodes: 3,
            profile: "default",
            steps: steps.clone(),
            time: Duration::ZERO,
            seed: whisp_testkit::seed(),
        });
        println!("{report}");
        report.wrong.assert_correct();
        assert_eq!(report.rounds.len(), steps.len());
    }

    #[test]
    fn whatever_fails_nothing_is_lost_doubled_or_out_of_order() {
        random_faults(120);
    }

    #[test]
    fn leaders_that_are_killed_and_nodes_that_restart_are_hardly_missed() {
        restart_and_kill(50, 1_000, 10, takeover::CASES);
    }

    /// Searches fault schedules for one in which the checkers report the injected bug. Not every schedule triggers it.
    fn is_found_out(mistake: Mistake, mix: Mix, faults: &'static [Fault], finding: &'static str) {
        let mistake = format!("{mistake:?}");
        machine::own_with_disks(move || {
            let environment = vec![(VARIABLE, mistake.clone())];
            let is_found = (whisp_testkit::seed()..).take(3).any(|seed| {
                let like = Options { environment: environment.clone(), ..with_config(UNHURRIED) };
                let report = chaos::run_with(&Plan { seed, ..plan(30, faults, like) }, mix);
                println!("{report}");
                report.wrong.violations.iter().any(|wrong| wrong.contains(finding))
            });
            assert!(is_found, "{mistake} was not found");
        });
    }

    #[test]
    fn work_of_a_lost_node_that_nobody_takes_over_is_found() {
        is_found_out(Mistake::IgnoresFences, Mix::Actions, &[Fault::Kill], "was accepted and has no record");
    }

    #[test]
    fn an_activation_that_starts_twice_is_found() {
        is_found_out(Mistake::GrantsAllStarts, Mix::Actions, &[Fault::Pause], "started 2 times");
    }

    #[test]
    fn an_old_version_that_runs_after_its_lease_is_found() {
        is_found_out(Mistake::ReadsAfterLease, Mix::Actions, &[Fault::Cut], "was acknowledged");
    }

    #[test]
    fn a_stale_read_of_state_is_found() {
        is_found_out(Mistake::ReadsStateFromFollowers, Mix::WithFlows, &[Fault::Cut], "state: the history");
    }

    #[test]
    fn a_new_node_that_is_stuck_in_the_middle_of_a_snapshot_joins_all_the_same() {
        machine::own(|| {
            let network = Network::new(4);
            let program = program();
            let mut cluster = Cluster::start_on(&network, program, 3, with_config(UNHURRIED));
            let api = cluster.nodes[0].api();
            // More than is kept of the log of `meta`, and more than fits through before the cut.
            let parameter = json!({ "key": "text", "value": "x".repeat(900 << 10) });
            let large = json!({ "exec": { "kind": "nodejs:20", "code": "x" }, "parameters": [parameter] });
            for number in 0..90 {
                api.put(&format!("/actions/large-{number}"), &large).expect(200);
            }
            // Latency keeps the transfer from finishing before the node is paused.
            (1..4)
                .for_each(|other| network.set(4, other, Link { delay: Duration::from_millis(80), ..Link::default() }));
            cluster.launch_on(network.host(4));
            wait::until(Duration::from_secs(60), "a snapshot to be on its way", || {
                cluster.nodes[3].log().contains("receiving a snapshot group=meta")
            });
            // The others miss nothing while it stands still with its connections open, nor while nothing reaches it.
            let small = json!({ "exec": { "kind": "nodejs:20", "code": "x" } });
            let use_others = || {
                for number in 0..15 {
                    let (name, node) = (format!("small-{number}"), &cluster.nodes[number % 3]);
                    api.put(&format!("/actions/{name}?overwrite=true"), &small).expect(200);
                    node.api().invoke(&name, &json!({})).expect(200);
                    let id = node.api().fire(&name, &json!({}));
                    assert_eq!(api.record(&id, Duration::from_secs(30))["response"]["success"], true);
                    sleep(Duration::from_millis(200));
                }
            };
            cluster.nodes[3].signal(Signal::STOP);
            use_others();
            (1..4).for_each(|other| network.set(other, 4, Link { is_cut: true, ..Link::default() }));
            cluster.nodes[3].signal(Signal::CONT);
            use_others();
            // Who joins does not even refuse yet.
            let joining = Api::with_timeout(cluster.nodes[3].address(), "", Duration::from_secs(1));
            let is_ready = joining.request("GET", "//ready", None).is_ok_and(|reply| reply.status == 200);
            assert!(!is_ready, "the cut came too late");
            network.heal();
            cluster.nodes[3].wait_ready();
            assert_eq!(cluster.nodes[3].different_copies(), Vec::<serde_json::Value>::new());
        });
    }

    #[test]
    fn a_removed_node_stays_until_another_has_its_only_copy_of_a_shard() {
        machine::own(|| {
            let network = Network::new(2);
            let program = program();
            let mut cluster = Cluster::start_on(&network, program, 1, with_config(UNHURRIED));
            let api = cluster.nodes[0].api();
            api.put("/actions/echo", &json!({ "exec": { "kind": "nodejs:20", "code": "x" } })).expect(200);
            let increment = |api: &Api, key: &str| {
                api.with_header("Idempotency-Key", key).post(&crate::state::at("n?increment=1"), &json!({})).expect(200)
            };
            let first = increment(&api, "first");
            // More than is kept of the shard's log: the new node hears of the shard's members only with the end of a snapshot.
            let large = json!({ "text": "x".repeat(900 << 10) });
            let ids: Vec<String> = (0..90).map(|_| api.invoke("echo", &large).activation_id()).collect();
            // That takes much longer than the move of all other groups.
            network.set(2, 1, Link { delay: Duration::from_millis(80), ..Link::default() });
            cluster.launch_on(network.host(2)).wait_ready();
            cluster.nodes[1].command(&["node", "remove", "n1"]);
            assert_eq!(cluster.nodes[0].ended(Duration::from_secs(120)).code(), Some(4));

            let snapshot = format!("receiving a snapshot group={}", cluster.shard_of("tester"));
            assert!(cluster.nodes[1].log().contains(&snapshot), "the log was enough");
            cluster.settle();
            assert_eq!(cluster.nodes[1].api().all_activations().len(), ids.len());
            let api = cluster.nodes[1].api();
            assert_eq!((increment(&api, "first"), &increment(&api, "second")["value"]), (first, &json!(2)));
        });
    }

    #[test]
    fn a_rolling_restart_and_a_few_kills_fail_no_request_on_other_nodes() {
        restart_and_kill(25, 300, 2, 1);
    }
}
