//! Definitions of all node metrics. `docs/reference/metrics.md` is generated from this list.

use std::fmt;

use prometheus_client::{
    encoding::{DescriptorEncoder, MetricEncoder},
    metrics::MetricType,
    registry::{self, Registry, Unit},
};

/// The definition of one metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metric {
    /// The exposed name, including the unit and any `_total` or `_info` suffix.
    pub name: &'static str,
    pub kind: Kind,
    pub labels: &'static [&'static str],
    /// One sentence, without its full stop.
    pub help: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Counter,
    Gauge,
    Histogram,
    Info,
}

macro_rules! metrics {
    ($($id:ident: $kind:ident $name:literal [$($label:literal),*] $help:literal;)*) => {
        $(pub const $id: Metric = Metric {
            name: $name,
            kind: Kind::$kind,
            labels: &[$($label),*],
            help: $help,
        };)*

        /// All metrics, in the order of `docs/reference/metrics.md`.
        pub const ALL: &[Metric] = &[$($id),*];
    };
}

// The `openwhisk_action_…` names follow OpenWhisk's exporter (`PrometheusRecorder.scala`). Its namespace, initiator
// and action labels have unbounded cardinality, so these are labelled by kind instead.
metrics! {
    INFO: Info "whisp_info" ["version", "node"] "Node identity and version";
    START_TIME: Gauge "process_start_time_seconds" [] "Start time of the process in seconds since the Unix epoch";
    RESIDENT: Gauge "process_resident_memory_bytes" [] "Resident memory of the process, excluding containers";
    CPU: Counter "process_cpu_seconds_total" [] "CPU time used by the process, excluding containers";
    OPEN_FDS: Gauge "process_open_fds" [] "Open file descriptors of the process";
    THREADS: Gauge "process_threads" [] "Threads of the process";
    FLUSHES: Counter "raft_log_flushes_total" [] "Syncs of the write-ahead log";
    FLUSHED: Counter "raft_log_flushed_entries_total" [] "Log entries made durable by write-ahead log syncs";
    STORE_KEYS: Counter "whisp_store_keys_total" ["operation"]
        "Keys of the replicated state that this node has read or written, including lookups of absent keys";
    STORE_BYTES: Counter "whisp_store_bytes_total" ["operation"] "Bytes of those keys and their values, before compression";
    HTTP_REQUESTS: Counter "whisp_http_requests_total" ["method", "status"] "HTTP requests served by the API";
    HTTP_DURATION: Histogram "whisp_http_request_seconds" ["method"]
        "Time from request headers to the start of the response, including the run of a blocking invocation";
    HTTP_CONNECTIONS: Gauge "whisp_http_connections" [] "Open client connections to the API";
    TLS_HANDSHAKES: Counter "whisp_tls_handshakes_total" ["outcome"]
        "TLS handshakes with clients: completed, failed or timed_out";
    TLS_EXPIRY: Gauge "whisp_tls_certificate_expiry_seconds" ["source", "name"]
        "Expiry of each served certificate in seconds since the Unix epoch; the source is file, acme or cluster_ca";
    TLS_LIFETIME: Gauge "whisp_tls_certificate_lifetime_seconds" ["source", "name"]
        "Length of each served certificate's validity period";
    TLS_PROBLEMS: Gauge "whisp_tls_problems" [] "Certificates that failed to load or renew, or are about to expire";
    GATEWAY_CALLS: Counter "whisp_gateway_calls_total" ["status"] "Calls to gateway APIs";
    GATEWAY_DURATION: Histogram "whisp_gateway_call_seconds" []
        "Time from request headers to the response of a gateway call, including the action";
    GATEWAY_ROUTES: Gauge "whisp_gateway_routes" [] "Operations in the gateway's routing table";
    GATEWAY_UNRECORDED: Counter "whisp_gateway_unrecorded_calls_total" []
        "Gateway calls missing from API usage because it could not be stored in time";
    PROBLEMS: Gauge "whisp_problems" ["kind"]
        "Problems that this node has or sees in its cluster, as `whisp status` lists them";
    LOOPS_RUNNING: Gauge "whisp_loops_running" ["loop", "scope"]
        "Running instances of each background loop; the scope is node, meta_leader or shard_leader";
    LOOP_BUSY: Counter "whisp_loop_busy_seconds_total" ["loop", "scope"]
        "Time that a background loop has run, excluding waits and blocking I/O";
    LOOP_FULL_PASSES: Counter "whisp_loop_full_passes_total" ["loop", "scope"]
        "Passes in which a background loop that follows changes has read all of its items";
    LOOP_FAILURES: Counter "whisp_loop_failures_total" ["loop", "scope"]
        "Failed passes of a background loop that its supervisor has retried";
    LOOP_PANICS: Counter "whisp_loop_panics_total" ["loop", "scope"]
        "Panics of a background loop, each of which restarts it or sets one item aside";
    RAFT_LEADER: Gauge "whisp_raft_leader" ["group"]
        "Node id of the group's leader as seen by this node, or 0 if there is none or it lacks a quorum";
    RAFT_TERM: Gauge "whisp_raft_term" ["group"] "Raft term of the group, which increases with each election";
    RAFT_APPLIED: Gauge "whisp_raft_applied_index" ["group"] "Index of the last log entry applied on this node";
    RAFT_LAG: Gauge "whisp_raft_lag_entries" ["group"]
        "Log entries by which the slowest member lags, for groups that this node leads";
    RAFT_QUIESCENT: Gauge "whisp_raft_quiescent_shards" []
        "Shard replicas on this node that are idle and have stopped their own timers";
    RAFT_HEARTBEAT_BATCHES: Counter "whisp_raft_heartbeat_batches_total" []
        "Answered peer calls that carried the heartbeats of quiescent shards";
    RAFT_BATCHED_HEARTBEATS: Counter "whisp_raft_batched_heartbeats_total" []
        "Heartbeats in the batches of quiescent shards";
    LEASE_REQUESTS: Counter "whisp_lease_requests_total" ["outcome"]
        "Read lease requests by this node: granted, refused (counted while it holds no lease) or unanswered";
    LEASE_ABSENT: Counter "whisp_lease_absent_seconds_total" []
        "Time without a read lease, when invocations must query the leader, sampled several times a second";
    STALE_REQUESTS: Counter "whisp_stale_requests_total" []
        "Requests served from possibly stale local state because no leader was reachable";
    SESSIONS_EXPIRED: Counter "whisp_sessions_expired_total" []
        "Node sessions that this node expired as cluster leader";
    FENCES: Counter "whisp_fences_total" []
        "Shards in which this node fenced a node's previous session, ending its in-flight work";
    PEER_CONNECTIONS: Gauge "whisp_peer_connections" ["lane"] "Open outbound connections to peers";
    PEER_CONNECTS: Counter "whisp_peer_connects_total" ["lane"]
        "Outbound peer connections established, including reconnects";
    PEER_CALLS: Counter "whisp_peer_calls_total" ["lane"] "Calls made to peers";
    PEER_FAILURES: Counter "whisp_peer_call_failures_total" ["lane"] "Calls to peers that failed without a response";
    PEER_SENT: Counter "whisp_peer_sent_bytes_total" [] "Bytes sent to peers, excluding gossip";
    PEER_RECEIVED: Counter "whisp_peer_received_bytes_total" [] "Bytes received from peers, excluding gossip";
    GOSSIP_MEMBERS: Gauge "whisp_gossip_members" [] "Other nodes that gossip considers live";
    GOSSIP_DATAGRAMS: Counter "whisp_gossip_datagrams_total" ["outcome"]
        "Gossip datagrams: sent, unsent, received or unreadable (wrong or missing cluster token)";
    CODE_FETCHED: Counter "whisp_code_fetched_total" [] "Action code blobs fetched from peers";
    CODE_REPAIRED: Counter "whisp_code_repaired_total" []
        "Action code blobs fetched to replace a missing or corrupt local replica";
    DISK_FREE: Gauge "node_disk_free_bytes" [] "Free space on the data directory's disk";
    DISK_USED: Gauge "node_disk_used_bytes" ["category"] "Disk space that the node uses, as `whisp status` lists it";
    DISK_SHORT: Gauge "node_disk_short" []
        "1 while free disk space is too low to accept new writes or work, otherwise 0";
    RECORDS_DROPPED: Counter "node_records_dropped_total" []
        "Records of answered invocations dropped because of low disk space";
    STARTS: Counter "node_container_starts_total" ["start"]
        "Activations by container used: cold (new), prewarmed (running without code) or warm (initialized)";
    START_FAILURES: Counter "node_container_start_failures_total" [] "Containers that could not be created";
    EVICTIONS: Counter "node_container_evictions_total" [] "Idle containers evicted to free capacity";
    REFUSALS: Counter "node_container_refusals_total" []
        "Activations that were refused a container, excluding creation failures";
    QUEUE: Histogram "node_container_queue_seconds" [] "Queue time of activations that found no idle container";
    START: Histogram "node_container_start_seconds" [] "Time to create a container, excluding initialization";
    CONTAINERS: Gauge "node_containers" ["state"]
        "Containers that are starting, busy, idle, paused, or prewarmed without code";
    MIN_WARM: Gauge "node_min_warm_containers" ["state"]
        "Containers for actions' minimums: assigned to this node, granted by its memory, and warm";
    CODE_PREFETCHES: Counter "node_code_prefetches_total" ["outcome"]
        "New versions to unpack before their first call: done, skipped or failed";
    WAITING: Gauge "node_container_waiting" [] "Activations queued for container memory";
    MEMORY_LIMIT: Gauge "node_container_memory_limit_bytes" [] "Maximum sum of the memory limits of all containers";
    MEMORY_USED: Gauge "node_container_memory_used_bytes" [] "Sum of the memory limits of existing containers";
    MEMORY_WANTED: Gauge "node_container_memory_wanted_bytes" []
        "Container memory with which all work that runs or waits on this node could run at once";
    MEMORY_IDLE: Gauge "node_container_memory_idle_bytes" [] "Sum of the memory limits of idle and paused containers";
    DOCKER_CALL: Histogram "node_docker_call_seconds" ["call"]
        "Docker API call latency: create, start, inspect, pause, unpause, stats, update, remove, list, logs, pull, load, unload, network, version";
    DOCKER_FAILURES: Counter "node_docker_call_failures_total" ["call"] "Docker API calls that failed or timed out";
    IMAGE_PULLS: Counter "node_image_pulls_total" ["outcome"]
        "Image pulls by the process backend: downloaded, unchanged (the cached copy is current) or failed";
    IMAGE_DOWNLOAD: Histogram "node_image_download_seconds" [] "Time to download and unpack the layers of an image";
    IMAGE_DOWNLOADED: Counter "node_image_downloaded_bytes_total" [] "Bytes of image layers received from registries";
    IMAGE_CACHE: Gauge "node_image_cache_bytes" [] "Disk space used by cached images";
    IMAGE_CAPACITY: Gauge "node_image_cache_capacity_bytes" [] "Disk space that cached images may use";
    TOOLCHAIN_INSTALLS: Counter "node_toolchain_installs_total" ["outcome"]
        "Installations of downloaded toolchains: installed or failed";
    TOOLCHAIN_RECEIVED: Counter "node_toolchain_received_bytes_total" ["source"]
        "Bytes of toolchain packages received from the channel or the cluster";
    TOOLCHAIN_DISK: Gauge "node_toolchain_disk_bytes" [] "Disk space used by downloaded toolchains and their packages";
    TOOLCHAIN_CAPACITY: Gauge "node_toolchain_capacity_bytes" [] "Disk space that downloaded toolchains may use";
    RUNNING: Gauge "node_invocations_running" []
        "In-flight invocations, including those waiting for their logs or record";
    ACCEPTED_WAITING: Gauge "node_accepted_waiting" []
        "Accepted activations that this node has not yet started to schedule";
    IDEMPOTENT_REQUESTS: Counter "whisp_idempotent_requests_total" ["outcome"]
        "Invocations and fires with an idempotency key: started, replayed, mismatch or too_many_keys";
    STATE_OPERATIONS: Counter "whisp_state_operations_total" ["operation", "outcome"]
        "Reads and writes of state: ok, conflict, limited or failed";
    STATE_KEYS: Gauge "whisp_state_keys" []
        "State keys in shards that this node leads";
    STATE_BYTES: Gauge "whisp_state_bytes" []
        "Size of the state in shards that this node leads";
    MAPS_RUNNING: Gauge "whisp_maps_running" []
        "Running maps in shards that this node leads";
    MAP_BYTES: Gauge "whisp_map_bytes" []
        "Size of maps' inputs and results in shards that this node leads";
    CANCELLATIONS: Counter "whisp_cancellations_total" ["outcome"]
        "Requests to cancel an activation: cancelled, requested (not confirmed), too_late or not_found";
    RETRIES: Counter "whisp_retries_total" [] "Retries whose backoff ended in shards that this node leads";
    DEAD_LETTERS: Gauge "whisp_dead_letters" [] "Dead letters in shards that this node leads";
    DEAD_LETTER_BYTES: Gauge "whisp_dead_letter_bytes" [] "Stored size of those dead letters' payloads";
    DEAD_LETTERS_FULL: Gauge "whisp_dead_letter_full_namespaces" []
        "Namespaces in those shards in which a function with retries is at its limit of dead letters";
    DEAD_LETTER_REFUSALS: Counter "whisp_dead_letter_refusals_total" []
        "Invocations, fires and batches of feed events refused because of that limit";
    DEAD_LETTERS_REDRIVEN: Counter "whisp_dead_letter_redrives_total" [] "Dead letters redriven through this node";
    DEAD_LETTERS_PURGED: Counter "whisp_dead_letter_purges_total" [] "Dead letters purged through this node";
    DELAYED_CALLS: Gauge "whisp_delayed_calls" [] "Delayed calls that wait in shards that this node leads";
    DELAYED_CALL_BYTES: Gauge "whisp_delayed_call_bytes" [] "Stored size of those delayed calls";
    DELAYED_CALL_REFUSALS: Counter "whisp_delayed_call_refusals_total" []
        "Delayed calls refused because their namespace was at its limit";
    ORDERING_KEYS: Gauge "whisp_ordering_keys" []
        "Ordering keys with unfinished work in shards that this node leads";
    ORDERING_WAITING: Gauge "whisp_ordering_waiting" []
        "Activations behind the oldest work of those keys, counted once per key";
    ORDERING_KEY_AGE: Gauge "whisp_ordering_key_age_seconds" ["rank", "state"]
        "Age of the work that each of the five oldest keys waits for: running, queued, backoff, rate, other_key or none";
    ORDERING_KEY_ACTIVATIONS: Gauge "whisp_ordering_key_activations" ["rank"]
        "Unfinished activations of those five keys";
    ORDERING_REFUSALS: Counter "whisp_ordering_refusals_total" ["reason"]
        "Invocations, fires, redrives and batches of feed events that an ordering key refused: key_full or table_busy";
    FEEDS: Gauge "whisp_feeds" ["source", "state"]
        "Feeds assigned to this node that are active, connecting, paused, retrying, suspended or disabled";
    FEED_LAG: Gauge "whisp_feed_lag" ["source"]
        "Sum of the lags of this node's feeds: messages, changes or bytes of log, depending on the source";
    FEED_EVENTS: Counter "whisp_feed_events_total" ["source", "outcome"]
        "Feed events by outcome: fired, no_rules, duplicate, failed or gap";
    FEED_ERRORS: Counter "whisp_feed_errors_total" ["source"] "Errors that made a feed or its release retry";
    FEED_LAST_ERROR: Gauge "whisp_feed_last_error_time_seconds" ["source"]
        "Time of the last such error in seconds since the Unix epoch";
    SPANS: Counter "whisp_trace_spans_total" ["outcome"]
        "Sampled spans: exported, failed (the collector did not accept them) or dropped (the queue was full)";
    LOG_DROPPED: Counter "whisp_log_dropped_lines_total" []
        "Lines of the node's log that were dropped because standard error was too slow or failed";
    CANARY_STATUS: Counter "whisp_canary_activations_total" ["role", "status"]
        "Activations of actions with a canary, by the role of their version (candidate or stable) and by outcome";
    CANARY_DURATION: Histogram "whisp_canary_duration_seconds" ["role"]
        "Run time of those activations, including initialization";
    ACTIVATIONS: Counter "openwhisk_action_activations_total" ["kind"] "Completed activations";
    COLD_STARTS: Counter "openwhisk_action_coldStarts_total" ["kind"]
        "Completed activations that initialized a container";
    WAIT_TIME: Histogram "openwhisk_action_waitTime_seconds" ["kind"]
        "Time from request arrival to the start of the action";
    INIT_TIME: Histogram "openwhisk_action_initTime_seconds" ["kind"]
        "Initialization time of activations that initialized a container";
    DURATION: Histogram "openwhisk_action_duration_seconds" ["kind"] "Run time of the action, including initialization";
    RESPONSE_SIZE: Histogram "openwhisk_action_response_size_bytes" ["kind"] "Size of the action's response";
    STREAMS: Counter "whisp_streams_total" ["ended"]
        "Streamed bodies of actions by how they ended: completed, disconnected, failed or timed_out";
    STREAMS_OPEN: Gauge "whisp_streams_open" [] "Streamed bodies that actions on this node are producing";
    STREAM_BYTES: Counter "whisp_stream_bytes_total" [] "Bytes of streamed bodies read from actions on this node";
    APP_REQUESTS: Counter "whisp_app_requests_total" ["status"]
        "Requests to apps that this node received, by class of status: 1xx to 5xx";
    APP_DURATION: Histogram "whisp_app_request_seconds" [] "Time from a request to an app until its response begins";
    APP_STREAMS: Gauge "whisp_app_streams_open" []
        "WebSockets and event streams of apps that clients hold on this node";
    APPS_DOWN: Gauge "whisp_apps_down" []
        "Apps that have failed on this node and are down in the whole cluster";
    APP_RESTARTS: Counter "whisp_app_restarts_total" []
        "Servers and workers of apps that crashed or hung on this node";
    APP_WORKERS: Gauge "whisp_app_workers" []
        "Workers of apps that run on this node";
    APP_WORKERS_MISSING: Gauge "whisp_app_workers_missing" []
        "Workers of apps that should run on this node but do not";
    STATUS: Counter "openwhisk_action_status_total" ["kind", "status"]
        "Activations by outcome: success, application_error, action_developer_error or whisk_internal_error";
    BACKUPS: Counter "whisp_backups_total" ["outcome"]
        "Scheduled backups that this node attempted: succeeded or failed";
    BACKUP_LAST_SUCCESS: Gauge "whisp_backup_last_success_timestamp_seconds" []
        "Start of the cluster's last complete scheduled backup in seconds since the Unix epoch, or 0";
    BACKUP_MAX_AGE: Gauge "whisp_backup_max_age_seconds" []
        "Age at which that backup is too old: twice backups.interval";
    BACKUP_SIZE: Gauge "whisp_backup_size_bytes" [] "Size of that backup";
}

/// The metrics that name functions. A namespace's scrape has only these, and a node's has them only on request.
pub mod functions {
    use super::{Kind, Metric};

    metrics! {
        CALLS: Counter "whisp_function_calls_total" ["namespace", "function", "type", "outcome"]
            "Calls of a function or an app";
        ERRORS: Counter "whisp_function_errors_total" ["namespace", "function", "type"]
            "Calls that failed or answered 5xx";
        RESPONSES: Counter "whisp_function_http_responses_total" ["namespace", "function", "type", "status"]
            "Responses to web requests, by status class";
        REFUSALS: Counter "whisp_function_refusals_total" ["namespace", "function", "status"]
            "Requests for a web action that got 413, 429 or 503 before it ran";
        COLD_STARTS: Counter "whisp_function_cold_starts_total" ["namespace", "function", "type"]
            "Calls that initialized a container";
        DURATION: Histogram "whisp_function_duration_seconds" ["namespace", "function", "type"]
            "Run time of a call, or the time until an app's response began";
        WAIT: Histogram "whisp_function_wait_seconds" ["namespace", "function", "type"]
            "Time that a call waited for a container";
        CPU: Counter "whisp_function_cpu_seconds_total" ["namespace", "function", "type"]
            "CPU time of calls and of apps' servers, without their start";
        MEMORY: Gauge "whisp_function_peak_memory_bytes" ["namespace", "function", "type"]
            "Peak memory of a container in the latest minute with calls";
    }
}

impl Metric {
    /// Adds `metric` under this name.
    pub fn register(&self, registry: &mut Registry, metric: impl registry::Metric) {
        match self.unit() {
            Some(unit) => registry.register_with_unit(self.stem(), self.help, unit.clone(), metric),
            None => registry.register(self.stem(), self.help, metric),
        }
    }

    /// Writes this metric's descriptor from a collector and returns the encoder for its samples.
    ///
    /// # Errors
    /// If the encoder fails.
    pub fn encode<'e>(&self, encoder: &'e mut DescriptorEncoder<'_>) -> Result<MetricEncoder<'e>, fmt::Error> {
        let kind = match self.kind {
            Kind::Counter => MetricType::Counter,
            Kind::Gauge => MetricType::Gauge,
            Kind::Histogram => MetricType::Histogram,
            Kind::Info => MetricType::Info,
        };
        // Append the full stop that `Registry` adds to registered metrics.
        encoder.encode_descriptor(self.stem(), &format!("{}.", self.help), self.unit(), kind)
    }

    /// The name without its suffix and its unit, which the encoder adds.
    fn stem(&self) -> &'static str {
        let family = self.family();
        self.unit_suffix().and_then(|suffix| family.strip_suffix(suffix)).unwrap_or(family)
    }

    /// The name in `# HELP` and `# TYPE`.
    pub fn family(&self) -> &'static str {
        let suffix = match self.kind {
            Kind::Counter => "_total",
            Kind::Info => "_info",
            Kind::Gauge | Kind::Histogram => "",
        };
        self.name.strip_suffix(suffix).unwrap_or(self.name)
    }

    fn unit_suffix(&self) -> Option<&'static str> {
        ["_seconds", "_bytes"].into_iter().find(|suffix| self.family().ends_with(suffix))
    }

    fn unit(&self) -> Option<&'static Unit> {
        static SECONDS: Unit = Unit::Seconds;
        static BYTES: Unit = Unit::Bytes;
        match self.unit_suffix() {
            Some("_seconds") => Some(&SECONDS),
            Some("_bytes") => Some(&BYTES),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_their_kind() {
        for metric in ALL {
            let Metric { name, kind, help, .. } = metric;
            assert_eq!(*kind == Kind::Counter, name.ends_with("_total"), "{name}");
            assert_eq!(*kind == Kind::Info, name.ends_with("_info"), "{name}");
            assert!(help.len() > 8 && !help.ends_with('.'), "{name}: {help:?}");
            assert_eq!(ALL.iter().filter(|other| other.family() == metric.family()).count(), 1, "{name}");
        }
    }
}
