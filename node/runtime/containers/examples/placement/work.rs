//! What is asked of the simulated cluster: which actions there are, how long they run, and how often each is called.

use protocol::{ByteSize, EntityName, FullyQualifiedName, Revision};
use whisp_containers::{PoolId, PoolSpec, Workload};

use super::random::Random;

/// The n-th action is called 1/n times as often as the first: with 500 actions, every seventh call is for the first.
const SKEW: f64 = 1.0;
/// Half of the actions run longer than this, seconds of processor time …
const RUN: f64 = 0.05;
/// … and this is the deviation of the logarithm: from a few milliseconds to seconds.
const SPREAD: f64 = 1.3;
/// The same between the calls of one action.
const VARIES: f64 = 0.5;
/// Memory limits, in turn.
const MEMORY_MB: [u64; 4] = [256, 256, 128, 512];

#[derive(Debug)]
pub struct Action {
    pub spec: PoolSpec,
    /// Of `spec.id`.
    pub hash: u32,
    /// Processor time of an average run, seconds.
    pub run: f64,
    /// Part of all calls that are for this one or a more popular one.
    up_to_here: f64,
}

/// The most popular first.
#[derive(Debug)]
pub struct Actions(pub Vec<Action>);

impl Actions {
    pub fn new(count: usize) -> Self {
        let popularity = |rank: usize| (rank as f64 + 1.0).powf(-SKEW);
        let all: f64 = (0..count).map(popularity).sum();
        let mut up_to_here = 0.0;
        let action = |rank| {
            up_to_here += popularity(rank) / all;
            // By the golden ratio: neighbours in popularity differ, and not by chance only long ones are popular.
            let share = (0.5 + rank as f64 * 0.618_034).fract().clamp(0.002, 0.998);
            // Close to the inverse of the normal distribution.
            let normal = (share / (1.0 - share)).ln() / 1.702;
            let spec = spec(rank);
            Action { hash: spec.id.hash32(), spec, run: RUN * (SPREAD * normal).exp(), up_to_here }
        };
        Self((0..count).map(action).collect())
    }

    /// Seconds of processor time of an average call.
    pub fn average(&self) -> f64 {
        let mut before = 0.0;
        let part =
            |action: &Action| (action.up_to_here - std::mem::replace(&mut before, action.up_to_here)) * action.run;
        self.0.iter().map(part).sum()
    }

    /// The next call: its action and the processor time that it takes.
    pub fn call(&self, random: &mut Random) -> (usize, f64) {
        let at = random.fraction();
        let action = self.0.partition_point(|action| action.up_to_here <= at).min(self.0.len() - 1);
        (action, self.0[action].run * (VARIES * random.normal() - VARIES * VARIES / 2.0).exp())
    }
}

fn spec(rank: usize) -> PoolSpec {
    let name = FullyQualifiedName::parse(&format!("guest/action-{rank}"));
    let id = PoolId {
        namespace: EntityName::new("guest").expect("a legal name"),
        action: name.expect("a legal name"),
        revision: Revision(1),
        generation: 0,
        environment: 0,
        workload: Workload::Function,
    };
    let memory = ByteSize::mib(MEMORY_MB[rank % MEMORY_MB.len()]);
    PoolSpec::new(id, "nodejs:20", memory)
}
