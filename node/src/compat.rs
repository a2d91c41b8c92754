//! Released module paths of the layers that are crates of their own. Code in this crate imports those crates directly.

/// Re-exports of [`whisp_cluster`] and [`whisp_transport`].
pub mod cluster {
    pub use whisp_cluster::{
        blobs,
        membership::{TableError, bootstrap, reconciler as membership, shard_placement as shards},
        metrics,
        raft::{self, backup_snapshots as copies, consistency as replicas, proposer},
        read_lease::{keep_lease, timers},
        sessions::{lifecycle as session, recovery as keeper},
    };
    pub use whisp_transport::{liveness as members, peers};

    pub mod gossip {
        pub use whisp_transport::gossip::{digest_filter as living, *};
    }
}

/// Re-exports of [`whisp_containers`] and [`whisp_sandbox`].
pub mod containers {
    pub use whisp_containers::{
        AcquireError, Lease, Need, PoolConfig, PoolKey, Pools, StartKind, container, lease, memory, metrics, need,
        pool, pool_state, prewarm, report,
    };

    pub mod backend {
        pub use whisp_containers::backend::*;
        pub use whisp_sandbox as sandbox;
    }
}

/// Re-exports of [`whisp_containers::runtime`].
pub mod runtime {
    pub use whisp_base::http1;
    pub use whisp_containers::runtime::*;
}
