//! What happens to nodes and to the links between them.

use std::{
    fmt,
    ops::Range,
    sync::{Mutex, PoisonError},
    thread::{self, sleep},
    time::{Duration, Instant},
};

use rand::{
    Rng,
    rngs::StdRng,
    seq::{IndexedRandom, IteratorRandom, SliceRandom},
};
use rustix::process::Signal;

use super::{Clients, effects::Effects};
use crate::{
    cluster::Cluster,
    machine::Disk,
    network::{Link, Network},
    node::TestNode,
    slow_disks::SlowDisks,
};

/// One thing that can be the matter with a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Fault {
    /// `kill -9`, and a start on the same disk.
    Kill,
    /// It is told to stop, does so in order, and starts again.
    Stop,
    /// It stands still: shorter or longer than a lease, and than a session.
    Pause,
    /// No packet of another node reaches it, nor the other way round.
    Cut,
    /// The same, but for those on its side: as many as leave the others a majority.
    Split,
    /// It hears nobody, and all hear it …
    Deaf,
    /// … or nobody hears it.
    Mute,
    Loss,
    Delay,
    /// Others fill its disk.
    Full,
    /// Each of its fsyncs takes [`SLOW_FSYNC`].
    SlowDisk,
}

impl Fault {
    /// Does the node serve on while the log of the others reaches it late or never? One with a full disk takes none of it.
    fn is_partition(self) -> bool {
        !matches!(self, Self::Kill | Self::Stop | Self::Pause)
    }
}

pub const ALL: &[Fault] = &[
    Fault::Kill,
    Fault::Stop,
    Fault::Pause,
    Fault::Cut,
    Fault::Split,
    Fault::Deaf,
    Fault::Mute,
    Fault::Loss,
    Fault::Delay,
    Fault::Full,
    Fault::SlowDisk,
];
/// What every run begins with, and how long it lasts, each at who leads `meta` then.
const FIRST: &[(Fault, Duration)] = &[
    // Until another leads and has given it up for lost, also on a slow machine.
    (Fault::Pause, Duration::from_secs(8)),
    // It is started again while leases run that it granted.
    (Fault::Kill, Duration::ZERO),
    // It hands leadership over while clients write.
    (Fault::Stop, Duration::ZERO),
    // Of five nodes, one goes on following it.
    (Fault::Split, Duration::from_secs(5)),
    // Shorter than a lease; longer than a lease and shorter than a session.
    (Fault::Pause, Duration::from_millis(100)),
    (Fault::Pause, Duration::from_millis(1500)),
];
/// A run of at least this duration must include every planned fault.
const ALL_WITHIN: Duration = Duration::from_secs(110);

/// How long a fault lasts, in milliseconds: shorter than any lease, about as long as a failover, and longer than a session
/// (3 s).
const LENGTHS: [Range<u64>; 3] = [20..180, 200..1_500, 3_500..6_000];
const SLOW_FSYNC: Duration = Duration::from_millis(200);
/// Between two rounds of faults.
const PEACE: Range<u64> = 300..4_000;
/// So long after a fault things may still be on the mend.
const MENDING: Duration = Duration::from_secs(1);

/// A fault that a node had.
#[derive(Debug, Clone)]
pub struct Hit {
    /// The node's place in the cluster.
    pub victim: usize,
    pub fault: Fault,
    /// From when it was so, until the node served again.
    pub time: Range<Instant>,
}

/// All that was done.
#[derive(Debug, Default)]
pub struct Done(pub Vec<Hit>);

impl Done {
    /// Which of the `planned` faults no node had, though there was `time` for them.
    pub(super) fn lack(&self, planned: &[Fault], time: Duration) -> impl Iterator<Item = Fault> {
        let is_due = move |fault: &Fault| time >= ALL_WITHIN || is_first(*fault);
        planned.iter().copied().filter(is_due).filter(move |fault| self.0.iter().all(|hit| hit.fault != *fault))
    }
}

impl fmt::Display for Done {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let times = |fault: &Fault| self.0.iter().filter(|hit| hit.fault == *fault).count();
        let times: Vec<String> = ALL.iter().map(|fault| format!("{fault:?} {}", times(fault))).collect();
        formatter.write_str(&times.join(", "))
    }
}

/// What is to happen to one node.
#[derive(Clone, Copy)]
struct Trouble {
    victim: usize,
    fault: Fault,
    lasts: Duration,
    /// What becomes of packets to it, and of its own.
    links: [Link; 2],
}

/// Injects faults into a minority of the nodes until the time of `clients` is over and all required faults have happened.
/// Returns with all nodes running and all links healed.
///
/// The second result has the packet losses of nodes that led `meta` or the shard of `tester` when the loss began.
pub(super) fn trouble(
    cluster: &mut Cluster,
    network: &Network,
    slow_disks: &SlowDisks,
    clients: &Clients,
    faults: &[Fault],
    effects: &mut Effects,
    rng: &mut StdRng,
) -> (Done, Vec<Hit>) {
    let nodes = cluster.nodes.len();
    let links = Links { network, of_nodes: Mutex::new(vec![None; nodes]) };
    let mut done = Done::default();
    let mut lossy_leaders = Vec::new();
    let mut first = FIRST.iter().filter(|(fault, _)| faults.contains(fault));
    // With those the first turn is whole.
    let mut left: Vec<Fault> = faults.iter().copied().filter(|fault| !is_first(*fault)).collect();
    left.shuffle(rng);
    while clients.began.elapsed() < clients.time || done.lack(faults, clients.time).next().is_some() {
        let leader = effects.look(cluster);
        let mut troubles: Vec<Trouble> = match leader.and_then(|leader| Some((leader, first.next()?))) {
            Some((victim, (fault, lasts))) => vec![Trouble { lasts: *lasts, ..Trouble::new(victim, *fault, rng) }],
            None => {
                let victims = victims(nodes, leader, rng);
                victims.into_iter().map(|victim| Trouble::new(victim, next(&mut left, faults, rng), rng)).collect()
            }
        };
        fill_side(&mut troubles, nodes, rng);
        let has_loss = troubles.iter().any(|trouble| trouble.fault == Fault::Loss);
        let shard_leader = has_loss.then(|| cluster.leader_of(&cluster.shard_of("tester"))).flatten();
        clients.say(&troubles.iter().map(Trouble::to_string).collect::<Vec<_>>().join(", "));
        clients.faults.begin();
        if troubles.iter().any(|trouble| trouble.fault.is_partition()) {
            clients.partitions.begin();
        }
        let hits = thread::scope(|scope| {
            let nodes = cluster.with_disks().enumerate();
            let hits = nodes.filter_map(|(place, (node, disk))| {
                let trouble = troubles.iter().find(|trouble| trouble.victim == place)?;
                let links = &links;
                Some(scope.spawn(move || trouble.happen(node, disk, slow_disks, links)))
            });
            let hits: Vec<_> = hits.collect();
            hits.into_iter().map(|hit| hit.join().expect("the node comes back")).collect::<Vec<_>>()
        });
        let has_led = |hit: &&Hit| [leader, shard_leader].contains(&Some(hit.victim));
        lossy_leaders.extend(hits.iter().filter(|hit| hit.fault == Fault::Loss).filter(has_led).cloned());
        done.0.extend(hits);
        let healed = Instant::now();
        let peace = Duration::from_millis(rng.random_range(PEACE));
        sleep(peace.min(MENDING));
        if peace > MENDING {
            clients.faults.end();
            clients.partitions.end();
            sleep(peace.saturating_sub(healed.elapsed()));
        }
    }
    sleep(MENDING);
    clients.faults.end();
    clients.partitions.end();
    (done, lossy_leaders)
}

/// Gives a node that is split off the company of all others that a majority can do without.
fn fill_side(troubles: &mut Vec<Trouble>, nodes: usize, rng: &mut StdRng) {
    let Some(split) = troubles.iter().copied().find(|trouble| trouble.fault == Fault::Split) else { return };
    let well = (0..nodes).filter(|node| troubles.iter().all(|trouble| trouble.victim != *node));
    let company = well.choose_multiple(rng, (nodes - 1) / 2 - troubles.len());
    troubles.extend(company.into_iter().map(|victim| Trouble { victim, ..split }));
}

fn is_first(fault: Fault) -> bool {
    FIRST.iter().any(|(first, _)| *first == fault)
}

/// At most so many that a majority is left. The leader of `meta` is among them as often as not.
fn victims(nodes: usize, leader: Option<usize>, rng: &mut StdRng) -> Vec<usize> {
    let count = rng.random_range(1..=(nodes - 1) / 2);
    let mut victims: Vec<usize> = leader.filter(|_| rng.random_bool(0.5)).into_iter().collect();
    while victims.len() < count {
        let next = rng.random_range(0..nodes);
        if !victims.contains(&next) {
            victims.push(next);
        }
    }
    victims
}

/// Each of `faults` once before any comes again. `left`: those of this turn.
fn next(left: &mut Vec<Fault>, faults: &[Fault], rng: &mut StdRng) -> Fault {
    if left.is_empty() {
        left.extend(faults);
        left.shuffle(rng);
    }
    left.pop().expect("there are faults")
}

impl Trouble {
    fn new(victim: usize, fault: Fault, rng: &mut StdRng) -> Self {
        let lasts = LENGTHS.choose(rng).expect("there are lengths").clone();
        let lasts = Duration::from_millis(rng.random_range(lasts));
        let (fine, cut) = (Link::default(), Link { is_cut: true, ..Link::default() });
        let links = match fault {
            Fault::Cut | Fault::Split => [cut, cut],
            Fault::Deaf => [cut, fine],
            Fault::Mute => [fine, cut],
            Fault::Loss => [Link { loss: rng.random_range(0.05..0.3), ..fine }; 2],
            Fault::Delay => [Link { delay: Duration::from_millis(rng.random_range(1..80)), ..fine }; 2],
            Fault::Kill | Fault::Stop | Fault::Pause | Fault::Full | Fault::SlowDisk => [fine; 2],
        };
        Self { victim, fault, lasts, links }
    }

    /// Returns when `node` serves again.
    fn happen(&self, node: &mut TestNode, disk: &Disk, slow_disks: &SlowDisks, links: &Links<'_>) -> Hit {
        links.set(self.victim, Some(*self));
        match self.fault {
            Fault::Kill => node.kill(),
            Fault::Stop => node.stop(),
            Fault::Pause => node.signal(Signal::STOP),
            Fault::Full => disk.fill(),
            Fault::SlowDisk => slow_disks.set(node, SLOW_FSYNC),
            Fault::Cut | Fault::Split | Fault::Deaf | Fault::Mute | Fault::Loss | Fault::Delay => {}
        }
        let began = Instant::now();
        sleep(self.lasts);
        match self.fault {
            Fault::Kill | Fault::Stop => node.launch(),
            Fault::Pause => node.signal(Signal::CONT),
            Fault::Full => disk.clear(),
            Fault::SlowDisk => slow_disks.set(node, Duration::ZERO),
            Fault::Cut | Fault::Split | Fault::Deaf | Fault::Mute | Fault::Loss | Fault::Delay => {}
        }
        links.set(self.victim, None);
        node.wait_ready();
        Hit { victim: self.victim, fault: self.fault, time: began..Instant::now() }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?} for {:?}: n{}", self.fault, self.lasts, self.victim + 1)
    }
}

/// The network while several nodes have trouble with it. Clients are host 0 and reach all.
struct Links<'n> {
    network: &'n Network,
    of_nodes: Mutex<Vec<Option<Trouble>>>,
}

impl Links<'_> {
    fn set(&self, node: usize, trouble: Option<Trouble>) {
        let mut of_nodes = self.of_nodes.lock().unwrap_or_else(PoisonError::into_inner);
        of_nodes[node] = trouble;
        let links = |node: usize| of_nodes[node].map(|trouble| trouble.links).unwrap_or_default();
        let is_split = |node: usize| of_nodes[node].is_some_and(|trouble| trouble.fault == Fault::Split);
        for to in 0..of_nodes.len() {
            for from in (0..of_nodes.len()).filter(|from| *from != to) {
                let ([inbound, _], [_, outbound]) = (links(to), links(from));
                let link = Link {
                    is_cut: (inbound.is_cut || outbound.is_cut) && !(is_split(from) && is_split(to)),
                    loss: inbound.loss.max(outbound.loss),
                    delay: inbound.delay.max(outbound.delay),
                };
                self.network.set(from + 1, to + 1, link);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_run_needs_all_its_faults_and_a_short_one_the_first() {
        let now = Instant::now();
        let done = Done(vec![Hit { victim: 0, fault: Fault::Kill, time: now..now }]);
        let lack = |time| done.lack(&[Fault::Kill, Fault::Pause, Fault::Cut], time).collect::<Vec<_>>();
        assert_eq!(lack(ALL_WITHIN), [Fault::Pause, Fault::Cut]);
        assert_eq!(lack(ALL_WITHIN / 2), [Fault::Pause]);
    }
}
