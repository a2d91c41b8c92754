//! Three nodes in this process, whose links are cut and healed.

use std::{
    cell::Cell,
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use raft_store::Timers;
use whisp_cluster::raft::{Freshness, Groups};
use whisp_entities::auth::NewUser;

use crate::TestNode;

/// More than anything here takes, however busy the machine is.
const TIMEOUT: Duration = Duration::from_secs(60);
const HEARTBEAT: Duration = Duration::from_millis(100);
/// Who hears no leader for so long wants to lead, at the latest.
const ELECTION: Duration = Duration::from_millis(1000);
/// In which a node without a leader may go on with what it knows.
const ISOLATED: Duration = Duration::from_secs(3600);
/// While nobody invokes anything.
const QUIET: Duration = Duration::from_secs(2);

struct Cluster {
    nodes: Vec<TestNode>,
}

impl Cluster {
    /// Three voters of `meta`.
    fn start(name: &str) -> Self {
        let addresses: Vec<SocketAddr> = (0..3).map(|_| whisp_testkit::free_address()).collect();
        let nodes = thread::scope(|scope| {
            let start = |(at, address): (usize, &SocketAddr)| {
                let (name, address, addresses) = (format!("{name}-{at}"), *address, &addresses);
                scope.spawn(move || {
                    TestNode::start(&name, |config| {
                        config.cluster.addr = Some(address);
                        config.cluster.advertise_addr = address.to_string();
                        config.cluster.join = addresses.iter().map(SocketAddr::to_string).collect();
                        config.cluster.bootstrap_expect = addresses.len();
                        config.cluster.token = Some("links".to_owned());
                        config.raft.shards = 1;
                        let timers =
                            Timers { heartbeat: HEARTBEAT, election_min: ELECTION / 2, election_max: ELECTION };
                        (config.raft.meta, config.raft.shard) = (timers, timers);
                    })
                })
            };
            let starting: Vec<_> = addresses.iter().enumerate().map(start).collect();
            starting.into_iter().map(|node| node.join().expect("it starts")).collect()
        });
        let cluster = Self { nodes };
        until("three to vote", || cluster.nodes.iter().all(|node| voters(&node.groups) == 3));
        cluster
    }

    /// The place of the one that leads `meta`, and its term, as `node` knows.
    fn leader(&self, node: usize) -> Option<(usize, u64)> {
        let meta = self.nodes[node].groups.report().into_iter().find(|group| group.group == "meta")?;
        let at = self.nodes.iter().position(|node| Some(node.groups.node().0) == meta.leader)?;
        Some((at, meta.term))
    }

    /// Cuts, or heals, the link between two nodes.
    fn cut(&self, one: usize, other: usize, cut: bool) {
        for (from, to) in [(one, other), (other, one)] {
            self.nodes[from].groups.peers().cut(self.nodes[to].groups.node(), cut);
        }
    }

    /// Stores something through `node`.
    fn write(&self, node: usize, subject: &str) -> bool {
        let new = NewUser { subject: subject.to_owned(), namespace: None, credentials: None, revoke: false };
        let node = &self.nodes[node];
        node.runtime.block_on(node.users.create(&new)).is_ok()
    }

    /// Whether that is there, if `node` can say.
    fn read(&self, node: usize, subject: &str) -> Option<bool> {
        let node = &self.nodes[node];
        node.runtime.block_on(node.groups.up_to_date(Duration::from_secs(1))).ok()?;
        Some(node.runtime.block_on(node.users.get(subject, None)).is_ok())
    }

    fn fresh(&self, node: usize, isolated: Duration) -> Option<Freshness> {
        let node = &self.nodes[node];
        node.runtime.block_on(node.groups.fresh(isolated)).ok()
    }
}

fn voters(groups: &Groups) -> usize {
    groups.report().iter().find(|group| group.group == "meta").map_or(0, |meta| meta.voters.len())
}

#[track_caller]
fn until(what: &str, is_so: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_so() {
        assert!(Instant::now() < deadline, "never: {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_leader_that_is_cut_off_is_replaced_and_learns_what_it_missed() {
    let cluster = Cluster::start("links-leader");
    assert!(cluster.write(0, "before"));
    let (old, term) = cluster.leader(0).expect("it has written");
    let others = [(old + 1) % 3, (old + 2) % 3];

    others.iter().for_each(|other| cluster.cut(old, *other, true));
    // One that had no answer may have been done.
    let written = |node| cluster.write(node, "meanwhile") || cluster.read(node, "meanwhile") == Some(true);
    until("the others to go on", || written(others[0]));
    assert_eq!(cluster.read(others[1], "meanwhile"), Some(true));
    assert!(cluster.leader(others[0]).is_some_and(|(leader, later)| leader != old && later > term));
    // It still knows what it knew, and says that there may be more.
    assert!(!cluster.write(old, "alone"));
    assert_eq!(cluster.read(old, "meanwhile"), None);
    // It counts from when it was cut off, not from the first who asks.
    thread::sleep(QUIET);
    assert_eq!(cluster.fresh(old, QUIET / 2), None);
    assert_eq!(cluster.fresh(old, ISOLATED), Some(Freshness::Stale));

    others.iter().for_each(|other| cluster.cut(old, *other, false));
    until("it to catch up", || cluster.read(old, "meanwhile") == Some(true));
    assert_eq!(cluster.read(old, "before"), Some(true));
    until("it to have a lease", || cluster.fresh(old, Duration::ZERO) == Some(Freshness::UpToDate));
    until("it to have a session", || cluster.write(old, "after") || cluster.read(old, "after") == Some(true));
    // What was refused may have been in its log, and is nowhere now.
    assert_eq!(cluster.read(others[0], "alone"), Some(false));
}

#[test]
fn a_follower_that_hears_no_leader_disturbs_nobody_who_does() {
    let cluster = Cluster::start("links-bridge");
    assert!(cluster.write(0, "before"));
    let before = cluster.leader(0).expect("it has written");
    let (leader, bridge, cut) = (before.0, (before.0 + 1) % 3, (before.0 + 2) % 3);

    // Once the leader knows of the broken link, it hands over to the node that reaches both ends. An election by the
    // follower would take a term of its own.
    let assert_undisturbed = |node| {
        let known = Cell::new(None);
        until("a leader", || {
            known.set(cluster.leader(node));
            known.get().is_some()
        });
        assert!([Some(before), Some((bridge, before.1 + 1))].contains(&known.get()), "{known:?} after {before:?}");
    };

    // Each of them still talks with the third.
    cluster.cut(leader, cut, true);
    let began = Instant::now();
    for number in 0.. {
        assert!(cluster.write([leader, bridge][number % 2], &format!("meanwhile-{number}")));
        if began.elapsed() > 4 * ELECTION {
            break;
        }
        thread::sleep(HEARTBEAT);
    }
    assert_undisturbed(leader);
    assert_undisturbed(bridge);

    cluster.cut(leader, cut, false);
    until("it to catch up", || cluster.read(cut, "meanwhile-0") == Some(true));
    assert_undisturbed(leader);
}
