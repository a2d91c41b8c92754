//! Nodes that call each other over loopback.

use std::sync::atomic::AtomicUsize;

use protocol::peer::{
    frame::{Header, Kind},
    greeting::Cipher,
};
use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::TcpStream,
    sync::{Notify, Semaphore, mpsc},
    task::{JoinHandle, JoinSet},
    time::{sleep, timeout},
};

use super::*;

/// More than any call here takes, however busy the machine is.
const LONG: Duration = Duration::from_secs(60);
const SHORT: Duration = Duration::from_millis(100);
const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const MIB: usize = 1 << 20;

/// Is answered with the same.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Echo(#[serde(with = "codec::bytes")] Vec<u8>);

impl PeerCall for Echo {
    const CALL: protocol::peer::Call = protocol::peer::Call::for_tests(60_001, Lane::Bulk);
    type Answer = Self;
}

/// Is answered with its size.
#[derive(Debug, Serialize, Deserialize)]
struct Upload(#[serde(with = "codec::bytes")] Vec<u8>);

impl PeerCall for Upload {
    const CALL: protocol::peer::Call = protocol::peer::Call::for_tests(60_004, Lane::Bulk);
    type Answer = usize;
}

/// Is answered with who has asked.
#[derive(Debug, Serialize, Deserialize)]
struct WhoAmI;

impl PeerCall for WhoAmI {
    const CALL: protocol::peer::Call = protocol::peer::Call::for_tests(60_002, Lane::Control);
    type Answer = (Option<NodeId>, String);
}

/// What a test wants to happen.
#[derive(Debug, Serialize, Deserialize)]
struct Act(u64);

impl PeerCall for Act {
    const CALL: protocol::peer::Call = protocol::peer::Call::for_tests(60_003, Lane::Invocations);
    type Answer = ();
}

fn introduction(cluster: &str, node: NodeId) -> Introduction {
    Introduction { cluster: Some(cluster.to_owned()), node: Some(node), name: format!("n{node}") }
}

async fn listener() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    (listener, address)
}

fn start_on(listener: TcpListener, token: &str, me: Introduction) -> Peers {
    let here = Handle::current();
    let peers = Peers::start(listener, token, me, Runtimes::only(&here));
    peers.serve(&here, |_, echo: Echo| async { echo });
    peers.serve(&here, |_, upload: Upload| async move { upload.0.len() });
    peers.serve(&here, |caller, _: WhoAmI| async move { (caller.node, caller.name) });
    peers
}

async fn start(token: &str, me: Introduction) -> (Peers, String) {
    let (listener, address) = listener().await;
    (start_on(listener, token, me), address)
}

/// Two members that know each other.
async fn pair() -> (Peers, Peers) {
    let (a, at_a) = start("t", introduction("c", A)).await;
    let (b, at_b) = start("t", introduction("c", B)).await;
    a.learn(B, &at_b);
    b.learn(A, &at_a);
    (a, b)
}

async fn echo(peers: &Peers, node: NodeId, text: &[u8]) -> Result<(), PeerError> {
    let echo = Echo(text.to_vec());
    // Not by `assert_eq`, which would print megabytes.
    peers.call(node, &echo, LONG).await.map(|answer| assert!(answer == echo, "another answer"))
}

/// Repeats the call for as long as nobody is there.
async fn echo_in_the_end(peers: &Peers, node: NodeId) {
    let mut last = None;
    for _ in 0..1000 {
        match echo(peers, node, b"there?").await {
            Ok(()) => return,
            Err(error) => last = Some(error),
        }
        sleep(Duration::from_millis(10)).await;
    }
    panic!("nobody is there: {last:?}");
}

async fn until(what: &str, is_so: impl Fn() -> bool) {
    for _ in 0..6000 {
        if is_so() {
            return;
        }
        sleep(Duration::from_millis(5)).await;
    }
    panic!("never: {what}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_call_each_other() {
    let (a, b) = pair().await;
    assert_eq!(a.call(B, &WhoAmI, LONG).await, Ok((Some(A), "n1".to_owned())));
    assert_eq!(b.call(A, &WhoAmI, LONG).await, Ok((Some(B), "n2".to_owned())));
    echo(&a, B, b"").await.expect("an answer");
    let report = a.report();
    let [PeerReport { node: 2, address, connected, sent_bytes, received_bytes, calls: 0 }] = &report[..] else {
        panic!("{report:?}")
    };
    assert_eq!((address, &connected[..]), (&a.address(B), &[Lane::Control, Lane::Bulk][..]));
    assert!(*sent_bytes > 50 && *received_bytes > 50, "{report:?}");
    let totals = a.totals();
    let lane = LaneTotals { connections: 1, connects: 1, calls: 1, failures: 0 };
    assert_eq!(totals.lanes, [lane.clone(), LaneTotals::default(), lane]);
    assert!(totals.sent_bytes >= *sent_bytes && totals.received_bytes >= *received_bytes, "{totals:?}");
    let json = serde_json::to_string(&report).expect("json");
    assert!(json.contains(r#""connected":["control","bulk"]"#), "{json}");
    assert_eq!(serde_json::from_str::<Vec<PeerReport>>(&json).expect("the same"), report);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_reach_who_asked() {
    let (a, b) = pair().await;
    let mut tasks = JoinSet::new();
    for task in 0..50_u32 {
        let (from, to) = if task % 2 == 0 { (a.clone(), B) } else { (b.clone(), A) };
        tasks.spawn(async move {
            for turn in 0..100_u32 {
                let size = if turn == 50 { 100_000 * (task as usize % 4) } else { 0 };
                let text = [&task.to_le_bytes()[..], &turn.to_le_bytes(), &vec![7; size]].concat();
                echo(&from, to, &text).await.expect("an answer");
            }
        });
    }
    while let Some(ended) = tasks.join_next().await {
        ended.expect("no panic");
    }
    assert_eq!(a.report()[0].calls, 0);
}

#[tokio::test]
async fn who_has_another_token_is_refused_and_told_why() {
    let (a, _) = start("t", introduction("c", A)).await;
    let (b, at_b) = start("u", introduction("c", B)).await;
    a.learn(B, &at_b);
    let error = a.call(B, &WhoAmI, LONG).await.expect_err("another token");
    assert!(matches!(&error, PeerError::Refused(why) if why.contains("peer has a different cluster token")), "{error}");
    assert!(error.nothing_done());
    assert!(b.report().is_empty());
}

#[tokio::test]
async fn two_clusters_refuse_each_other_and_say_so() {
    let (a, _) = start("t", introduction("red", A)).await;
    let (_b, at_b) = start("t", introduction("blue", B)).await;
    a.learn(B, &at_b);
    let error = a.call(B, &WhoAmI, LONG).await.expect_err("another cluster");
    let expected = "node n1 belongs to cluster red, node n2 to cluster blue";
    assert!(matches!(&error, PeerError::Refused(why) if why.contains(expected)), "{error}");
}

#[tokio::test]
async fn a_removed_node_is_refused() {
    let (a, b) = pair().await;
    echo(&b, A, b"before").await.expect("a member");
    a.forget(B);
    let expected = "node 2 was removed from the cluster";
    for _ in 0..2 {
        // The first may meet the end of its connection.
        until("it is refused", || b.report()[0].connected.is_empty()).await;
        let error = echo(&b, A, b"after").await.expect_err("no member");
        assert!(matches!(&error, PeerError::Refused(why) if why.contains(expected)), "{error}");
    }
    assert_eq!(echo(&a, B, b"after").await, Err(PeerError::Refused(expected.to_owned())));
}

#[tokio::test]
async fn who_has_inherited_an_address_is_not_taken_for_the_former() {
    let (a, _) = start("t", introduction("c", A)).await;
    let (b, at_b) = start("t", introduction("c", B)).await;
    let asked = Arc::new(AtomicUsize::new(0));
    let counting = Arc::clone(&asked);
    b.serve(&Handle::current(), move |_, _: Act| {
        counting.fetch_add(1, Ordering::Relaxed);
        async {}
    });
    a.learn(NodeId(3), &at_b);
    let error = a.call(NodeId(3), &Act(0), LONG).await.expect_err("another node");
    assert!(matches!(&error, PeerError::Unreachable(why) if why.contains("a different node, n2")), "{error}");
    assert_eq!(asked.load(Ordering::Relaxed), 0);
    assert_eq!(a.call_address(&at_b, &Act(0), LONG).await, Ok(()), "who is there is called by the address");
}

#[tokio::test]
async fn a_node_that_joins_is_known_by_its_new_name() {
    let (seed, at_seed) = start("t", introduction("c", A)).await;
    let (joining, _) = start("t", Introduction { name: "new".to_owned(), ..Introduction::default() }).await;
    assert_eq!(joining.call_address(&at_seed, &WhoAmI, LONG).await, Ok((None, "new".to_owned())));
    joining.introduce(introduction("c", B));
    joining.learn(A, &at_seed);
    for _ in 0..2 {
        assert_eq!(joining.call(A, &WhoAmI, LONG).await, Ok((Some(B), "n2".to_owned())));
        assert_eq!(joining.call_address(&at_seed, &WhoAmI, LONG).await, Ok((Some(B), "n2".to_owned())));
    }
    drop(seed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_calls_go_on_beside_a_large_one() {
    let (a, b) = pair().await;
    let before = b.report()[0].received_bytes;
    let large = tokio::spawn({
        let a = a.clone();
        async move { a.call(B, &Upload(vec![7; 40 * MIB]), LONG).await }
    });
    until("a part has come", || b.report()[0].received_bytes > before + MIB as u64).await;
    let mut answered = 0;
    while !large.is_finished() {
        echo(&a, B, b"small").await.expect("an answer");
        answered += usize::from(!large.is_finished());
    }
    assert_eq!(large.await.expect("no panic"), Ok(40 * MIB));
    assert!(answered > 0, "the first small call waited for the large one");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_gives_up_a_large_call_disturbs_nobody() {
    let (a, b) = pair().await;
    let large = Upload(vec![7; 8 * MIB]);
    for millis in (0..60).step_by(5) {
        let call = a.call(B, &large, LONG);
        // However fast the machine is, some of them are cut off in the middle.
        drop(timeout(Duration::from_millis(millis), call).await);
        echo(&a, B, b"small").await.expect("an answer");
    }
    assert_eq!(a.call(B, &large, LONG).await, Ok(8 * MIB));
    assert_eq!(a.report()[0].calls, 0);
    drop(b);
}

#[tokio::test]
async fn what_is_large_does_not_travel_among_heartbeats() {
    /// As an entry of a Raft group.
    #[derive(Serialize, Deserialize)]
    struct Entry(#[serde(with = "codec::bytes")] Vec<u8>);
    impl PeerCall for Entry {
        const CALL: protocol::peer::Call = protocol::peer::Call::for_tests(60_005, Lane::Control);
        type Answer = ();
    }

    let (a, b) = pair().await;
    b.serve(&Handle::current(), |_, _: Entry| async {});
    for (size, lanes) in [(1, &[Lane::Control][..]), (MIB, &[Lane::Control, Lane::Bulk])] {
        assert_eq!(a.call(B, &Entry(vec![1; size]), LONG).await, Ok(()));
        assert_eq!(a.report()[0].connected, lanes);
    }
}

#[tokio::test]
async fn calls_that_are_not_served_are_told_apart() {
    /// As a later version might have it.
    #[derive(Serialize, Deserialize)]
    struct LongerAct(u64, u64);
    impl PeerCall for LongerAct {
        const CALL: protocol::peer::Call = Act::CALL;
        type Answer = ();
    }

    let (a, b) = pair().await;
    assert_eq!(a.call(B, &Act(1), LONG).await, Err(PeerError::Unserved(Act::ID)));
    b.serve(&Handle::current(), |_, _: Act| async {});
    assert_eq!(a.call(B, &Act(1), LONG).await, Ok(()));
    assert_eq!(a.call(B, &LongerAct(1, 2), LONG).await, Err(PeerError::Unserved(Act::ID)));
}

#[tokio::test]
async fn a_handler_that_panics_costs_its_caller_the_answer_and_nobody_else() {
    let (a, b) = pair().await;
    let panics = |number: u64| assert!(number != 1, "a test wants a panic");
    b.serve(&Handle::current(), move |_, Act(number)| async move { panics(number) });
    let error = a.call(B, &Act(1), LONG).await.expect_err("a panic");
    assert!(matches!(&error, PeerError::Lost(why) if why.contains("failed")), "{error}");
    assert!(!error.nothing_done());
    assert_eq!(a.call(B, &Act(2), LONG).await, Ok(()));
}

/// `peers` tells of each [`Act`] that begins, and answers none.
fn never_answer(peers: &Peers) -> mpsc::Receiver<u64> {
    let (sender, begun) = mpsc::channel(100);
    peers.serve(&Handle::current(), move |_, Act(number)| {
        sender.try_send(number).expect("a test that listens");
        std::future::pending()
    });
    begun
}

#[tokio::test]
async fn a_call_ends_with_its_time() {
    let (a, b) = pair().await;
    let mut begun = never_answer(&b);
    assert_eq!(a.call(B, &Act(1), SHORT).await, Err(PeerError::Timeout(SHORT)));
    assert_eq!(begun.recv().await, Some(1));
    assert_eq!(a.report()[0].calls, 0, "nobody remembers it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_dies_loses_its_calls_and_is_found_again() {
    let (a, b) = pair().await;
    let mut begun = never_answer(&b);
    let call = tokio::spawn({
        let a = a.clone();
        async move { a.call(B, &Act(1), LONG).await }
    });
    assert_eq!(begun.recv().await, Some(1));
    b.stop().await;
    let error = call.await.expect("no panic").expect_err("its peer died");
    assert!(matches!(error, PeerError::Lost(_)), "{error}");
    let error = echo(&a, B, b"dead").await.expect_err("nobody is there");
    assert!(matches!(error, PeerError::Unreachable(_)), "{error}");

    let address = a.address(B).expect("known");
    let again = TcpListener::bind(&address).await.expect("the same port");
    let b = start_on(again, "t", introduction("c", B));
    echo_in_the_end(&a, B).await;
    b.stop().await;

    let (b, elsewhere) = start("t", introduction("c", B)).await;
    a.learn(B, &elsewhere);
    echo(&a, B, b"moved").await.expect("at its new address at once");
    a.stop().await;
    let error = echo(&a, B, b"late").await.expect_err("stopped");
    assert!(matches!(error, PeerError::Unreachable(_)), "{error}");
    drop(b);
}

#[tokio::test]
async fn a_node_without_an_address_reaches_nobody() {
    let nobody = Peers::none();
    assert!(matches!(echo(&nobody, B, b"").await, Err(PeerError::Unreachable(_))));
    nobody.learn(B, "127.0.0.1:1");
    assert!(matches!(echo(&nobody, B, b"").await, Err(PeerError::Unreachable(_))));
    nobody.stop().await;
}

/// Accepts `B`'s connections and reads nothing after the handshake.
async fn deaf_peer() -> String {
    let (listener, address) = listener().await;
    tokio::spawn(async move {
        let mut open = Vec::new();
        loop {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            let welcome = |_: &Introduction| Reception::Welcome(introduction("c", B));
            handshake::answer(&mut stream, &Keyring::new("t", None), welcome).await.expect("a greeting");
            open.push(stream);
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_reads_nothing_costs_bounded_memory() {
    let (a, _) = start("t", introduction("c", A)).await;
    a.learn(B, &deaf_peer().await);
    let large = Arc::new(Echo(vec![7; MIB]));
    let mut calls = JoinSet::new();
    for _ in 0..200 {
        let (a, large) = (a.clone(), Arc::clone(&large));
        calls.spawn(async move { a.call(B, &*large, Duration::from_secs(1)).await });
    }
    let (mut not_sent, mut unknown) = (0, 0);
    while let Some(ended) = calls.join_next().await {
        let error = ended.expect("no panic").expect_err("nobody answers");
        *(if error.nothing_done() { &mut not_sent } else { &mut unknown }) += 1;
    }
    // 64 have a place on the connection, and a few more in the buffers of the system.
    assert!(unknown > 0 && unknown < 100, "{unknown} may have been sent, {not_sent} not");
    assert_eq!(a.report()[0].calls, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_under_way_are_bounded_and_all_are_answered() {
    const CALLS: usize = 5000;
    let (a, b) = pair().await;
    let (running, gate) = (Arc::new(AtomicUsize::new(0)), Arc::new(Semaphore::new(0)));
    b.serve(&Handle::current(), {
        let (running, gate) = (Arc::clone(&running), Arc::clone(&gate));
        move |_, _: Act| {
            running.fetch_add(1, Ordering::Relaxed);
            let gate = Arc::clone(&gate);
            async move { drop(gate.acquire().await) }
        }
    });
    let mut calls = JoinSet::new();
    for number in 0..CALLS as u64 {
        let a = a.clone();
        calls.spawn(async move { a.call(B, &Act(number), LONG).await });
    }
    until("as many as may", || running.load(Ordering::Relaxed) > 4000).await;
    sleep(SHORT).await;
    let most = running.load(Ordering::Relaxed);
    assert!(most <= 4096, "{most} at once");
    gate.add_permits(CALLS);
    while let Some(ended) = calls.join_next().await {
        assert_eq!(ended.expect("no panic"), Ok(()));
    }
}

/// Proxies one connection to `to` until `stop` is notified. The task then returns both sockets, still open.
async fn link(to: String, stop: Arc<Notify>) -> (String, JoinHandle<(TcpStream, TcpStream)>) {
    let (listener, address) = listener().await;
    let proxy = tokio::spawn(async move {
        let (mut near, _) = listener.accept().await.expect("a connection");
        let mut far = TcpStream::connect(to).await.expect("a connection");
        tokio::select! {
            ended = copy_bidirectional(&mut near, &mut far) => panic!("the connection ended: {ended:?}"),
            () = stop.notified() => (near, far),
        }
    });
    (address, proxy)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_link_is_given_up_and_a_slow_peer_is_not() {
    let (a, b) = pair().await;
    b.serve(&Handle::current(), |_, Act(millis)| sleep(Duration::from_millis(millis)));
    let slow = a.call(B, &Act(3000), LONG);

    let (c, _) = start("t", introduction("c", NodeId(3))).await;
    let stop = Arc::new(Notify::new());
    let (address, proxy) = link(a.address(B).expect("known"), Arc::clone(&stop)).await;
    c.learn(B, &address);
    assert_eq!(c.call(B, &Act(0), LONG).await, Ok(()));
    stop.notify_one();
    // Until its task has ended, the proxy could still forward the next call.
    let _silent_sockets = proxy.await.expect("no panic");
    let lost = c.call(B, &Act(0), LONG);

    let (slow, lost) = tokio::join!(slow, lost);
    assert_eq!(slow, Ok(()));
    assert!(matches!(&lost, Err(PeerError::Lost(why)) if why.contains("keepalive timed out")), "{lost:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_link_loses_everything_until_it_is_healed() {
    let (a, b) = pair().await;
    let mut begun = never_answer(&b);
    echo(&a, B, b"before").await.expect("an answer");
    echo(&b, A, b"before").await.expect("an answer");
    let in_flight = tokio::spawn({
        let a = a.clone();
        async move { a.call(B, &Act(1), 10 * SHORT).await }
    });
    assert_eq!(begun.recv().await, Some(1));

    a.cut(B, true);
    assert_eq!(a.call(B, &WhoAmI, SHORT).await, Err(PeerError::Timeout(SHORT)));
    assert_eq!(b.call(A, &Echo(vec![]), SHORT).await, Err(PeerError::Timeout(SHORT)), "on a connection that was there");
    assert!(b.call(A, &WhoAmI, SHORT).await.is_err(), "on a new one");
    assert_eq!(in_flight.await.expect("no panic"), Err(PeerError::Timeout(10 * SHORT)));

    a.cut(B, false);
    echo_in_the_end(&a, B).await;
    echo_in_the_end(&b, A).await;
}

/// Says what `stream` answers until it ends; the other side must end it.
async fn rest(mut stream: TcpStream) -> Vec<u8> {
    let mut answer = Vec::new();
    // An end by reset is one as well.
    drop(timeout(LONG, stream.read_to_end(&mut answer)).await.expect("it ends"));
    answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_disturbs_nobody() {
    let (a, _b) = pair().await;
    let address = a.address(B).expect("known");
    let mut random = StdRng::seed_from_u64(7);
    for round in 0..200 {
        let mut garbage = vec![0; random.random_range(1..3000)];
        random.fill(&mut garbage[..]);
        let mut stream = TcpStream::connect(&address).await.expect("a connection");
        match round % 4 {
            // Nobody's greeting.
            0 => {}
            // One that is sealed with no key, or too long.
            1 => garbage.splice(0..0, *b"whisp\x01").for_each(drop),
            2 => {
                garbage[0] = u8::from(round % 8 == 2);
                let length = (garbage.len() as u16).to_le_bytes();
                garbage.splice(0..0, [&b"whisp\x01"[..], &length].concat()).for_each(drop);
            }
            // A node that has gone mad.
            _ => {
                let greeted =
                    handshake::greet(&mut stream, &Key::of("t"), Cipher::AesGcm, &introduction("c", NodeId(9))).await;
                let (seal, ..) = greeted.expect("welcome");
                let header = Header { kind: Kind::Answer, call: 1, number: 1, left: garbage.len() as u32 }.encode();
                let mut sealed = vec![0; garbage.len() + 16];
                seal.write_message_with_additional_data(0, &header, &garbage, &mut sealed).expect("sealed");
                if round % 8 == 3 {
                    garbage = [&header[..], &sealed].concat();
                }
            }
        }
        // It may have heard enough before the end.
        drop(stream.write_all(&garbage).await);
        drop(stream.shutdown().await);
        rest(stream).await;
        echo(&a, B, b"undisturbed").await.expect("an answer");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_strangers_keep_nobody_out() {
    let (a, _b) = pair().await;
    let address = a.address(B).expect("known");
    let mut strangers = Vec::new();
    for _ in 0..300 {
        strangers.push(TcpStream::connect(&address).await.expect("a connection"));
    }
    echo_in_the_end(&a, B).await;
    for stranger in strangers {
        assert_eq!(rest(stranger).await, b"");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_fails_while_tokens_rotate() {
    let (a, b) = pair().await;
    let (stop, mut callers) = (CancellationToken::new(), JoinSet::new());
    for (from, to) in [(&a, B), (&b, A)].repeat(4) {
        let (from, stop) = (from.clone(), stop.clone());
        callers.spawn(async move {
            while !stop.is_cancelled() {
                echo(&from, to, b"load").await.expect("an answer");
            }
        });
    }
    let set = |primary: &str, secondary: Option<&str>| [&a, &b].map(|peers| peers.set_tokens(primary, secondary));
    let mut old = "t".to_owned();
    for round in 0..100 {
        let new = round.to_string();
        set(&old, Some(&new));
        a.set_tokens(&new, Some(&old));
        echo(&a, B, b"one phase ahead").await.expect("an answer");
        b.set_tokens(&new, Some(&old));
        until("the old connections drain", || a.calls_with_old_token() + b.calls_with_old_token() == 0).await;
        set(&new, None);
        old = new;
    }
    stop.cancel();
    callers.join_all().await;
}

#[tokio::test]
async fn dropping_a_token_ends_its_connections_and_refuses_new_ones() {
    let (a, b) = pair().await;
    let called = Arc::new(Notify::new());
    let notify = Arc::clone(&called);
    b.serve(&Handle::current(), move |_, _: Act| {
        notify.notify_one();
        std::future::pending()
    });
    b.set_tokens("new", Some("t"));
    let (answer, ()) = tokio::join!(a.call(B, &Act(0), LONG), async {
        called.notified().await;
        assert_eq!(b.calls_with_old_token(), 0, "an inbound call cannot delay a rotation");
        b.set_tokens("new", None);
    });
    assert!(matches!(answer, Err(PeerError::Lost(_))), "{answer:?}");
    assert!(a.call(B, &Act(0), LONG).await.is_err_and(|error| error.is_other_token()));
}

#[tokio::test]
async fn a_handshake_from_before_a_rotation_allows_no_call_after_it() {
    let (b, address) = start("t", introduction("c", B)).await;
    let calls = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&calls);
    b.serve(&Handle::current(), move |_, _: Act| {
        count.fetch_add(1, Ordering::SeqCst);
        async {}
    });
    let mut stream = TcpStream::connect(address).await.expect("a connection");
    let greeted = handshake::greet(&mut stream, &Key::of("t"), Cipher::AesGcm, &introduction("c", A)).await;
    b.set_tokens("new", None);
    let body = codec::encode(&Act(0));
    let header = Header { kind: Kind::Call, call: Act::ID, number: 1, left: body.len() as u32 }.encode();
    let mut sealed = vec![0; body.len() + 16];
    greeted.expect("welcome").0.write_message_with_additional_data(0, &header, &body, &mut sealed).expect("sealed");
    stream.write_all(&[&header[..], &sealed].concat()).await.expect("sent");
    rest(stream).await;
    b.stop().await;
    until("no handler is left", || Arc::strong_count(&calls) == 1).await;
    assert_eq!(calls.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_call_overtakes_paced_calls_that_wait() {
    const PARTS: usize = 200;
    let (a, _) = start("t", introduction("c", A)).await;
    let (b, address) = start("t", introduction("c", B)).await;
    a.learn(B, &address);
    let arrived = AtomicUsize::new(0);
    b.serve(&Handle::current(), move |_, _: Upload| std::future::ready(arrived.fetch_add(1, Ordering::SeqCst)));
    let part = Upload(vec![0; 60_000]);
    a.call(B, &part, LONG).await.expect("a connection");

    // The peer runs on this thread, so it reads nothing until all calls have begun.
    let queued = Notify::new();
    let mut parts: Vec<_> = (0..PARTS).map(|_| Box::pin(a.call_paced(B, &part, LONG, &queued))).collect();
    for part in &mut parts {
        assert!(futures_util::FutureExt::now_or_never(tokio::task::unconstrained(part)).is_none());
    }
    let (position, parts) = tokio::join!(a.call(B, &part, LONG), futures_util::future::try_join_all(parts));
    let position = position.expect("an answer");
    assert!(position < PARTS / 2, "it arrived at position {position}");
    assert_eq!(parts.expect("answers").len(), PARTS);
}

#[tokio::test]
async fn a_detour_keeps_the_caller_and_says_whether_the_call_may_have_run() {
    const FAR: NodeId = NodeId(3);
    let (a, b) = pair().await;
    let (far, address) = start("t", introduction("c", FAR)).await;
    a.set_detours(HashMap::from([(FAR, B)]));
    assert!(matches!(echo(&a, FAR, b"early").await, Err(PeerError::Unreachable(_))));

    b.learn(FAR, &address);
    assert_eq!(echo(&a, FAR, &vec![7; MIB]).await, Ok(()));
    assert_eq!(a.call(FAR, &Act(1), LONG).await, Err(PeerError::Unserved(Act::ID)));
    far.serve(&Handle::current(), |caller, Act(id)| async move { assert_eq!(caller.node, Some(NodeId(id))) });
    assert_eq!(a.call(FAR, &Act(A.0), LONG).await, Ok(()));
    assert!(matches!(a.call(FAR, &Act(B.0), LONG).await, Err(PeerError::Lost(_))));

    assert!(a.call(FAR, &WhoAmI, LONG).await.is_ok());
    assert_eq!(a.transfer(FAR, &Act(A.0), Transfer::new(LONG)).await, Ok(()));
    let direct = a.call(FAR, &protocol::peer::timers::GetTiming, LONG).await;
    assert!(matches!(direct, Err(PeerError::Unreachable(_))), "{direct:?}");
}
