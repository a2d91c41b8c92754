//! Checks that the `--join` addresses answer and accept the cluster token.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use protocol::peer::join::{Greet, Greeted};
use tokio::{net::TcpListener, runtime::Handle};
use whisp_cluster::{membership::bootstrap, raft::GroupTimers};
use whisp_transport::peers::{PeerError, Peers, Runtimes};

use super::report::Report;
use crate::config::NodeConfig;

const CHECK: &str = "join";
const TIMEOUT: Duration = Duration::from_secs(3);
/// Calls per seed. The first includes the handshake; the fastest of the others is the round trip.
const CALLS: usize = 4;

struct Answer {
    greeted: Greeted,
    round_trip: Duration,
}

pub(super) async fn check(config: &NodeConfig, timers: GroupTimers, fsync: Duration, report: &mut Report) {
    let cluster = &config.cluster;
    let seeds: Vec<&String> = cluster.join.iter().filter(|seed| **seed != cluster.advertise_addr).collect();
    let Some(token) = cluster.token.as_deref().filter(|_| !seeds.is_empty()) else { return };
    // The transport needs a listener, but nobody is told its address.
    let listener = match TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await {
        Ok(listener) => listener,
        Err(error) => return report.warning(CHECK, format!("not checked: {error}"), "bring up the loopback interface"),
    };
    // Without a node id, a greeting changes nothing on the peer.
    let me = bootstrap::introduction(None, &config.node_name);
    let peers = Peers::start(listener, token, me, Runtimes::only(&Handle::current()));
    let greet = Greet { address: cluster.advertise_addr.clone() };
    let answers = join_all(seeds.iter().map(|seed| ask(&peers, seed, &greet))).await;
    peers.stop().await;

    // A member starts without its seeds, and the founders of a cluster may start in any order.
    let is_new = !config.data_dir.join("store").exists();
    let all_refuse = answers.iter().all(|answer| matches!(answer, Err(PeerError::Refused(_))));
    let none_answers = answers.iter().all(Result::is_err);
    let cannot_start = is_new && (all_refuse || (none_answers && cluster.bootstrap_expect == 0));
    for (seed, answer) in seeds.into_iter().zip(answers) {
        let (problem, fix) = match answer {
            Ok(answer) => {
                judge(seed, &answer, timers, fsync, report);
                continue;
            }
            Err(PeerError::Refused(cause)) => (
                format!("{seed} refuses this node: {cause}"),
                "use the token that `whisp token` prints on a member, and a compatible version of whisp",
            ),
            Err(error) => (
                format!("{seed} does not answer: {error}"),
                "start that node, check that this is its --cluster-addr, and open the port for TCP and UDP",
            ),
        };
        if cannot_start {
            report.error(CHECK, problem, fix);
        } else {
            report.warning(CHECK, problem, fix);
        }
    }
}

async fn ask(peers: &Peers, seed: &str, greet: &Greet) -> Result<Answer, PeerError> {
    let greeted = peers.call_address(seed, greet, TIMEOUT).await?;
    let mut round_trip = TIMEOUT;
    for _ in 1..CALLS {
        let began = Instant::now();
        peers.call_address(seed, greet, TIMEOUT).await?;
        round_trip = round_trip.min(began.elapsed());
    }
    Ok(Answer { greeted, round_trip })
}

fn judge(seed: &str, answer: &Answer, timers: GroupTimers, fsync: Duration, report: &mut Report) {
    let round_trip = answer.round_trip;
    if let Some(warning) = timers.latency_warning(round_trip, fsync) {
        return report.relay(CHECK, format!("with {seed}, {warning}"));
    }
    let state = match answer.greeted {
        Greeted::Member => "is a cluster member",
        Greeted::Waiting { .. } => "waits for its cluster to form",
    };
    report.ok(CHECK, format!("{seed} {state} and accepts the token; round trip {round_trip:.1?}"));
}
