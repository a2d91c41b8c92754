//! Nodes are lost with accepted work: how soon has it its records, and what do they say?

use std::{
    fmt,
    thread::sleep,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Findings, Starts, failover::Times, lost_with};
use crate::{
    client::Api,
    cluster::Cluster,
    network::{Link, Network},
    node::TestNode,
    wait,
};

const ACTION: &str = "during-take-over";
/// Pieces of work for each node: more than it has memory for.
const PIECES: usize = 10;
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Timeout for what is late.
const EVER: Duration = Duration::from_secs(60);
/// The limit for each recovery under a leader that loses packets. Detecting the loss takes 3 s.
const UNDER_LOSSY_LEADER: Duration = Duration::from_secs(8);

/// What a node leads when it is lost.
#[derive(Debug, Clone, Copy)]
enum Role {
    /// It decides that a node is gone.
    Meta,
    /// It gives the node's work to others.
    Shard,
    Neither,
}

/// One way to lose a node, which runs some of the work in any case.
#[derive(Debug, Clone, Copy)]
struct Case {
    role: Role,
    /// Else it stands still.
    is_killed: bool,
    /// Else a node that stays has accepted the work.
    has_accepted: bool,
}

/// After so many losses each combination has happened.
pub const CASES: usize = 12;

impl Case {
    fn of(number: usize) -> Self {
        let role = [Role::Meta, Role::Shard, Role::Neither][number % 3];
        Self { role, is_killed: number.is_multiple_of(2), has_accepted: number % CASES < CASES / 2 }
    }
}

/// What was seen.
#[derive(Debug, Default)]
pub struct TakeOver {
    /// From the loss of a node to the records of all accepted work.
    pub recorded: Times,
    /// Activations that had started there.
    pub lost: usize,
    /// And those that had not started anywhere.
    pub waited: usize,
    pub wrong: Findings,
}

impl fmt::Display for TakeOver {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { recorded, lost, waited, wrong } = self;
        writeln!(formatter, "  from the loss of a node to the last record of accepted work: {recorded}")?;
        write!(formatter, "  {lost} had started on a lost node, {waited} nowhere; {wrong}")
    }
}

/// Loses nodes `times` times, in each [`Case`] in turn, while all containers run accepted work and more waits. Of five nodes a second
/// one is lost at the same moment, which does not hold the shard. They stay away until each piece has its record, which takes at most
/// `within`.
///
/// # Panics
/// If a node accepts or runs nothing before its loss, or does not come back.
pub fn lose_nodes(cluster: &mut Cluster, times: usize, within: Duration) -> TakeOver {
    repeat(cluster, times, |seen, cluster, number| {
        let case = Case::of(number);
        seen.lose(cluster, case, &victims(cluster, case.role), None, within);
    })
}

/// Like [`lose_nodes`] on five nodes, of which one is lost just as the leader of `meta` begins to lose 10 to 30% of its
/// packets. The other three must keep their sessions. The median recovery must be `within`, and each must
/// take at most 8 s.
///
/// # Panics
/// As [`lose_nodes`].
pub fn lose_nodes_under_lossy_leader(
    cluster: &mut Cluster,
    network: &Network,
    times: usize,
    within: Duration,
) -> TakeOver {
    let mut seen = repeat(cluster, times, |seen, cluster, number| {
        let has_recovered = |node: &TestNode| node.status()["problems"].as_array().is_none_or(Vec::is_empty);
        wait::until(EVER, "the packet loss to be forgotten", || cluster.nodes.iter().all(has_recovered));
        let (leader, shard) = (victims(cluster, Role::Meta)[0], cluster.shard_of("tester"));
        // The shard keeps a quorum with sound links.
        let is_spare = |place: usize| !(cluster.nodes[leader].holds(&shard) && cluster.nodes[place].holds(&shard));
        let victim = (0..).find(|place| *place != leader && is_spare(*place)).expect("two nodes lack the shard");
        let observer = (0..).find(|place| ![leader, victim].contains(place)).expect("a majority stays");
        let sessions = |cluster: &Cluster| {
            let mut sessions = cluster.nodes[observer].status()["sessions"].as_array().cloned().unwrap_or_default();
            sessions.retain(|it| [leader, victim].iter().all(|place| it["node_name"] != format!("n{}", place + 1)));
            sessions
        };
        let before = sessions(cluster);
        let loss = Loss { network, node: leader, share: [0.3, 0.2, 0.1][number % 3] };
        seen.lose(cluster, Case { role: Role::Neither, ..Case::of(number) }, &[victim], Some(loss), UNDER_LOSSY_LEADER);
        if sessions(cluster) != before {
            seen.wrong.timing.push(format!("the session of a healthy node expired at {} packet loss", loss.share));
        }
    });
    if seen.recorded.median() > Some(within) {
        seen.wrong.timing.push(format!("the median exceeds {within:?}"));
    }
    seen
}

/// Packet loss on all links of the node at this place in the cluster.
#[derive(Clone, Copy)]
struct Loss<'n> {
    network: &'n Network,
    node: usize,
    share: f64,
}

fn repeat(cluster: &mut Cluster, times: usize, mut lose: impl FnMut(&mut TakeOver, &mut Cluster, usize)) -> TakeOver {
    let body = json!({ "exec": { "kind": "nodejs:20", "code": "x" } });
    cluster.nodes[0].api().put(&format!("/actions/{ACTION}?overwrite=true"), &body).expect(200);
    let mut seen = TakeOver::default();
    (0..times).for_each(|number| lose(&mut seen, cluster, number));
    if seen.lost < times || seen.waited < times {
        seen.wrong.misses.push("too little ran on the nodes that were lost, or too little waited".to_owned());
    }
    seen
}

/// The places of the nodes that are lost, that of `role` first.
fn victims(cluster: &Cluster, role: Role) -> Vec<usize> {
    let shard = cluster.shard_of("tester");
    let leader = |group| wait::eventually(EVER, "a leader", || cluster.leader_of(group).ok_or("there is none"));
    let leaders = ["meta", &shard].map(leader);
    let first = match role {
        Role::Meta => leaders[0],
        Role::Shard => leaders[1],
        Role::Neither => (0..).find(|place| !leaders.contains(place)).expect("there are three"),
    };
    let nodes = cluster.nodes.len();
    let others = (0..nodes).filter(|place| *place != first && !cluster.nodes[*place].holds(&shard));
    [first].into_iter().chain(others).take((nodes - 1) / 2).collect()
}

impl TakeOver {
    fn lose(&mut self, cluster: &mut Cluster, case: Case, victims: &[usize], loss: Option<Loss<'_>>, within: Duration) {
        let faulty: Vec<usize> = victims.iter().copied().chain(loss.map(|loss| loss.node)).collect();
        let survivor = (0..).find(|place| !faulty.contains(place)).expect("a majority stays");
        let (starts, folder) = (Starts::default(), tempfile::tempdir().expect("a folder in the temporary one"));
        let gate = folder.path().join("gate");
        let work = json!({ "simulate": { "until": gate, "noted_in": starts.path() } });
        let owner = cluster.nodes[if case.has_accepted { victims[0] } else { survivor }].api();
        let pieces: Vec<String> = (0..PIECES * cluster.nodes.len()).map(|_| owner.fire(ACTION, &work)).collect();
        wait::until(EVER, "the work to spread", || cluster.nodes[victims[0]].busy(ACTION) > 1);

        let gone = Instant::now();
        loss.inspect(|loss| loss.network.set_all(loss.node + 1, Link { loss: loss.share, ..Link::default() }));
        let mut each = |act: fn(&mut TestNode)| victims.iter().for_each(|victim| act(&mut cluster.nodes[*victim]));
        each(if case.is_killed { TestNode::kill } else { |node| node.signal(Signal::STOP) });
        let waited = pieces.len() - starts.times().len();
        std::fs::write(&gate, "").expect("a file can be written");
        let records = self.records(&cluster.nodes[survivor].api(), pieces, case, gone, within);
        loss.inspect(|loss| loss.network.heal());

        let mut each = |act: fn(&mut TestNode)| victims.iter().for_each(|victim| act(&mut cluster.nodes[*victim]));
        each(if case.is_killed { TestNode::launch } else { |node| node.signal(Signal::CONT) });
        each(TestNode::wait_ready);
        cluster.settle();
        // Not before: who has stood still goes on with what it had in hand.
        self.wrong.violations.extend(starts.violations(&records));
        self.judge(&records, &faulty);
        self.waited += waited;
    }

    /// Waits for the records of the `pieces`.
    fn records(
        &mut self,
        api: &Api,
        mut pieces: Vec<String>,
        case: Case,
        gone: Instant,
        within: Duration,
    ) -> Vec<Value> {
        let mut records = Vec::new();
        while let Some(id) = pieces.last().filter(|_| gone.elapsed() < EVER) {
            match api.request("GET", &format!("/activations/{id}"), None) {
                Ok(reply) if reply.status == 200 => {
                    records.push(reply.json());
                    pieces.pop();
                }
                // Perhaps there is no leader yet.
                _ => sleep(LOOK_EVERY),
            }
        }
        let took = gone.elapsed();
        self.recorded.0.push(took);
        if let Some(id) = pieces.last() {
            self.wrong.violations.push(format!("{case:?}: {id} was accepted and has no record"));
        } else if took > within {
            self.wrong.timing.push(format!("{case:?}: the last record came after {took:?}"));
        }
        records
    }

    /// Only what ran on one of the `victims` may have failed.
    fn judge(&mut self, records: &[Value], victims: &[usize]) {
        for record in records.iter().filter(|record| record["response"]["success"] != true) {
            if victims.iter().any(|victim| record["response"]["result"]["error"] == lost_with(*victim)) {
                self.lost += 1;
            } else {
                self.wrong
                    .misses
                    .push(format!("{} was accepted and failed: {}", record["activationId"], record["response"]));
            }
        }
    }
}
