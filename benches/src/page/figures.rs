//! The figures of the performance page. `.ci/dev/commands/bench.sh` runs the benchmarks that they name.

pub(super) struct Table {
    /// The name of its block in the page, and of its plot.
    pub name: &'static str,
    /// The title of its plot, if it has one.
    pub plot: Option<&'static str>,
    pub figures: &'static [Figure],
}

pub(super) struct Figure {
    pub label: &'static str,
    pub benchmark: &'static str,
    /// The [key](super::measurements) of Whisp's measurement.
    pub key: &'static str,
    /// The peer's name and key. A `*` in the key stands for a version, which replaces the `*` in the name.
    pub peer: Option<(&'static str, &'static str)>,
}

const fn figure(label: &'static str, benchmark: &'static str, key: &'static str) -> Figure {
    Figure { label, benchmark, key, peer: None }
}

impl Figure {
    const fn beside(self, name: &'static str, key: &'static str) -> Self {
        Self { peer: Some((name, key)), ..self }
    }
}

pub(super) const TABLES: &[Table] = &[
    Table { name: "latency", plot: None, figures: LATENCY },
    Table { name: "throughput", plot: Some("Calls per second on one node (higher is better)"), figures: THROUGHPUT },
    Table { name: "starts", plot: Some("Time to the first response (lower is better)"), figures: STARTS },
    Table { name: "large", plot: None, figures: LARGE_CODE },
    Table { name: "resources", plot: None, figures: RESOURCES },
    Table { name: "full-node", plot: None, figures: FULL_NODE },
    Table { name: "cluster", plot: None, figures: CLUSTER },
    Table { name: "faults", plot: None, figures: FAULTS },
];

const LATENCY: &[Figure] = &[
    figure("Node.js function", "warm", "whisp nodejs | 1 client | p50")
        .beside("workerd *", "workerd * | 1 client | p50"),
    figure("Python function", "warm", "whisp python | 1 client | p50")
        .beside("A bare server", "bare python *, loopback TCP | 1 client | p50"),
    figure("One of 1,000 Node.js functions, called in turn", "density", "calls in turn | 1000 in default memory | p50"),
];

const THROUGHPUT: &[Figure] = &[
    figure("Node.js function", "warm", "whisp nodejs | 32 clients | rate")
        .beside("workerd *", "workerd * | 32 clients | rate"),
    figure("Node.js function in a shared container", "warm", "whisp nodejs, shared container | 32 clients | rate")
        .beside("workerd *", "workerd * | 32 clients | rate"),
    figure("Python function", "warm", "whisp python | 32 clients | rate")
        .beside("A bare server", "bare python *, loopback TCP | 32 clients | rate"),
    figure("Non-blocking calls, stored and run", "durable", "whisp, 202s until executed | 64 clients | rate")
        .beside("Restate *", "Restate *, one-way calls | 64 clients | rate"),
    figure("Python items of a map", "map", "5000 no-ops").beside("Dask *", "5000 no-ops in Dask *"),
    figure("Node.js app over HTTP/1.1", "ingress", "whisp, HTTP/1.1 | 32 clients | rate")
        .beside("nginx *", "nginx with three headers (*), HTTP/1.1 | 32 clients | rate"),
    figure("Node.js app over HTTP/2 with TLS", "ingress", "whisp, HTTP/2 | 32 clients | rate")
        .beside("nginx *", "nginx with three headers (*), HTTP/2 | 32 clients | rate"),
];

const STARTS: &[Figure] = &[
    figure("Node.js function, prewarmed", "cold", "whisp nodejs, prewarmed | one start | p50"),
    figure("Node.js function, cold", "cold", "whisp nodejs, cold | one start | p50")
        .beside("A bare server", "bare nodejs *, spawn to answer | one start | p50"),
    figure("Python function, cold", "cold", "whisp python, cold | one start | p50")
        .beside("A bare server", "bare python *, spawn to answer | one start | p50"),
    figure("Function in a cached Node.js image, cold", "image", "whisp, cached image, cold | one start | p50")
        .beside("Docker *", "Docker *: create, start, /init, /run | one start | p50"),
    figure("Node.js app that has scaled to zero", "wake", "whisp, waking the server from zero | one start | p50")
        .beside("The app alone", "the server alone, spawn to answer | one start | p50"),
];

const LARGE_CODE: &[Figure] = &[
    figure("First deployment of an app with Flask and pandas", "deploy", "whisp, first deployment | one run | p50")
        .beside("`pip install`", "pip install, Python * | one run | p50"),
    figure("Deployment of a one-line change to it", "deploy", "whisp, one-line change | one run | p50"),
    figure("Longest wait in a burst of a pandas function, with `--fork`", "forks", "whisp --fork | slowest wait | p50")
        .beside("Without it", "whisp --no-fork | slowest wait | p50"),
    figure("Memory of eight containers with a model, with `--fork`", "forks", "the same with --fork")
        .beside("Without it", "proportional memory with MiniLM"),
];

const RESOURCES: &[Figure] = &[
    figure("Memory of an empty node", "memory", "empty, resident"),
    figure("Memory of a node that stores 100,000 functions", "memory", "with * actions stored, resident"),
    figure("Small Node.js apps, of 60, that stay warm in 2 GB", "app-density", "60 in 2GB, apps that stay warm"),
];

const FULL_NODE: &[Figure] = &[
    figure("Ten functions in 1 GB, 8 clients", "full-node", "whisp, ten functions, 8 clients: goodput")
        .beside("3 clients", "whisp, ten functions, 3 clients: goodput"),
    figure("Sixty functions in 1 GB, 8 clients", "full-node", "whisp, Zipf, 8 clients: goodput")
        .beside("2 clients", "whisp, Zipf, 2 clients: goodput"),
    figure("Cold calls of the sixty functions", "full-node", "whisp, Zipf, 8 clients: cold calls")
        .beside("2 clients", "whisp, Zipf, 2 clients: cold calls"),
    figure("Three functions in 512 MB, 24 clients", "full-node", "whisp, three functions: goodput"),
    figure("Cold calls of the three functions", "full-node", "whisp, three functions: cold calls"),
    figure("Slowest call beside another namespace's endless recursion", "full-node", "whisp, a recursion: slowest *"),
];

const CLUSTER: &[Figure] = &[
    figure("Non-blocking calls, stored and run", "scaling", "3 nodes, 202s until executed | 64 clients | rate")
        .beside("Puts of etcd *", "3 members of etcd *, put over HTTP | 64 clients | rate"),
    figure("Updates of functions", "cluster", "3 nodes, PUT action | 64 clients | rate")
        .beside("Puts of etcd *", "3 members of etcd *, put over gRPC | 64 clients | rate"),
    figure("CPU use while idle", "idle", "3 nodes").beside("etcd 3.4*", "3 members of etcd 3.4*"),
];

const FAULTS: &[Figure] = &[
    figure("From the leader's crash to the next write, median", "chaos", "3 nodes, failover")
        .beside("etcd", "3 nodes, failover of etcd"),
    figure("From a node's loss to the last record of its work, maximum", "chaos", "3 nodes, recovery"),
    figure("Slowest request during a rolling restart", "chaos", "3 nodes, slowest request"),
];
