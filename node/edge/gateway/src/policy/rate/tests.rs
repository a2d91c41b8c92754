//! Several limiters connected in memory, on a paused clock.

use std::{
    collections::HashSet,
    sync::atomic::{AtomicUsize, Ordering},
};

use protocol::codec;
use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::{task::JoinSet, time::advance};

use super::{table::MAX_WINDOWS, *};

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Network {
    tables: Mutex<HashMap<NodeId, Arc<Mutex<Table>>>>,
    /// Nodes that gossip still lists, but that do not answer.
    down: Mutex<HashSet<NodeId>>,
    calls: AtomicUsize,
}

#[async_trait]
impl Cluster for (NodeId, Arc<Network>) {
    fn live(&self) -> Vec<NodeId> {
        self.1.tables.lock().keys().copied().filter(|node| *node != self.0).collect()
    }

    async fn call(&self, node: NodeId, call: &TakePermits) -> Result<Option<Grant>, PeerError> {
        self.1.calls.fetch_add(1, Ordering::Relaxed);
        if self.1.down.lock().contains(&node) {
            return Err(PeerError::Timeout(CALL_TIMEOUT));
        }
        tokio::task::yield_now().await;
        let (_, answer) = grant(&self.1.tables.lock()[&node], call);
        tokio::task::yield_now().await;
        Ok(answer)
    }
}

fn cluster(size: u64) -> (Arc<Network>, Vec<Arc<Limiter>>) {
    let network = Arc::new(Network::default());
    let nodes = (0..size).map(NodeId).map(|node| {
        let limiter = Limiter::new(node, Box::new((node, Arc::clone(&network))));
        network.tables.lock().insert(node, Arc::clone(&limiter.table));
        Arc::new(limiter)
    });
    let nodes = nodes.collect();
    (network, nodes)
}

fn api(owner: &str) -> ApiId {
    ApiId::new(&EntityName::new(owner).unwrap(), "api")
}

fn limit(rate: u32) -> Limit {
    Limit { id: 1, rate, window: MINUTE, per_key: false }
}

/// How many of `calls` requests are admitted.
async fn admitted(node: &Limiter, limits: &[Limit], key: Option<KeyId>, calls: u32) -> u32 {
    let (api, mut admitted) = (api("a"), 0);
    for _ in 0..calls {
        admitted += u32::from(node.acquire(&api, limits, key).await.is_ok());
    }
    admitted
}

/// The index of the home of [`limit`].
fn home(nodes: &[Arc<Limiter>]) -> usize {
    let counter = Counter { api: "api".into(), limit: 1, key: None };
    nodes.iter().position(|node| node.homes(&counter).is_empty()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_window_begins_with_its_first_request_and_is_the_same_on_all_nodes() {
    let (network, nodes) = cluster(3);
    advance(MINUTE / 2).await;
    assert_eq!(admitted(&nodes[0], &[limit(3)], None, 2).await, 2);
    advance(MINUTE / 4).await;
    assert_eq!(admitted(&nodes[1], &[limit(3)], None, 2).await, 1);
    for node in &nodes {
        assert_eq!(node.acquire(&api("a"), &[limit(3)], None).await, Err(Refusal::Exceeded(MINUTE * 3 / 4)));
    }
    let calls = network.calls.load(Ordering::Relaxed);
    for node in &nodes {
        assert_eq!(admitted(node, &[limit(3)], None, 10).await, 0);
    }
    assert_eq!(network.calls.load(Ordering::Relaxed), calls, "repeated refusals are local");
    advance(MINUTE * 3 / 4).await;
    assert_eq!(admitted(&nodes[2], &[limit(3)], None, 4).await, 3);
}

#[tokio::test(start_paused = true)]
async fn the_first_refusal_comes_between_95_and_100_percent_of_the_rate() {
    let mut random = StdRng::seed_from_u64(1);
    let mut was_early = false;
    for _ in 0..25 {
        let (rate, (_, nodes)) = (random.random_range(1..2000), cluster(random.random_range(1..=7)));
        let (mut total, mut node) = (0, 0);
        while admitted(&nodes[node], &[limit(rate)], None, 1).await == 1 {
            total += 1;
            if random.random_ratio(1, 100) {
                node = random.random_range(0..nodes.len());
            }
        }
        assert!(total <= rate && total * 100 >= rate * 95, "{total} of {rate} on {} nodes", nodes.len());
        was_early |= total < rate;
        for node in &nodes {
            total += admitted(node, &[limit(rate)], None, rate / 10 + 1).await;
        }
        assert_eq!(total, rate, "the other nodes hold the rest");
    }
    assert!(was_early);
}

#[tokio::test(start_paused = true)]
async fn a_burst_on_all_nodes_does_not_overshoot_and_most_requests_need_no_call() {
    for (rate, most_calls) in [(10, 100), (10_000, 3000)] {
        let (network, nodes) = cluster(5);
        let mut clients = JoinSet::new();
        for client in 0..40 {
            let node = Arc::clone(&nodes[client % 5]);
            clients.spawn(async move { admitted(&node, &[limit(rate)], None, rate / 10 + 1).await });
        }
        let total: u32 = clients.join_all().await.into_iter().sum();
        assert!(total <= rate && total * 100 >= rate * 95, "{total} of {rate}");
        let calls = network.calls.load(Ordering::Relaxed);
        assert!(calls <= most_calls, "{calls}");
    }
}

#[tokio::test(start_paused = true)]
async fn keys_count_separately_and_a_refused_request_takes_nothing() {
    let (_, nodes) = cluster(3);
    let limits = [Limit { id: 2, rate: 4, window: 2 * MINUTE, per_key: true }, limit(6)];
    assert_eq!(admitted(&nodes[0], &limits, Some(KeyId(1)), 9).await, 4);
    assert_eq!(admitted(&nodes[1], &limits, Some(KeyId(2)), 9).await, 2);
    advance(MINUTE).await;
    assert_eq!(admitted(&nodes[1], &limits, Some(KeyId(2)), 9).await, 2);
}

#[tokio::test(start_paused = true)]
async fn the_count_outlives_its_home() {
    let (network, nodes) = cluster(3);
    let home = home(&nodes);
    let (one, other) = (&nodes[(home + 1) % 3], &nodes[(home + 2) % 3]);
    assert_eq!(admitted(one, &[limit(10)], None, 4).await, 4);
    // A restart loses the home's memory.
    *nodes[home].table.lock() = Table::default();
    advance(MINUTE / 2).await;
    assert_eq!(admitted(one, &[limit(10)], None, 2).await, 2);
    network.down.lock().insert(nodes[home].node);
    assert_eq!(admitted(one, &[limit(10)], None, 1).await, 1);
    assert_eq!(admitted(other, &[limit(10)], None, 9).await, 3);
    assert_eq!(other.acquire(&api("a"), &[limit(10)], None).await, Err(Refusal::Exceeded(MINUTE / 2)));
}

#[tokio::test(start_paused = true)]
async fn a_namespace_with_too_many_counters_affects_only_itself_until_they_end() {
    let (_, nodes) = cluster(1);
    let (node, limits, full) = (&nodes[0], [Limit { per_key: true, ..limit(2) }], api("full"));
    for key in 0..MAX_WINDOWS as u64 {
        assert_eq!(node.acquire(&full, &limits, Some(KeyId(key))).await, Ok(()));
    }
    let new = Some(KeyId(u64::MAX));
    assert_eq!(node.acquire(&full, &limits, new).await, Err(Refusal::Full(SWEEP_INTERVAL)));
    assert_eq!(node.acquire(&full, &limits, Some(KeyId(0))).await, Ok(()));
    assert_eq!(node.acquire(&api("other"), &limits, new).await, Ok(()));
    advance(MINUTE).await;
    assert_eq!(node.acquire(&full, &limits, new).await, Ok(()));
}

#[test]
fn wire_bytes_are_frozen() {
    let progress = Progress { granted: 6, remaining: Duration::new(7, 8) };
    let counter = Counter { api: "b".into(), limit: 2, key: Some(KeyId(3)) };
    let owner = EntityName::new("a").unwrap();
    let call = TakePermits { owner, counter, rate: 4, window: MINUTE, wanted: 5, known: Some(progress) };
    let frozen = |bytes: Vec<u8>, expected: &str| assert_eq!(hex::encode(bytes), expected.replace(' ', ""));
    frozen(
        codec::encode(&call),
        "01 0100000000000000 61 0100000000000000 62 0200000000000000 01 0300000000000000 04000000 \
         3c00000000000000 00000000 05000000 01 06000000 0700000000000000 08000000",
    );
    frozen(codec::encode(&Some(Grant { permits: 9, progress })), "01 01 09000000 06000000 0700000000000000 08000000");
    assert_eq!(TakePermits::ID, 140);
}

#[test]
fn the_order_of_homes_is_frozen() {
    let counter = Counter { api: "b".into(), limit: 2, key: Some(KeyId(3)) };
    let mut nodes = [1, 2, 3, 4, 5, 6, 7, 8];
    nodes.sort_by_key(|node| rank(&counter, NodeId(*node)));
    assert_eq!(nodes, [6, 1, 4, 7, 5, 3, 8, 2]);
}
