//! Who decides where an activation runs: the rules, and those they are compared with.

use protocol::peer::gossip::NodeLoad;

use super::{
    cluster::HOP,
    host::{CORES, Host, START},
    random::Random,
    work::Action,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheduler {
    /// The nodes, by `placement`.
    Rules,
    /// One that knows the state of all nodes, what is on its way to them, and how long each action runs. It takes the
    /// node where the activation ends first.
    Knowing,
    /// The action's home, which its hash chooses; another only once the memory there is in use, however busy the cores
    /// are.
    ///
    /// Source: apache/openwhisk `ShardingContainerPoolBalancer.scala`.
    #[cfg_attr(not(test), expect(dead_code, reason = "only the tests compare with it"))]
    Home,
}

/// What [`Scheduler::Knowing`] sees. `on_the_way`: activations that were sent there and have not arrived.
pub struct Sight<'a> {
    pub host: &'a Host,
    pub on_the_way: u32,
}

/// The node where a call of `action` that came to `entry` ends first; of equals, the least busy.
pub fn knowing<'a>(nodes: impl Iterator<Item = Sight<'a>>, action: &Action, entry: usize) -> usize {
    let rated = nodes.enumerate().map(|(node, Sight { host, on_the_way })| {
        let load = host.load();
        let busy = f64::from(load.running + load.queued + on_the_way + 1) / f64::from(CORES);
        let work = match (load.has_idle(action.hash), has_room(load, action)) {
            (true, _) => action.run,
            (false, true) => START + action.run,
            (false, false) => f64::MAX,
        };
        let hops = if node == entry { 0.0 } else { 2.0 * HOP };
        (hops + work * busy.max(1.0), busy, node)
    });
    let first = rated.min_by(|a, b| a.0.total_cmp(&b.0).then(a.1.total_cmp(&b.1)));
    first.map_or(entry, |(.., node)| node)
}

/// The first node in the action's own order whose running containers leave memory for it; without any, the first.
pub fn home<'a>(nodes: impl Iterator<Item = Sight<'a>>, action: &Action) -> usize {
    let rated = nodes.enumerate().map(|(node, Sight { host, .. })| {
        let place = Random::new(u64::from(action.hash) << 32 | node as u64).number();
        (!has_room(host.load(), action), place, node)
    });
    rated.min().map_or(0, |(.., node)| node)
}

/// Is there memory for one more container, or would there be without idle ones?
fn has_room(load: &NodeLoad, action: &Action) -> bool {
    u64::from(load.memory_free_mb + load.memory_reclaimable_mb) >= action.spec.memory.as_mib()
}
