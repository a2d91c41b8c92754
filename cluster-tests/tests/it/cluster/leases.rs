//! Read leases and sessions on real nodes: what must not happen while one runs, and that it would be seen if it did.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use cluster_tests::{
    client::Api,
    cluster::{Cluster, UNHURRIED, with_config},
    machine,
    network::{Link, Network},
    node::{Options, program},
};
use raft_store::mistakes::{Mistake, VARIABLE};
use rustix::process::Signal;
use serde_json::{Value, json};

/// Leases of 9 s: whatever a slow machine does between two steps of a test, they run.
const LONG_LEASES: &str = r#"
[raft]
shards = 4
meta = { heartbeat = "100ms", election_min = "9s", election_max = "10s" }
shard = { heartbeat = "250ms", election_min = "1s", election_max = "2s" }
"#;
/// The same for a node that wants to lead as soon as it hears nobody.
const EAGER: &str = r#"
[raft]
shards = 4
meta = { heartbeat = "100ms", election_min = "400ms", election_max = "800ms" }
shard = { heartbeat = "250ms", election_min = "1s", election_max = "2s" }
"#;
/// Longer than all leases, and until another leads.
const WRITTEN: Duration = Duration::from_secs(60);
const CUT: Link = Link { is_cut: true, loss: 0.0, delay: Duration::ZERO };

fn long_leases(mistake: Option<Mistake>) -> Options {
    let environment = mistake.map(|mistake| (VARIABLE, format!("{mistake:?}"))).into_iter().collect();
    Options { environment, ..with_config(LONG_LEASES) }
}

/// Runs `test` with three nodes like `like`, on a network of four hosts.
fn with_nodes(like: Options, test: impl FnOnce(&Network, &mut Cluster) + Send + 'static) {
    machine::own(move || {
        let network = Network::new(4);
        let mut cluster = Cluster::start_on(&network, program(), 3, like);
        write(&cluster.nodes[0].api());
        test(&network, &mut cluster);
    });
}

/// Stores the action anew, as often as it takes, and returns its version.
fn write(api: &Api) -> Value {
    let body = json!({ "exec": { "kind": "nodejs:20", "code": "x" } });
    let began = Instant::now();
    loop {
        match api.request("PUT", "/actions/work?overwrite=true", Some(&body)) {
            Ok(reply) if reply.status == 200 => return reply.json()["version"].clone(),
            _ => assert!(began.elapsed() < WRITTEN, "nobody took a write for {WRITTEN:?}"),
        }
        sleep(Duration::from_millis(20));
    }
}

/// Does `api` run another version than `written` without a word?
fn runs_another(api: &Api, written: &Value) -> bool {
    let reply = api.invoke("work", &json!({}));
    let is_stale = reply.headers.contains_key("x-whisp-stale");
    let used = reply.expect(200)["version"].clone();
    println!("{written} was written, {used} ran{}", if is_stale { " as perhaps out of date" } else { "" });
    used != *written && !is_stale
}

/// Node 4 has a lease and hears nothing more. Then its leader hands over.
fn hand_over(network: &Network, cluster: &mut Cluster) -> bool {
    cluster.launch_on(network.host(4)).wait_ready();
    let api = cluster.nodes[3].api();
    // All it takes to run the action again without others.
    assert!(!runs_another(&api, &write(&api)));
    let leader = cluster.leader_of("meta").expect("somebody leads");
    assert!(leader < 3, "the fourth node does not vote");
    (1..4).for_each(|other| {
        network.set(other, 4, CUT);
        network.set(4, other, CUT);
    });
    cluster.nodes[leader].signal(Signal::TERM);
    let written = write(&cluster.nodes[(leader + 1) % 3].api());
    runs_another(&api, &written)
}

/// One of the two that the leader hears starts again, and hears only the other, which wants to lead.
fn restart_voter(network: &Network, cluster: &mut Cluster) -> bool {
    let leader = cluster.leader_of("meta").expect("somebody leads");
    let (eager, voter) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.nodes[eager].stop();
    cluster.nodes[eager].configure(EAGER);
    cluster.nodes[eager].set_environment(vec![(VARIABLE, format!("{:?}", Mistake::HasOtherTimers))]);
    cluster.nodes[eager].start_again();
    let api = cluster.nodes[leader].api();
    assert!(!runs_another(&api, &write(&api)));
    assert_eq!(cluster.leader_of("meta"), Some(leader), "another leads too early");
    cluster.nodes[voter].kill();
    [eager, voter].into_iter().for_each(|other| {
        network.set(leader + 1, other + 1, CUT);
        network.set(other + 1, leader + 1, CUT);
    });
    cluster.nodes[voter].launch();
    let written = write(&cluster.nodes[eager].api());
    runs_another(&api, &written)
}

/// Nor does the next leader hear of what it thought meanwhile.
#[test]
fn a_leader_that_hears_nobody_gives_up_nobody() {
    with_nodes(with_config(UNHURRIED), |network, cluster| {
        let leader = cluster.leader_of("meta").expect("somebody leads");
        let lost = cluster.nodes[leader].status()["node"].clone();
        let others = |cluster: &Cluster| -> Vec<Value> {
            let sessions = cluster.nodes[(leader + 1) % 3].status()["sessions"].take();
            sessions.as_array().into_iter().flatten().filter(|one| one["node"] != lost).cloned().collect()
        };
        let before = others(cluster);
        assert_eq!(before.len(), 2);
        (1..4).filter(|other| *other != leader + 1).for_each(|other| {
            network.set(other, leader + 1, CUT);
            network.set(leader + 1, other, CUT);
        });
        // It thinks that it leads and that the others are lost, and nobody thinks yet that it is.
        sleep(Duration::from_millis(3_300));
        network.heal();
        sleep(Duration::from_secs(4));
        assert_eq!(others(cluster), before);
    });
}

mod slow {
    use super::*;

    /// The `election_max` of [`LONG_LEASES`], for which a node is silent after a restart with shorter timers.
    const SILENCE: Duration = Duration::from_secs(10);

    /// Both followers restart with short timers, and after `pause` they no longer hear the leader, which has long ones.
    fn shorten_timers(network: &Network, cluster: &mut Cluster, mistake: Option<Mistake>, pause: Duration) -> bool {
        let leader = cluster.leader_of("meta").expect("somebody leads");
        let followers = [(leader + 1) % 3, (leader + 2) % 3];
        for follower in followers {
            cluster.nodes[follower].set_environment(long_leases(mistake).environment);
            crate::cluster::timers::restart_with(&mut cluster.nodes[follower], EAGER);
        }
        sleep(pause);
        let api = cluster.nodes[leader].api();
        assert!(!runs_another(&api, &write(&api)));
        assert_eq!(cluster.leader_of("meta"), Some(leader), "another leads too early");
        for follower in followers {
            network.set(leader + 1, follower + 1, CUT);
            network.set(follower + 1, leader + 1, CUT);
        }
        let written = write(&cluster.nodes[followers[0]].api());
        runs_another(&api, &written)
    }

    #[test]
    fn followers_with_shorter_timers_keep_their_earlier_promise() {
        with_nodes(long_leases(None), |network, cluster| {
            assert!(!shorten_timers(network, cluster, None, Duration::ZERO), "an old version ran under a lease");
        });
    }

    #[test]
    fn leases_follow_the_shorter_timers_of_followers() {
        with_nodes(long_leases(None), |network, cluster| {
            assert!(!shorten_timers(network, cluster, None, SILENCE), "an old version ran under a lease");
        });
    }

    #[test]
    fn followers_that_hide_their_shorter_timers_are_found() {
        with_nodes(long_leases(None), |network, cluster| {
            assert!(shorten_timers(network, cluster, Some(Mistake::HasOtherTimers), SILENCE), "no old version ran");
        });
    }

    #[test]
    fn leadership_that_is_handed_over_during_leases_is_found() {
        let like = long_leases(Some(Mistake::HandsOverDuringLeases));
        with_nodes(like, |network, cluster| {
            assert!(hand_over(network, cluster), "no old version ran");
        });
    }

    #[test]
    fn a_voter_that_has_just_started_elects_nobody_during_leases() {
        with_nodes(long_leases(None), |network, cluster| {
            assert!(!restart_voter(network, cluster), "an old version ran under a lease");
        });
    }

    #[test]
    fn a_voter_that_votes_as_soon_as_it_starts_is_found() {
        let like = long_leases(Some(Mistake::VotesAfterStart));
        with_nodes(like, |network, cluster| {
            assert!(restart_voter(network, cluster), "no old version ran");
        });
    }

    #[test]
    fn leadership_is_handed_over_after_all_leases() {
        with_nodes(long_leases(None), |network, cluster| {
            assert!(!hand_over(network, cluster), "an old version ran under a lease");
        });
    }
}
