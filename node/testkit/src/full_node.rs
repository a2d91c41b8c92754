//! Workloads for a node with less memory than its functions would like. The scheduler's simulation and the `full-node`
//! benchmark both run them. Times are in milliseconds.

use rand::{
    Rng, SeedableRng,
    distr::weighted::WeightedIndex,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};

/// The namespace of workloads that have only one.
const NAMESPACE: &str = "a";

/// A function whose top level and calls sleep, so that only memory limits it.
#[derive(Debug, Clone)]
pub struct FunctionProfile {
    pub namespace: &'static str,
    pub name: String,
    pub memory_mb: u64,
    /// What a paused container is charged.
    pub resident_mb: u64,
    pub start_ms: u64,
    pub run_ms: u64,
    pub forks: bool,
}

/// One source of work. Functions are given by their index in [`FullNode::functions`].
#[derive(Debug, Clone)]
pub enum Traffic {
    Client(Client),
    Accepted { function: usize, calls: usize },
    Map { function: usize, inputs: usize },
}

/// A client that makes its next blocking call when the previous one has ended.
#[derive(Debug, Clone)]
pub struct Client {
    /// The functions that it calls, the most popular first.
    functions: Vec<usize>,
    popularity: WeightedIndex<f64>,
    random: Box<StdRng>,
}

#[derive(Debug, Clone)]
pub struct FullNode {
    pub memory_mb: u64,
    pub functions: Vec<FunctionProfile>,
    pub traffic: Vec<Traffic>,
}

impl Client {
    /// The function of rank `r` is chosen with a weight of `1 / r^skew`.
    fn new(functions: Vec<usize>, skew: f64, seed: u64) -> Self {
        let weights = (1..=functions.len()).map(|rank| (rank as f64).powf(-skew));
        let popularity = WeightedIndex::new(weights).expect("a client has a function");
        Self { functions, popularity, random: Box::new(StdRng::seed_from_u64(seed)) }
    }

    pub fn next_function(&mut self) -> usize {
        self.functions[self.random.sample(&self.popularity)]
    }
}

impl FunctionProfile {
    fn new(name: String, resident_mb: u64, start_ms: u64) -> Self {
        Self { namespace: NAMESPACE, name, memory_mb: 256, resident_mb, start_ms, run_ms: 10, forks: false }
    }
}

impl FullNode {
    /// Ten equally popular functions on 1 GB. All fit while at most three of them run.
    #[must_use]
    pub fn ten_functions(clients: usize, seed: u64) -> Self {
        Self::with_random_calls(10, 0.0, clients, seed)
    }

    /// Sixty functions of Zipf popularity on 1 GB, which do not fit even when they are paused.
    #[must_use]
    pub fn zipf(clients: usize, seed: u64) -> Self {
        Self::with_random_calls(60, 1.0, clients, seed)
    }

    /// Three functions on 512 MB, each with eight callers of its own.
    #[must_use]
    pub fn three_functions() -> Self {
        let functions = (0..3).map(|index| FunctionProfile::new(format!("f{index}"), 70, 300)).collect();
        let traffic = (0..24).map(|client| Traffic::Client(Client::new(vec![client % 3], 0.0, 0))).collect();
        Self { memory_mb: 512, functions, traffic }
    }

    /// Two models that do not fit together, each with 20 accepted calls.
    #[must_use]
    pub fn two_models(forks: bool) -> Self {
        let model = |index| FunctionProfile {
            memory_mb: 512,
            run_ms: 20,
            forks,
            ..FunctionProfile::new(format!("model{index}"), 310, 1000)
        };
        let traffic = (0..40).map(|call| Traffic::Accepted { function: call % 2, calls: 1 }).collect();
        Self { memory_mb: 512, functions: vec![model(0), model(1)], traffic }
    }

    /// Three namespaces, with as many `clients` each. Beside them run a map of a forked model, and a job of two minutes.
    /// The node has one in `shortage` of the memory that a running container of each function would take.
    #[must_use]
    pub fn mixed(clients: usize, shortage: u64, seed: u64) -> Self {
        const PER_NAMESPACE: usize = 12;
        let random = &mut StdRng::seed_from_u64(seed);
        let (mut functions, mut traffic) = (Vec::new(), Vec::new());
        for namespace in ["a", "b", "c"] {
            let mut starts_ms = [30, 30, 30, 30, 100, 100, 100, 300, 300, 300, 1000, 5000];
            starts_ms.shuffle(random);
            let own: Vec<usize> = (functions.len()..functions.len() + PER_NAMESPACE).collect();
            for (index, start_ms) in own.iter().zip(starts_ms) {
                let resident_mb = if start_ms < 1000 { 20 } else { 70 };
                let run_ms = *[1, 1, 10, 10, 100, 1000].choose(random).expect("it is not empty");
                let profile = FunctionProfile::new(format!("f{index}"), resident_mb, start_ms);
                functions.push(FunctionProfile { namespace, run_ms, ..profile });
            }
            // Further clients leave the calls of the earlier ones unchanged.
            let first_seed: u64 = random.random();
            let client = |number| Traffic::Client(Client::new(own.clone(), 1.0, first_seed ^ number as u64));
            traffic.extend((0..clients).map(client));
        }

        traffic.push(Traffic::Map { function: functions.len(), inputs: 200 });
        let model = FunctionProfile::new("model".to_owned(), 70, 1000);
        functions.push(FunctionProfile { namespace: "b", run_ms: 100, forks: true, ..model });
        traffic.push(Traffic::Accepted { function: functions.len(), calls: 1 });
        let job = FunctionProfile::new("job".to_owned(), 20, 30);
        functions.push(FunctionProfile { namespace: "c", run_ms: 120_000, ..job });

        let wanted_mb: u64 = functions.iter().map(|function| function.memory_mb).sum();
        Self { memory_mb: wanted_mb / shortage, functions, traffic }
    }

    fn with_random_calls(count: usize, skew: f64, clients: usize, seed: u64) -> Self {
        let functions = (0..count).map(|index| FunctionProfile::new(format!("f{index}"), 20, 200)).collect();
        let client = |number| Client::new((0..count).collect(), skew, seed.wrapping_mul(1000).wrapping_add(number));
        let traffic = (0..clients as u64).map(client).map(Traffic::Client).collect();
        Self { memory_mb: 1024, functions, traffic }
    }
}
