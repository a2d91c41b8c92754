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

/// Re-exports of [`whisp_entities`].
pub mod entities {
    pub use whisp_cluster::blobs::files as code;
    pub use whisp_containers::{kinds, manifest};
    pub use whisp_entities::{Entities, EntityCaches, EntityError};

    pub mod actions {
        pub use whisp_entities::actions::{ActionWithCode, ActionsHome, PutAction};
    }
    pub mod arguments {
        pub use whisp_entities::arguments::{Arguments, ArgumentsError};
    }
    pub mod collect {
        pub use whisp_cluster::entities::{code_file, named_code};
        pub use whisp_entities::collect::run;
    }
    pub mod encryption {
        pub use whisp_entities::encryption::{Keyring, KeyringError, UnlockError};
    }
    pub mod packages {
        pub use whisp_entities::packages::PackageWithContents;
    }
    pub mod resolve {}
    pub mod resolved {
        pub use whisp_entities::resolved::{Pace, Recorded, ResolvedAction, filter_name};
    }
}

/// Re-exports of [`whisp_entities::auth`].
pub mod auth {
    pub use whisp_entities::auth::{
        AuthError, Authenticator, Credentials, CredentialsError, DataKey, DataKeyError, Directory, GUEST_KEY,
        IdentityEntry, LimitsUpdate, NamespaceCredentials, NewUser, UserError, Users, create_guest, remove_guest,
    };
}

/// Re-exports of [`whisp_invoke`].
pub mod invoke {
    pub use whisp_containers::action_actor;
    pub use whisp_invoke::{Invocation, InvokeConfig, InvokeError, Invoked, Invoker, Parts};

    pub mod accepted {}
    pub mod blocking {}
    pub mod placement {
        pub use whisp_containers::released_placement::{Known, Wish, better_place, has_vacancy};
    }
    pub mod remote {
        pub use whisp_invoke::Remote;
    }
    pub mod run {}
}

/// Re-exports of [`whisp_invoke::activations`].
pub mod activations {
    pub use whisp_containers::logs;

    pub mod metrics {
        pub use whisp_invoke::activations::metrics::ActivationMetrics;
    }
    pub mod query {
        pub use whisp_invoke::activations::query::Activations;
    }
    pub mod record {
        pub use whisp_invoke::activations::record::{Times, fallback, record};
    }
    pub mod retention {
        pub use whisp_invoke::activations::retention::run;
    }
    pub mod store {
        pub use whisp_invoke::activations::store::{LAST_PATIENCE, RecordPlace, Records};
    }
}

/// Re-exports of [`whisp_invoke::telemetry`].
pub mod telemetry {
    pub use whisp_invoke::telemetry::{
        FILTER_VARIABLE, FilterError, Transaction, in_this_transaction, in_transaction, init,
    };
}
