//! All background loops. A name appears in metrics, logs and problems.

use super::{BackgroundLoop, LoopScope};

macro_rules! loops {
    ($($id:ident: $scope:ident $name:literal;)*) => {
        $(pub static $id: BackgroundLoop = BackgroundLoop::new($name, LoopScope::$scope);)*

        pub(super) static ALL: &[&BackgroundLoop] = &[$(&$id),*];
    };
}

loops! {
    // Raft and the cluster.
    PROPOSER: Node "proposer";
    LOG_COMPACTION: Node "log-compaction";
    ELECTIONS: Node "elections";
    QUIESCENCE: Node "quiescence";
    PEER_LISTENER: Node "peer-listener";
    GOSSIP: Node "gossip";
    READ_LEASE: Node "read-lease";
    SESSION: Node "session";
    TIMER_MONITOR: Node "timer-monitor";
    NODE_TABLE: Node "node-table";
    MEMBERSHIP: Node "membership";
    SHARD_REPLICAS: Node "shard-replicas";
    LEADER_HINTS: Node "leader-hints";
    HEALTH_MONITOR: Node "health-monitor";
    LOSSY_LEADER: Node "lossy-leader";
    REJOIN: Node "rejoin";
    DEPARTED_NODES: MetaLeader "departed-nodes";
    CLOCK_MONITOR: Node "clock-monitor";
    CLUSTER_SETTINGS: Node "cluster-settings";
    // Accepted work and its records.
    RECOVERY: ShardLeader "recovery";
    RETRY_TIMER: ShardLeader "retry-timer";
    ASSIGNED_WORK: Node "assigned-work";
    LOW_DISK_RELEASE: Node "low-disk-release";
    RECORD_OUTBOX: Node "record-outbox";
    RETENTION: Node "retention";
    VERSION_HOLDS: MetaLeader "version-holds";
    ORDERING_GAUGES: Node "ordering-gauges";
    USAGE: Node "usage";
    CALL_COUNTS: Node "call-counts";
    THROTTLE: Node "throttle";
    // Containers.
    ADMISSION: Node "admission";
    LOAD_REPORTS: Node "load-reports";
    KINDS: Node "kinds";
    MIN_WARM: Node "min-warm";
    INSTANCE_LOANS: Node "instance-loans";
    PREWARM: Node "prewarm";
    PREFETCH: Node "prefetch";
    CREATION_TRIALS: Node "creation-trials";
    OBSOLETE_CONTAINERS: Node "obsolete-containers";
    FIREWALL: Node "firewall";
    SANDBOX_REAPER: Node "sandbox-reaper";
    MEMORY_WATCH: Node "memory-watch";
    DOCKER_REMOVAL: Node "docker-removal";
    // Apps.
    ROLLOUTS: MetaLeader "rollouts";
    APP_SCHEDULES: MetaLeader "app-schedules";
    APP_MONITOR: Node "app-monitor";
    APP_LOGS: Node "app-logs";
    WORKER_CLAIMS: Node "worker-claims";
    WORKER: Node "worker";
    // The disk.
    REFERENCE_INDEX: Node "reference-index";
    GARBAGE: Node "garbage";
    DISK_RECLAIM: Node "disk-reclaim";
    DISK_SHARES: Node "disk-shares";
    DISK_METRIC: Node "disk-metric";
    CACHE_EVICTION: Node "cache-eviction";
    BLOB_REPAIR: Node "blob-repair";
    BLOB_EXPIRY: Node "blob-expiry";
    TOOLCHAIN_REPAIR: Node "toolchain-repair";
    TOOLCHAIN_COLLECTION: Node "toolchain-collection";
    // Other features.
    FEEDS: Node "feeds";
    FEED_RELEASES: Node "feed-releases";
    INCIDENT_SURVEY: Node "incident-survey";
    INCIDENTS: Node "incidents";
    NOTIFICATIONS: Node "notifications";
    CATALOG: Node "catalog";
    STATE_EXPIRY: Node "state-expiry";
    MAPS: Node "maps";
    KEY_USES: Node "key-uses";
    GATEWAY_USAGE: Node "gateway-usage";
    PURGES: Node "purges";
    BACKUPS: Node "backups";
    CERTIFICATES: Node "certificates";
    CERTIFICATE_FILES: Node "certificate-files";
    ACME: Node "acme";
}
