//! Every public item of release 0.1.0 at its released path. This file stops compiling when one is moved without a
//! re-export. Entries are added, never changed.

#![expect(unused_imports, reason = "resolving the imports is the check")]

macro_rules! released {
    ($($($module:ident)::+ { $($item:ident)* })*) => {
        $(use $($module)::+::{self as _, $($item as _),*};)*
    };
}

released! {
    node::activations {}
    node::activations::logs { LogBuffer SENTINEL SILENCE Stream longest_wait rfc3339_nanos }
    node::activations::metrics { ActivationMetrics }
    node::activations::query { Activations }
    node::activations::record { Times fallback record }
    node::activations::retention { run }
    node::activations::store { LAST_PATIENCE RecordPlace Records }
    node::admin { Admin BackendStatus BlockUser CompareReplicas DeleteUser DiskStatus Done DrainNode GetUser ListUsers
        NodeInfo NodeState Nodes NodesError OfNamespace Refusal SOCKET SessionStatus SetLimits Status StatusSource
        TakeBackup Token WhichNode Whois connect remove_socket serve }
    node::api { AppState HttpMetrics Serving serve }
    node::api::framing { MAX_HEAD Request }
    node::auth { AuthError Authenticator Credentials CredentialsError DataKey DataKeyError Directory GUEST_KEY
        IdentityEntry LimitsUpdate NamespaceCredentials NewUser UserError Users create_guest remove_guest }
    node::backup { RestoreError Source UNFINISHED restore }
    node::cli { run }
    node::clock { boot_now now unix_ms }
    node::cluster { TableError keep_lease }
    node::cluster::blobs { Catalog CodeCache DEFAULT_CACHE Incomplete NotGiven Parts ShareError SharedBlobs Voters
        prepare }
    node::cluster::bootstrap { Candidate EnterError Entered enter entered founder identity introduction name_strangers
        new_identity welcome }
    node::cluster::copies { CopyError GroupCopy }
    node::cluster::gossip { DEAD_FOR Identity TICK open }
    node::cluster::gossip::addresses { Addresses resolve }
    node::cluster::gossip::living { Living }
    node::cluster::gossip::seal { Seal }
    node::cluster::gossip::sealed { Datagrams Sealed }
    node::cluster::gossip::socket { Messages }
    node::cluster::gossip::wire { Udp Wire }
    node::cluster::keeper { Inbox run }
    node::cluster::members { Member Members Myself NodeLoad }
    node::cluster::membership { drain run step_down }
    node::cluster::metrics { register }
    node::cluster::peers { Caller Introduction LaneTotals PeerError PeerReport PeerTotals Peers Runtimes }
    node::cluster::proposer { Outcome Proposer }
    node::cluster::raft { Freshness GroupReport GroupTimers Groups MAX_COMMAND PROPOSE_TIMEOUT ProposeError Setting
        Setup StartError shard_of }
    node::cluster::replicas { CompareError Compared Replica Verdict }
    node::cluster::session { SessionError Waiting close expired fence_earlier may_start next open shards_are_late }
    node::cluster::shards { host }
    node::cluster::timers { TimersError agree }
    node::config { Activations Auth BackendChoice Cluster Config ConfigError Containers DEFAULT_DATA_DIR Docker Http
        HumanDuration HumanSize LogFormat Overrides Prewarm Raft StoreLevel }
    node::containers { AcquireError Lease Need PoolConfig PoolKey Pools StartKind }
    node::containers::backend { Backend CONNECT_RETRY CollectedLogs Connection Container ContainerSpec CreateError
        LogRequest Loss has_ended }
    node::containers::backend::docker { CredentialsError DockerBackend DockerConfig DockerMetrics EngineError
        ExtraArguments ExtraError ImageConfig ManagedImage StartError }
    node::containers::backend::interpreters { Interpreter Language find }
    node::containers::backend::process { ProcessBackend ProcessConfig StartError }
    node::containers::backend::sandbox { INIT_COMMAND Ipv4Subnet Join JoinSteps NOFILE_LIMIT PIDS_LIMIT Payload
        ReadOnlyPath Sandbox SandboxConfig SandboxError SandboxHost SandboxSpec User WORK_DIR init_main }
    node::containers::backend::simulated { Script SimulatedBackend SimulatedConfig Step Then }
    node::containers::container { Live Outcome Task }
    node::containers::lease { Lease StartKind }
    node::containers::memory { Memory RunBuffer Ticket }
    node::containers::metrics { PoolMetrics }
    node::containers::need { Need PoolKey }
    node::containers::pool { AcquireError PoolConfig Pools Reply }
    node::containers::pool_state { ActionId ContainerId Effect Effects Held Idle Limits PoolState Refusal Share WaiterId
        }
    node::containers::prewarm { CellId Cells Failed StemCell }
    node::containers::report { ActionReport PoolReport PrewarmReport }
    node::entities { Entities EntityCaches EntityError }
    node::entities::actions { ActionWithCode ActionsHome PutAction }
    node::entities::arguments { Arguments ArgumentsError }
    node::entities::code { BlobError Blobs NamedCode UNREFERENCED_FOR hex sha256 }
    node::entities::collect { code_file named_code run }
    node::entities::encryption { Keyring KeyringError UnlockError }
    node::entities::kinds { Kind Kinds }
    node::entities::manifest { Image Manifest ManifestError Reactive Runtime StemCells }
    node::entities::packages { PackageWithContents }
    node::entities::resolve {}
    node::entities::resolved { Pace Recorded ResolvedAction filter_name }
    node::invoke { Invocation InvokeConfig InvokeError Invoked Invoker Parts }
    node::invoke::accepted {}
    node::invoke::action_actor { Acquire Actors }
    node::invoke::blocking {}
    node::invoke::placement { Known Wish better_place has_vacancy }
    node::invoke::remote { Remote }
    node::invoke::run {}
    node::metrics { CONTENT_TYPE register_store register_work registry render resident_bytes }
    node::metrics::list { ACCEPTED_WAITING ACTIVATIONS ALL CODE_FETCHED CODE_REPAIRED COLD_STARTS CONTAINERS CPU
        DISK_FREE DISK_SHORT DOCKER_CALL DOCKER_FAILURES DURATION EVICTIONS FENCES FLUSHED FLUSHES GOSSIP_DATAGRAMS
        GOSSIP_MEMBERS HTTP_CONNECTIONS HTTP_DURATION HTTP_REQUESTS INFO INIT_TIME Kind LEASE_ABSENT LEASE_REQUESTS
        MEMORY_IDLE MEMORY_LIMIT MEMORY_USED Metric OPEN_FDS PEER_CALLS PEER_CONNECTIONS PEER_CONNECTS PEER_FAILURES
        PEER_RECEIVED PEER_SENT QUEUE RAFT_APPLIED RAFT_LAG RAFT_LEADER RAFT_TERM RECORDS_DROPPED REFUSALS RESIDENT
        RESPONSE_SIZE RUNNING SESSIONS_EXPIRED STALE_REQUESTS START STARTS START_FAILURES START_TIME STATUS THREADS
        WAITING WAIT_TIME }
    node::node { Node NodeError }
    node::runtime { Answer AnswerBody AnswerLimits CallOutcome Endpoint InitVerdict Observed ProxyConnection RunVerdict
        classify_init classify_run run_helper }
    node::runtime::archive { Format Limits UnpackError main unpack }
    node::runtime::http1 { ChunkedDecoder Framing Head MAX_HEAD parse_head }
    node::runtime::launch_exec { main }
    node::runtime::outcome { InitVerdict RunVerdict classify_init classify_run }
    node::runtime::proxy_client { Answer AnswerBody AnswerLimits CallOutcome Endpoint Observed ProxyConnection }
    node::runtime::zygote { ForkError Order PYTHON_OPTIONS Zygote }
    node::telemetry { FILTER_VARIABLE FilterError Transaction in_this_transaction in_transaction init }
}

/// Programs may match these exhaustively, so a new variant would break them. Only wire enums grow.
#[expect(dead_code, reason = "compiling is the check")]
fn released_enums_have_no_new_variants(error: node::invoke::InvokeError, change: raft_store::ShardChange) {
    use node::invoke::InvokeError::*;
    use raft_store::ShardChange::*;
    let (Overloaded
    | SentBack
    | BacklogFull { .. }
    | TooLarge
    | NoSpace
    | RecordsWait
    | NotRecorded(_)
    | StillRunning(_)
    | Stopping) = error;
    let (TakenBack(_) | Finished(_) | Reset) = change;
}
