//! A simulated node. The real scheduler decides about its containers, which do nothing but use the processor.

use std::{
    cell::OnceCell,
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{ByteSize, peer::gossip::NodeLoad};
use whisp_containers::{
    PoolSpec, StartKind,
    admission::{Admission, StandaloneScheduler},
    config::Limits,
    held::{ContainerId, Held, Share},
    queue::{Effect, Entry, Lane, Origin, PoolHandle, Request},
    spec::AdmissionTerms,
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
    Start { pool: PoolHandle, id: ContainerId },
    Run { id: usize, pool: PoolHandle, held: Held<Container> },
}

#[derive(Debug)]
pub struct Host {
    began: Instant,
    processor: Processor<Job>,
    pools: StandaloneScheduler<Container, Arrived, ()>,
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
        let pools = StandaloneScheduler::new(Admission::new(limits, None, Vec::new(), began));
        Self { began, processor: Processor::new(CORES), pools, refused: Vec::new(), load: OnceCell::new() }
    }

    pub fn load(&self) -> &Arc<NodeLoad> {
        self.load.get_or_init(|| Arc::new(self.pools.load(CORES)))
    }

    /// Runs it, in whatever container it gets.
    pub fn run(&mut self, arrived: Arrived, spec: &PoolSpec, now: f64) {
        self.load.take();
        let at = self.instant(now);
        match self.pools.take_warm(&spec.id, at) {
            Some((pool, held)) => self.begin(arrived, pool, held, now),
            None => {
                let entry = Entry::new(Lane::Callers, Origin::Local, at);
                let request = Request { spec: spec.clone(), terms: AdmissionTerms::default(), entry, router: None };
                let (_, effects) = self.pools.submit(request, arrived, at);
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
                Job::Start { pool, id } => self.pools.decide(at, |admission| {
                    admission.started(pool, id, Container);
                    admission.booted(id);
                }),
                Job::Run { id, pool, held } => {
                    ended.push(Ended { id, start: Some(held.start) });
                    self.pools.release(pool, held, at)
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

    fn begin(&mut self, Arrived { id, run }: Arrived, pool: PoolHandle, held: Held<Container>, now: f64) {
        self.processor.add(Job::Run { id, pool, held }, run, now);
    }

    fn carry_out(&mut self, effects: Vec<Effect<Container, Arrived, ()>>, now: f64) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::HandOver { reply, pool, held } => self.begin(reply, pool.handle, held, now),
                Effect::Refuse { reply, .. } => self.refused.push(Ended { id: reply.id, start: None }),
                Effect::Start { pool, id, .. } => self.processor.add(Job::Start { pool, id }, START, now),
                Effect::Destroy { held, .. } => {
                    effects.extend(self.pools.decide(self.instant(now), |admission| admission.destroyed(held.bytes)))
                }
                // Nothing is paused, and there are no stem cells.
                _ => {}
            }
        }
    }
}
