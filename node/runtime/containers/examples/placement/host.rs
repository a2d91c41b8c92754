//! A simulated node. Its containers are decided about by the real [`PoolState`], and do nothing but use the processor.

use std::{
    cell::OnceCell,
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{ByteSize, peer::gossip::NodeLoad};
use whisp_containers::{
    Need, StartKind,
    pool_state::{ActionId, ContainerId, Effect, Effects, Held, Limits, PoolState, Share, WaiterId},
};

use super::processor::Processor;

pub const CORES: u16 = 8;
/// For containers: eight for each core, as most have a limit of 256 MB.
const MEMORY_MB: u64 = 16 << 10;
/// Processor time of the start of a container, seconds. Node.js takes half of it, Docker more.
pub const START: f64 = 0.1;

/// An activation at the node that runs it.
#[derive(Debug, Clone, Copy)]
pub struct Arrived {
    pub id: usize,
    /// Processor time that it takes, seconds.
    pub run: f64,
}

/// An activation that is over. `start`: how its container began with it; `None`: the node was full and refused it.
#[derive(Debug, Clone, Copy)]
pub struct Ended {
    pub id: usize,
    pub start: Option<StartKind>,
}

#[derive(Debug)]
struct Container;

impl Share for Container {
    fn split(self) -> (Self, Self) {
        (Self, Self)
    }

    fn join(self, _: Self) -> Self {
        self
    }
}

#[derive(Debug)]
enum Job {
    Start { action: ActionId, id: ContainerId },
    Run { id: usize, action: ActionId, held: Held<Container> },
}

#[derive(Debug)]
pub struct Host {
    began: Instant,
    processor: Processor<Job>,
    pools: PoolState<Container, Arrived, ()>,
    refused: Vec<Ended>,
    /// Of the pools, since they last changed.
    load: OnceCell<Arc<NodeLoad>>,
}

impl Host {
    pub fn new(began: Instant) -> Self {
        let limits = Limits {
            memory: ByteSize::mib(MEMORY_MB),
            creations: 2 * usize::from(CORES),
            // Nobody looks for what is idle for long.
            pause_grace: None,
            ..Limits::default()
        };
        let pools = PoolState::new(limits, Vec::new());
        Self { began, processor: Processor::new(CORES), pools, refused: Vec::new(), load: OnceCell::new() }
    }

    pub fn load(&self) -> &Arc<NodeLoad> {
        self.load.get_or_init(|| Arc::new(self.pools.load(CORES)))
    }

    /// Runs it, in whatever container it gets.
    pub fn run(&mut self, arrived: Arrived, need: &Need, now: f64) {
        self.load.take();
        match self.pools.take_warm(&need.key) {
            Some((action, held)) => self.begin(arrived, action, held, now),
            None => {
                let at = self.instant(now);
                let effects = self.pools.acquire(need.clone(), WaiterId(arrived.id as u64), arrived, at);
                self.carry_out(effects, now);
            }
        }
    }

    /// When something happens here by itself.
    pub fn next_event(&self) -> Option<f64> {
        self.processor.next_end()
    }

    /// Does what is due at `now`, and says which activations are over.
    pub fn advance(&mut self, now: f64) -> Vec<Ended> {
        let mut ended = Vec::new();
        while let Some(job) = self.processor.take_ended(now) {
            self.load.take();
            let at = self.instant(now);
            let effects = match job {
                Job::Start { action, id } => self.pools.started(action, id, Container, at),
                Job::Run { id, action, held } => {
                    ended.push(Ended { id, start: Some(held.start) });
                    self.pools.give_back(action, held, at)
                }
            };
            self.carry_out(effects, now);
        }
        ended.append(&mut self.refused);
        ended
    }

    fn instant(&self, at: f64) -> Instant {
        self.began + Duration::from_secs_f64(at)
    }

    fn begin(&mut self, Arrived { id, run }: Arrived, action: ActionId, held: Held<Container>, now: f64) {
        self.processor.add(Job::Run { id, action, held }, run, now);
    }

    fn carry_out(&mut self, effects: Effects<Container, Arrived, ()>, now: f64) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::HandOver { reply, action, held } => self.begin(reply, action, held, now),
                Effect::Refuse { reply, .. } => self.refused.push(Ended { id: reply.id, start: None }),
                Effect::Start { action, id, .. } => self.processor.add(Job::Start { action, id }, START, now),
                Effect::Destroy { held, .. } => effects.extend(self.pools.destroyed(held.bytes)),
                // Nothing is paused, and there are no stem cells.
                _ => {}
            }
        }
    }
}
