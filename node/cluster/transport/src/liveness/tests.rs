//! Most of these tests use simulated time and an in-memory network, so machine load does not affect them.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use super::*;
use crate::gossip::simulated::{Network, Port};

const TOKEN: &str = "secret";

fn address(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

fn myself(node: u64, address: SocketAddr) -> Myself {
    Myself {
        cluster_id: "c".to_owned(),
        node: NodeId(node),
        name: format!("node-{node}"),
        api_addr: "127.0.0.1:3233".to_owned(),
        cluster_addr: address.to_string(),
        listen: address,
        version: "0.1.0".to_owned(),
    }
}

/// Node `node` at the port of that number, which looks for the nodes `seeds`.
fn begin(network: &Network, node: u64, generation: u64, seeds: &[u64]) -> Members {
    begin_on(network.bind(address(node as u16)), node, generation, seeds)
}

fn begin_on(wire: impl Wire, node: u64, generation: u64, seeds: &[u64]) -> Members {
    let members = Members::with_seeds(seeds.iter().map(|seed| address(*seed as u16).to_string()).collect());
    let at = address(node as u16);
    let me = myself(node, at);
    members.gossip(me.identity(at, generation), me, wire, &Handle::current());
    members
}

fn nodes(members: &Members) -> Vec<u64> {
    members.live().iter().map(|member| member.node.0).collect()
}

fn running(members: &Members) -> Vec<u32> {
    members.live().iter().map(|member| member.load.running).collect()
}

fn load(running: u32) -> NodeLoad {
    NodeLoad { running, ..NodeLoad::default() }
}

/// Waits until `holds`, and returns for how long.
async fn until(what: &str, mut holds: impl FnMut() -> bool) -> Duration {
    let begun = now();
    while !holds() {
        assert!(now() < begun + Duration::from_secs(60), "not within a minute: {what}");
        sleep(Duration::from_millis(20)).await;
    }
    now() - begun
}

#[tokio::test]
async fn three_nodes_on_loopback_tell_each_other_their_load() {
    let on = Handle::current();
    let sockets = [1, 2, 3].map(|_| Udp::bind(address(0), &on).unwrap());
    let first = sockets[0].address().unwrap();
    let members: Vec<_> = (1..)
        .zip(sockets)
        .map(|(node, socket)| {
            let members = Members::with_seeds(vec![first.to_string()]);
            let at = socket.address().unwrap();
            let wire = Sealed::new(socket, TOKEN, members.0.datagrams.clone());
            let me = myself(node, at);
            members.gossip(me.identity(at, 1), me, wire, &on);
            members
        })
        .collect();
    let all = || members.iter().map(nodes).collect::<Vec<_>>();
    until("all see all", || all() == [[2, 3], [1, 3], [1, 2]]).await;
    assert_eq!(members[1].live()[0].cluster_addr, first.to_string());

    members[0].publish(load(7));
    until("the load of the first is known", || members[1..].iter().all(|members| running(members) == [7, 0])).await;

    let stranger = std::net::UdpSocket::bind(address(0)).unwrap();
    for length in [0, 1, 41, 42, 1000, 65_000] {
        stranger.send_to(&vec![1; length], first).unwrap();
    }
    until("garbage is counted", || members[0].datagrams().unreadable.load(Relaxed) > 0).await;
    members[2].publish(load(8));
    until("news arrive still", || running(&members[0]) == [0, 8]).await;
    for members in members {
        members.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn peers_learn_of_all_warm_actions_although_the_load_lists_a_sample() {
    let network = Network::default();
    let (first, second) = (begin(&network, 1, 1, &[2]), begin(&network, 2, 1, &[1]));
    let idle: Vec<u32> = (0..1000).map(|number| number * 4_000_037).collect();
    first.publish(NodeLoad { idle: idle.clone(), ..NodeLoad::default() });
    until("all are known", || idle.iter().all(|key| second.was_warm(NodeId(1), *key))).await;
    assert!(second.live()[0].load.idle.len() < 200);
    first.publish(NodeLoad::default());
    until("none is known", || !idle.iter().any(|key| second.was_warm(NodeId(1), *key))).await;
}

#[tokio::test]
async fn an_address_in_use_is_an_error_and_a_free_one_is_not() {
    let on = Handle::current();
    let taken = std::net::UdpSocket::bind(address(0)).unwrap();
    let me = myself(1, taken.local_addr().unwrap());
    let error = Members::start(me.clone(), vec![], TOKEN, &on).await.err().unwrap();
    assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    let nowhere = Myself { cluster_addr: "no address".to_owned(), ..me.clone() };
    assert!(Members::start(nowhere, vec![], TOKEN, &on).await.is_err());
    let members = Members::start(Myself { listen: address(0), ..me }, vec![], TOKEN, &on).await.unwrap();
    assert!(members.live().is_empty());
    members.stop().await;
}

#[tokio::test]
async fn who_is_alone_knows_nobody_and_may_say_anything() {
    let alone = Members::alone();
    alone.publish(load(1));
    alone.heard(NodeId(2), load(1));
    alone.meet("127.0.0.1:1");
    assert!(alone.live().is_empty());
    assert!(!alone.changed().has_changed().unwrap());
    alone.stop().await;
}

#[tokio::test(start_paused = true)]
async fn another_token_or_cluster_is_neither_seen_nor_harmful() {
    let network = Network::default();
    let begin = |token, node: u64, seeds| {
        let datagrams = Arc::<Datagrams>::default();
        let wire = Sealed::new(network.bind(address(node as u16)), token, datagrams.clone());
        (begin_on(wire, node, 1, seeds), datagrams)
    };
    let (first, datagrams) = begin(TOKEN, 1, &[2, 3]);
    let (second, _) = begin(TOKEN, 2, &[1]);
    let (stranger, answers) = begin("guessed", 3, &[1, 2]);
    let namesake = Members::with_seeds(vec![address(1).to_string()]);
    let other_cluster = Myself { cluster_id: "d".to_owned(), ..myself(4, address(4)) };
    let wire = Sealed::new(network.bind(address(4)), TOKEN, Arc::default());
    namesake.gossip(other_cluster.identity(address(4), 1), other_cluster, wire, &Handle::current());
    until("ours meet", || nodes(&first) == [2] && nodes(&second) == [1]).await;
    until("strangers are counted", || datagrams.unreadable.load(Relaxed) > 10 && answers.unreadable.load(Relaxed) > 10)
        .await;
    assert_eq!([&first, &stranger, &namesake].map(nodes), [vec![2], vec![], vec![]]);
}

#[tokio::test(start_paused = true)]
async fn the_dead_vanish_after_two_seconds_and_come_back_once() {
    let network = Network::default();
    let first = begin(&network, 1, 1, &[]);
    let second = begin(&network, 2, 1, &[1]);
    let third = begin(&network, 3, 1, &[1]);
    let joined = until("all live", || nodes(&first) == [2, 3] && nodes(&second) == [1, 3]).await;
    assert!(joined < Duration::from_secs(3), "{joined:?}");
    let mut changed = first.changed();
    changed.mark_unchanged();
    // Nobody vanishes for a moment, and those who live for long are not given less time.
    sleep(Duration::from_secs(100)).await;
    assert!(!changed.has_changed().unwrap());

    third.stop().await;
    let vanished = until("the third is dead", || nodes(&first) == [2] && nodes(&second) == [1]).await;
    assert!((Duration::from_millis(1500)..Duration::from_secs(3)).contains(&vanished), "{vanished:?}");

    // The second is started again at once: its earlier process is not dead yet for the others.
    second.stop().await;
    let second = begin(&network, 2, 2, &[1]);
    second.publish(load(5));
    until("the new one is heard", || running(&first) == [5]).await;
    for _ in 0..100 {
        assert_eq!(running(&first), [5]);
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn kinds_are_unknown_until_published_and_follow_changes_and_restarts() {
    let network = Network::default();
    let first = begin(&network, 1, 1, &[]);
    let second = begin(&network, 2, 1, &[1]);
    let runs = |kind| first.peer_kinds().runs(NodeId(2), kind);
    until("both live", || nodes(&first) == [2]).await;
    assert_eq!((runs("nodejs:20"), second.runs_here("nodejs:20")), (None, true));

    second.publish_kinds(&["nodejs:20".to_owned(), "python:3.11".to_owned()]);
    until("the kinds arrive", || runs("nodejs:20") == Some(true)).await;
    second.publish_kinds(&["python:3.11".to_owned()]);
    assert!(!second.runs_here("nodejs:20"));
    until("the change arrives", || runs("nodejs:20") == Some(false)).await;

    second.stop().await;
    let _second = begin(&network, 2, 2, &[1]);
    until("the earlier process no longer counts", || runs("python:3.11").is_none()).await;
    assert!(first.peer_kinds().may_return("python:3.11"));
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_was_set_back_hides_no_node() {
    let network = Network::default();
    let first = begin(&network, 1, 1, &[]);
    let second = begin(&network, 2, 1000, &[1]);
    until("both live", || nodes(&first) == [2]).await;
    second.stop().await;
    let second = begin(&network, 2, 7, &[1]);
    second.publish(load(5));
    until("the new one is heard", || running(&first) == [5]).await;
}

#[tokio::test(start_paused = true)]
async fn nodes_that_forgot_each_other_meet_again() {
    let network = Network::default();
    // Only the second was ever told of the first, by address.
    let first = begin(&network, 1, 1, &[]);
    let second = begin(&network, 2, 1, &[]);
    second.meet("127.0.0.1:1");
    until("both live", || nodes(&first) == [2] && nodes(&second) == [1]).await;
    second.stop().await;
    sleep(gossip::DEAD_FOR * 2).await;
    assert!(nodes(&first).is_empty());
    let second = begin(&network, 2, 2, &[]);
    until("both live again", || nodes(&first) == [2] && nodes(&second) == [1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_cut_off_for_minutes_is_back_at_once() {
    /// Loses everything while it is cut.
    struct Cable(Arc<AtomicBool>, Port);

    #[async_trait::async_trait]
    impl Wire for Cable {
        async fn send(&self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
            if self.0.load(Relaxed) { Ok(()) } else { self.1.send(datagram, to).await }
        }

        async fn recv(&self, datagram: &mut Vec<u8>) -> io::Result<SocketAddr> {
            loop {
                let received = self.1.recv(datagram).await;
                if !self.0.load(Relaxed) {
                    return received;
                }
            }
        }
    }

    let network = Network::default();
    let cut = Arc::<AtomicBool>::default();
    let first = begin(&network, 1, 1, &[]);
    let second = begin(&network, 2, 1, &[1]);
    let third = begin_on(Cable(cut.clone(), network.bind(address(3))), 3, 1, &[1]);
    let all = || [&first, &second, &third].map(nodes);
    until("all live", || all() == [[2, 3], [1, 3], [1, 2]]).await;
    cut.store(true, Relaxed);
    sleep(Duration::from_secs(300)).await;
    assert_eq!(all(), [vec![2], vec![1], vec![]]);

    cut.store(false, Relaxed);
    let back = until("all live again", || all() == [[2, 3], [1, 3], [1, 2]]).await;
    assert!(back < Duration::from_secs(3), "{back:?}");
}

#[tokio::test(start_paused = true)]
async fn gossip_that_ends_begins_again() {
    /// Its first datagram is one too many.
    struct Broken(AtomicU64, Port);

    #[async_trait::async_trait]
    impl Wire for Broken {
        async fn send(&self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
            self.1.send(datagram, to).await
        }

        async fn recv(&self, datagram: &mut Vec<u8>) -> io::Result<SocketAddr> {
            let received = self.1.recv(datagram).await;
            assert_ne!(self.0.fetch_add(1, Relaxed), 0, "a defect of chitchat");
            received
        }
    }

    let network = Network::default();
    let first = begin(&network, 1, 1, &[2]);
    let second = begin_on(Broken(0.into(), network.bind(address(2))), 2, 1, &[]);
    until("both live", || nodes(&first) == [2] && nodes(&second) == [1]).await;
}

mod slow {
    use super::*;

    /// Were each that starts told of the dead by those before it, digests would outgrow a datagram.
    #[tokio::test(start_paused = true)]
    async fn a_thousand_dead_in_an_hour_make_no_datagram_longer() {
        let network = Network::default();
        let begin = |node: u64, seeds: [u64; 2]| {
            let members = Members::with_seeds(seeds.map(|seed| address(seed as u16).to_string()).into());
            let at = address(node as u16);
            let me = myself(node, at);
            // A fifth of the work.
            let identity = Identity { tick: Duration::from_secs(1), ..me.identity(at, 1) };
            members.gossip(identity, me, network.bind(at), &Handle::current());
            members
        };
        let steady = [begin(1, [2, 2]), begin(2, [1, 1])];
        let mut living = VecDeque::new();
        for node in 1000..2000 {
            living.push_back(begin(node, [1, node - 1]));
            sleep(Duration::from_millis(3600)).await;
            if living.len() > 2 {
                let oldest: Members = living.pop_front().unwrap();
                oldest.stop().await;
            }
            let largest = network.take_largest();
            assert!(largest < 1000, "a datagram of {largest} bytes when node {node} started");
        }
        steady[0].publish(load(7));
        until("the steady ones exchange news", || running(&steady[1]).first() == Some(&7)).await;
        let newcomer = begin(3, [1, 2]);
        until("a newcomer sees the living", || nodes(&newcomer) == [1, 2, 1998, 1999]).await;
    }
}
