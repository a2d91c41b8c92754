//! The simulated cluster: calls arrive at any node, work goes from node to node, and each node knows what it was told.

use std::{
    cmp::Ordering,
    collections::BinaryHeap,
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{NodeId, peer::gossip::NodeLoad};
use whisp_containers::placement::{self, PeerLoad, PlacementRequest};

use super::{
    host::{Arrived, CORES, Ended, Host},
    random::Random,
    report::Report,
    schedulers::{self, Scheduler, Sight},
    work::{Action, Actions},
};

/// One way between two nodes, seconds.
pub const HOP: f64 = 0.000_25;
/// A node tells of itself so often, seconds.
const GOSSIP: f64 = 1.0;
const ACTIONS_PER_NODE: usize = 20;

/// What is simulated. Times in seconds.
#[derive(Debug, Clone, Copy)]
pub struct Run {
    pub nodes: usize,
    /// Part of all processor time that the activations take. Starts of containers come on top.
    pub load: f64,
    /// The load grows for so long. As long again, containers find their places.
    pub growth: f64,
    /// How long it is measured, after that.
    pub measured: f64,
    pub seed: u64,
}

#[derive(Debug, Clone, Copy)]
struct Activation {
    action: usize,
    run: f64,
    called: f64,
    /// The node that was called.
    entry: usize,
    /// Where it is, or is sent.
    at: usize,
    refusals: u32,
}

#[derive(Debug)]
enum Event {
    Call,
    /// Something is due on the node, unless that has changed since.
    Due {
        node: usize,
        version: u32,
    },
    Delivered {
        id: usize,
    },
    /// Back at the node that was called, with the load of the one that had it. `ended`: `None` if nothing ran.
    Returned {
        id: usize,
        load: Arc<NodeLoad>,
        ended: Option<Ended>,
    },
    Gossip {
        node: usize,
    },
}

struct Node {
    host: Host,
    /// Counts what was scheduled for it.
    version: u32,
    on_the_way: u32,
    /// What it knows of all nodes, and since when; of itself, nothing.
    known: Vec<(Arc<NodeLoad>, Instant)>,
}

struct Cluster {
    run: Run,
    scheduler: Scheduler,
    actions: Actions,
    random: Random,
    began: Instant,
    now: f64,
    events: BinaryHeap<Scheduled>,
    scheduled: u64,
    nodes: Vec<Node>,
    activations: Vec<Activation>,
    report: Report,
}

/// The same run has the same calls under all schedulers.
pub fn simulate(run: Run, scheduler: Scheduler) -> Report {
    let began = Instant::now();
    let unused = Arc::clone(Host::new(began).load());
    let node = |_| Node {
        host: Host::new(began),
        version: 0,
        on_the_way: 0,
        known: vec![(Arc::clone(&unused), began); run.nodes],
    };
    let mut cluster = Cluster {
        run,
        scheduler,
        actions: Actions::new(run.nodes * ACTIONS_PER_NODE),
        random: Random::new(run.seed),
        began,
        now: 0.0,
        events: BinaryHeap::new(),
        scheduled: 0,
        nodes: (0..run.nodes).map(node).collect(),
        activations: Vec::new(),
        report: Report::default(),
    };
    cluster.go();
    cluster.report.finish(run.measured);
    cluster.report
}

impl Cluster {
    fn go(&mut self) {
        self.schedule(0.0, Event::Call);
        for node in 0..self.run.nodes {
            self.schedule(GOSSIP * node as f64 / self.run.nodes as f64, Event::Gossip { node });
        }
        let cores = self.run.nodes as f64 * f64::from(CORES);
        let calls_per_second = self.run.load * cores / self.actions.average();
        let end = 2.0 * self.run.growth + self.run.measured;
        while let Some(Scheduled { at, event, .. }) = self.events.pop()
            && at < end
        {
            self.now = at;
            match event {
                Event::Call => {
                    let grown = (0.02 + at / self.run.growth).min(1.0);
                    let pause = self.random.interval() / (calls_per_second * grown);
                    self.schedule(at + pause, Event::Call);
                    self.call();
                }
                Event::Due { node, version } if self.nodes[node].version == version => self.advance(node),
                Event::Due { .. } => {}
                Event::Delivered { id } => self.delivered(id),
                Event::Returned { id, load, ended } => {
                    let Activation { entry, at, .. } = self.activations[id];
                    self.nodes[entry].known[at] = (load, self.instant(self.now));
                    match ended {
                        Some(ended) => self.answer(ended),
                        None => {
                            self.activations[id].refusals += 1;
                            self.place(id);
                        }
                    }
                }
                Event::Gossip { node } => {
                    let load = Arc::clone(self.nodes[node].host.load());
                    let heard = self.instant(at);
                    self.nodes.iter_mut().for_each(|other| other.known[node] = (Arc::clone(&load), heard));
                    self.schedule(at + GOSSIP, Event::Gossip { node });
                }
            }
        }
    }

    fn schedule(&mut self, at: f64, event: Event) {
        self.scheduled += 1;
        self.events.push(Scheduled { at, order: self.scheduled, event });
    }

    fn call(&mut self) {
        let (action, run) = self.actions.call(&mut self.random);
        let entry = self.random.below(self.run.nodes);
        let id = self.activations.len();
        self.activations.push(Activation { action, run, called: self.now, entry, at: entry, refusals: 0 });
        self.count(|report| &mut report.calls);
        self.place(id);
    }

    /// At the node that was called: here, or on the way to another.
    fn place(&mut self, id: usize) {
        let Activation { entry, .. } = self.activations[id];
        let to = match self.scheduler {
            Scheduler::Rules => self.by_rules(entry, &self.request(id)),
            Scheduler::Knowing => schedulers::knowing(self.sights(), self.action(id), entry),
            Scheduler::Home => schedulers::home(self.sights(), self.action(id)),
        };
        self.activations[id].at = to;
        if to == entry {
            self.arrive(id);
        } else {
            self.count(|report| &mut report.forwarded);
            self.nodes[to].on_the_way += 1;
            self.schedule(self.now + HOP, Event::Delivered { id });
        }
    }

    fn sights(&self) -> impl Iterator<Item = Sight<'_>> {
        self.nodes.iter().map(|node| Sight { host: &node.host, on_the_way: node.on_the_way })
    }

    fn action(&self, id: usize) -> &Action {
        &self.actions.0[self.activations[id].action]
    }

    fn request(&self, id: usize) -> PlacementRequest {
        let Activation { called, refusals, .. } = self.activations[id];
        let Action { hash, spec, .. } = self.action(id);
        let (memory_mb, seed) = (spec.memory.as_mib() as u32, Random::new(id as u64).number());
        PlacementRequest {
            pool_hash: *hash,
            memory_mb,
            has_followers: false,
            is_brief: false,
            arrived: self.instant(called),
            seed,
            refusals,
        }
    }

    /// What node `here` decides.
    fn by_rules(&self, here: usize, request: &PlacementRequest) -> usize {
        let Node { host, known, .. } = &self.nodes[here];
        let others = known.iter().enumerate().filter(|(node, _)| *node != here);
        let others =
            others.map(|(node, (load, reported))| PeerLoad { node: NodeId(node as u64), load, reported: *reported });
        placement::better_peer(host.load(), others, request).map_or(here, |node| node.0 as usize)
    }

    fn delivered(&mut self, id: usize) {
        let at = self.activations[id].at;
        self.nodes[at].on_the_way -= 1;
        let request = self.request(id);
        let must_stay = self.scheduler != Scheduler::Rules || request.is_last();
        if must_stay
            || self.by_rules(at, &PlacementRequest { arrived: self.instant(self.now), refusals: 0, ..request }) == at
        {
            self.arrive(id);
        } else {
            self.count(|report| &mut report.sent_back);
            self.send_back(id, Arc::clone(self.nodes[at].host.load()), None);
        }
    }

    /// At the node that is to run it.
    fn arrive(&mut self, id: usize) {
        let Activation { action, run, at, .. } = self.activations[id];
        self.nodes[at].host.run(Arrived { id, run }, &self.actions.0[action].spec, self.now);
        self.advance(at);
    }

    fn advance(&mut self, node: usize) {
        // Who answers has not got the container back yet.
        let load = Arc::clone(self.nodes[node].host.load());
        for ended in self.nodes[node].host.advance(self.now) {
            if self.activations[ended.id].entry == node {
                self.answer(ended);
            } else {
                self.send_back(ended.id, Arc::clone(&load), Some(ended));
            }
        }
        let Node { host, version, .. } = &mut self.nodes[node];
        *version += 1;
        let due = Event::Due { node, version: *version };
        if let Some(at) = host.next_event() {
            self.schedule(at, due);
        }
    }

    fn send_back(&mut self, id: usize, load: Arc<NodeLoad>, ended: Option<Ended>) {
        self.schedule(self.now + HOP, Event::Returned { id, load, ended });
    }

    fn answer(&mut self, ended: Ended) {
        if self.is_measured() {
            let Activation { called, run, .. } = self.activations[ended.id];
            self.report.ended(self.now - called, run, ended.start);
        }
    }

    fn instant(&self, at: f64) -> Instant {
        self.began + Duration::from_secs_f64(at)
    }

    fn is_measured(&self) -> bool {
        self.now >= 2.0 * self.run.growth
    }

    /// Adds one to what `counter` finds in the report.
    fn count(&mut self, counter: fn(&mut Report) -> &mut u64) {
        if self.is_measured() {
            *counter(&mut self.report) += 1;
        }
    }
}

#[derive(Debug)]
struct Scheduled {
    at: f64,
    /// Of two at one time, the first comes first.
    order: u64,
    event: Event,
}

impl Ord for Scheduled {
    /// The next is the greatest.
    fn cmp(&self, other: &Self) -> Ordering {
        other.at.total_cmp(&self.at).then(other.order.cmp(&self.order))
    }
}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Scheduled {}
