//! Every public item of each release at its released path. This file stops compiling when one is moved without a
//! re-export. Entries are added, never changed.

#![expect(unused_imports, reason = "resolving the imports is the check")]
#![allow(deprecated, reason = "deprecated items keep their paths too")]

use std::{io, net::TcpListener, path::Path};

use actix_web::{HttpResponse, ResponseError, dev::Server};
use node::{
    admin::{Admin, NodesError, Status, StatusSource},
    api::AppState,
    auth::UserError,
    config::{Config, ConfigError, Http, Overrides, Settings},
    node::{Node, NodeError},
};

macro_rules! released {
    ($($($module:ident)::+ { $($item:ident)* })*) => {
        $(use $($module)::+::{self as _, $($item as _),*};)*
    };
}

// 0.1.0.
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

// Added by 0.2.0.
released! {
    node::activations::logs { CollectedLogs ConcurrentLogs LogRequest PendingLogs }
    node::cluster::blobs::files { BlobError Blobs NamedCode UNREFERENCED_FOR hex sha256 }
    node::cluster::bootstrap { enter_with }
    node::cluster::gossip::digest_filter { Living }
    node::cluster::members { PeerKinds }
    node::cluster::raft::backup_snapshots { CopyError GroupCopy }
    node::cluster::raft::consistency { CompareError Compared Replica Verdict }
    node::cluster::raft::proposer { Outcome Proposer }
    node::config { IpNetwork Proxy Settings TimerSettings }
    node::containers::backend { ALLOW_CONCURRENT BinaryCode ConcurrentLogs PendingLogs PreparedCode }
    node::containers::backend::docker { DockerOptions }
    node::containers::backend::process { ProcessOptions }
    node::containers::backend::process::images { CachedImage ImageError ImageName ImageOptions ImageReport ImageSettings
        Images }
    node::containers::backend::runtimes { InstallError Installed Libraries LibraryState Reinstall RuntimeInfo
        RuntimeOptions install list }
    node::containers::backend::sandbox { CODE_DIR CodeMount Destination ImageProcess ImageStartError MOUNT_COMMAND
        Mounted NetworkOptions mount_main remove_cgroups }
    node::entities::kinds { BUILTIN }
    node::invoke::action_actor { Initializer }
    node::metrics::list { CANARY_DURATION CANARY_STATUS CANCELLATIONS DEAD_LETTERS DEAD_LETTERS_FULL DEAD_LETTERS_PURGED
        DEAD_LETTERS_REDRIVEN DEAD_LETTER_BYTES DEAD_LETTER_REFUSALS FEEDS FEED_ERRORS FEED_EVENTS FEED_LAG
        FEED_LAST_ERROR GATEWAY_CALLS GATEWAY_DURATION GATEWAY_ROUTES GATEWAY_UNRECORDED IDEMPOTENT_REQUESTS IMAGE_CACHE
        IMAGE_CAPACITY IMAGE_DOWNLOAD IMAGE_DOWNLOADED IMAGE_PULLS MIN_WARM RAFT_BATCHED_HEARTBEATS
        RAFT_HEARTBEAT_BATCHES RAFT_QUIESCENT RETRIES SPANS STREAMS STREAMS_OPEN STREAM_BYTES TLS_EXPIRY TLS_HANDSHAKES
        TLS_PROBLEMS }
    node::runtime::proxy_client::stream { BodyStream Part }
}

// The other crates of 0.2.0.
released! {
    protocol { Activation ActivationId ActivationStatus ByteSize EntityName EntityPath ErrorCode FullyQualifiedName
        NodeId RawJson Revision SessionId ShardId TransactionId }
    protocol::action_proxy { Init InitCode Run }
    protocol::activation { Activation ActivationDocument ActivationStatus ActivationSummary Response ResponseDocument }
    protocol::api_usage { ApiCalls ApiResponsesQuery ApiUsage ApiUsageQuery CallBatchId CallTotals GroupBy Interval
        KEPT_RESPONSES LATENCY_BOUNDS_MS LoggedResponse MAX_STATUSES MINUTES_PER_DAY MINUTE_MS OTHER_OPERATION
        OTHER_STATUS Series SeriesFilter }
    protocol::cancel { ANNOTATION Active ActiveQuery ActiveState Cancel Named annotation }
    protocol::cluster { ClusterSettings NodeEntry NodeTable ShardMap }
    protocol::codec { DecodeError VERSION decode encode encode_behind encoded_len }
    protocol::codec::bytes { deserialize serialize }
    protocol::command { Accept AcceptedWork AuthKeyEntry Command CommandBody Condition Finish INLINE_LOGS LONGEST_RESULT
        ListEntry MAX_ENTRY MetaCommand MetaKey MetaOp MetaReply MetaTxn Origin REPLY_WINDOW Reply ShardOp ShardReply }
    protocol::document { Document Table }
    protocol::entity { Action ActionLimits Binding CodeRef Collection Entity Exec ExecBody Kinds Package Parameter
        Parameters Rule RuleLink RuleStatus SemVer Trigger }
    protocol::entity::action { Action ActionContent ActionDocument ActionLimits ActionSettings ActionSummary CodeRef
        Exec INLINE_CODE }
    protocol::entity::exec { CodeBody CorruptCode ExecBody ExecDocument KindRules Kinds }
    protocol::entity::history { ARCHIVE_TABLES Canary History VersionId archive_keys archive_prefix }
    protocol::entity::package { Binding ContainedAction Package PackageBody PackageDocument PackageSummary }
    protocol::entity::parameters { Parameter Parameters }
    protocol::entity::rule { Rule RuleBody RuleDocument RuleStatus }
    protocol::entity::trigger { MAX_RULES RuleLink Trigger TriggerBody TriggerDocument TriggerSummary }
    protocol::entity::version { SemVer VersionError }
    protocol::error { ErrorBody ErrorCode Malformed }
    protocol::feed { DELIVERY_WINDOW DeliveryId FeedChange FeedCommit FeedId FeedOp FeedReply FeedState Guard Progress }
    protocol::flow { Awaiting Flow Frame Progress }
    protocol::idempotency { Binding Fingerprint KeyClaim KeyDigest KeyRefusal Keyed Outcome }
    protocol::identity { Identity NamespaceKey NamespaceLimits Subject }
    protocol::ids { ActivationId ActivationIdError NodeId Revision SessionId ShardId TransactionId }
    protocol::json { MAX_DEPTH Members ObjectError ObjectWriter RawJson compact push_string }
    protocol::level { Feature FeatureLevel NotFinalized }
    protocol::limits { Bounds EffectiveLimits EffectiveSizes LimitsBody LimitsDocument SystemLimits check_instances }
    protocol::messages { ABNORMAL_INITIALIZATION ABNORMAL_RUN ACTION_FETCH_ERROR ACTION_REMOVED ACTION_VERSION_MISMATCH
        ALREADY_EXISTS BINDING_TO_BINDING BINDING_TO_MISSING BINDING_TO_NON_PACKAGE BODY_TOO_SLOW CANNOT_START
        COMMAND_EXITED COMMAND_EXITED_INITIALIZING COMPOSITION_FAILED COMPOSITION_TOO_LONG CONCURRENT_MODIFICATION
        CORRUPTED DISK_FULL DOCS_WITH_COUNT EXEC_UNDEFINED FEED_NAME_INVALID FINAL_PARAMETERS FQN_MALFORMED
        FQN_TOO_SHORT ILLEGAL_ENTITY_NAME ILLEGAL_NAMESPACE IMAGE_MALFORMED IMAGE_NOT_A_STRING INVALID_CREDENTIALS
        KIND_NOT_A_STRING LOG_FAILURE LOG_WARNING_DEVELOPER_ERROR MEMORY_EXHAUSTED NAMESPACE_BLACKLISTED NODE_STOPS
        NOT_CONFIRMED NOT_ON_BINDING NOT_RECORDED NO_COMPOSITIONS NO_CREDENTIALS NO_INNER_LIMITS NO_LEADER
        NO_ROOM_FOR_BODY NO_SEQUENCES NO_SUCH_RESOURCE OBJECT_EXPECTED PACKAGE_RESERVED PACKAGE_TO_BINDING
        PARAMETERS_MALFORMED RECORDS_WAIT RESOURCE_DOES_NOT_EXIST RESOURCE_PROVISION_ERROR RULE_INCOMPLETE
        RULE_STATE_MISSING RULE_WITHOUT_TRIGGER SEQUENCE_COMPONENT_MISSING SEQUENCE_CYCLIC SEQUENCE_EMPTY
        SEQUENCE_FAILED SEQUENCE_TOO_LONG STEP_TOO_LARGE TIMEOUT_PARAMETER VERSION_MALFORMED WRITES_QUEUE
        WRONG_COLLECTION activation_name_malformed circular_binding code_missing code_not_attachment
        component_name_invalid component_not_accessible component_not_found default_text epoch_malformed
        executable_needed executable_not_found image_pull_error instances_exceed_concurrency invalid_init_response
        invalid_run_response kind_not_allowed larger_than_allowed limit_out_of_range logs_truncated main_missing
        main_not_a_string malformed_content malformed_query named_resource_does_not_exist namespace_too_long
        not_a_boolean not_an_integer not_authorized package_not_empty path_invalid referenced_entity_missing
        rule_inactive runtime_deprecated runtime_not_supported segment_too_long skip_out_of_range timed_out
        timed_out_initializing too_many_rules truncated_response unknown_rule_state unsupported_content_type }
    protocol::names { EntityName EntityPath FullyQualifiedName MAX_NAME NameError }
    protocol::peer { Lane PeerCall }
    protocol::peer::blobs { BlobPart CompleteBlobs PART ReadBlobPart RenewBlob StoreBlobPart }
    protocol::peer::checksum { BeginChecksum Checksum ChecksumAt ChecksumBegun GetChecksum }
    protocol::peer::copy { CopyChunk CopyPlace OpenCopy ReadCopy }
    protocol::peer::frame { FrameError HEADER Header Kind MAX_CHUNK MAX_MESSAGE SEAL VERSION }
    protocol::peer::gossip { NodeLoad NodeNews }
    protocol::peer::greeting { Cipher GREETING Introduction Reception VERSION Verdict }
    protocol::peer::invoke { Drain RanHere RunHere RunOutcome RunStep }
    protocol::peer::join { Follow Greet Greeted Join Joined }
    protocol::peer::leader { Assigned Found MembersOf NotDone ProposeMeta ProposeOps Query QueryShard ReadIndex
        WallClock Which }
    protocol::peer::lease { GetTimers Leader MetaTimers ReadLease Renew Renewed }
    protocol::peer::level { Admission Capabilities GetCapabilities PrepareLevel VersionedJoin }
    protocol::peer::raft { RaftCall RaftRpc SnapshotPart }
    protocol::peer::timers { ClusterTimers GetTiming Timed Timing }
    protocol::retry { DeadLetter DeadLetterPage DeadLetterQuery DeadLetterSize PageStart Redrive RedrivenWork RetryOp
        RetryPolicy RetryReply RetryTerms StoredPayload WhenFull }
    protocol::retry::annotation { ATTEMPT DEAD_LETTER NEXT_ATTEMPT REDRIVE_OF RETRY_OF UNCONFIRMED WITHDRAWN }
    protocol::size { ByteSize SizeError SizeText }
    protocol::throttle { Counter EnforcedRates GetUsage Rates SETTING Usage }
    protocol::usage { AddUsage BILLING_UNIT_MS BatchId DAY_MS EXTRA_RETENTION_DAYS Totals UsageKey UsageQuery usage_of }
    protocol::work { AcceptStep Advance Fire FireInput NewWork Step StoredWork }
    raft_store { ActivationQuery CHUNK_BYTES Entry EntryTooLarge Faults FlushStats GroupId Identity InstallStage
        LOG_STEP_BYTES LeaderId LogId LogStore Member Membership MetaChange MetaReader NewestSession Observer OpenError
        Options READ_BYTES Raft Restoring ShardChange ShardReader Snapshot SnapshotBuilder SnapshotData SnapshotMeta
        SnapshotReceiver Space StateMachine StillOpen Store StoreError Stored StoredMembership TimerRecord Timers
        TypeConfig Unfinished Vote check_size config documents_in entities_in keep_log_short }
    raft_store::apply { MapState ReadState State Visit }
    raft_store::apply::activations { Batch HOUR_MS ID_RANGE_MS ShardChange apply hour_of }
    raft_store::apply::meta { MetaChange apply }
    raft_store::apply::overlay { Overlay Writes }
    raft_store::backup { About BackupError Part Reader Writer }
    raft_store::format { EntryError EntryRecord LogIdRecord MembershipRecord PayloadRecord SnapshotMetaRecord
        StoredMembershipRecord VoteRecord decode_entry encode_entry }
    raft_store::mistakes { Mistake }
    raft_store::wire { Install Wire WireError }
    whisp_base::clock { boot_now now unix_ms }
    whisp_base::http1 { ChunkedDecoder Framing Head MAX_HEAD parse_head }
    whisp_base::metrics { render }
    whisp_base::metrics::list { ACCEPTED_WAITING ACTIVATIONS ALL CANARY_DURATION CANARY_STATUS CANCELLATIONS
        CODE_FETCHED CODE_REPAIRED COLD_STARTS CONTAINERS CPU DEAD_LETTERS DEAD_LETTERS_FULL DEAD_LETTERS_PURGED
        DEAD_LETTERS_REDRIVEN DEAD_LETTER_BYTES DEAD_LETTER_REFUSALS DISK_FREE DISK_SHORT DOCKER_CALL DOCKER_FAILURES
        DURATION EVICTIONS FEEDS FEED_ERRORS FEED_EVENTS FEED_LAG FEED_LAST_ERROR FENCES FLUSHED FLUSHES GATEWAY_CALLS
        GATEWAY_DURATION GATEWAY_ROUTES GATEWAY_UNRECORDED GOSSIP_DATAGRAMS GOSSIP_MEMBERS HTTP_CONNECTIONS
        HTTP_DURATION HTTP_REQUESTS IDEMPOTENT_REQUESTS IMAGE_CACHE IMAGE_CAPACITY IMAGE_DOWNLOAD IMAGE_DOWNLOADED
        IMAGE_PULLS INFO INIT_TIME Kind LEASE_ABSENT LEASE_REQUESTS MEMORY_IDLE MEMORY_LIMIT MEMORY_USED MIN_WARM Metric
        OPEN_FDS PEER_CALLS PEER_CONNECTIONS PEER_CONNECTS PEER_FAILURES PEER_RECEIVED PEER_SENT QUEUE RAFT_APPLIED
        RAFT_BATCHED_HEARTBEATS RAFT_HEARTBEAT_BATCHES RAFT_LAG RAFT_LEADER RAFT_QUIESCENT RAFT_TERM RECORDS_DROPPED
        REFUSALS RESIDENT RESPONSE_SIZE RETRIES RUNNING SESSIONS_EXPIRED SPANS STALE_REQUESTS START STARTS
        START_FAILURES START_TIME STATUS STREAMS STREAMS_OPEN STREAM_BYTES THREADS TLS_EXPIRY TLS_HANDSHAKES
        TLS_PROBLEMS WAITING WAIT_TIME }
    whisp_base::units { HumanDuration HumanSize UnitError }
    whisp_catalog { Catalog CatalogConfig Deleted FeedLifecycle WORKER_COMMAND install worker_main }
    whisp_client { ApiError Client Collection Command Connection DEFAULT_HOST DEFAULT_NAMESPACE DEVELOPMENT_KEY Error
        Invocation Lifecycle Method Name Outcome Properties Reply Route Scope }
    whisp_client::commands { Command }
    whisp_client::commands::activation { Command List Poll Which run }
    whisp_client::commands::api { Command Delete Get run }
    whisp_client::commands::logs { Activation Arguments Follower Response print run }
    whisp_client::output { Layout bold clean clean_lines error json line ok pretty pretty_with stderr_line warning }
    whisp_client::progress { Progress }
    whisp_client::source { Archive Code IGNORE_FILE MAX_CODE_BYTES NATIVE_IMAGE kind_of load unpack }
    whisp_client::text { decode read read_bytes }
    whisp_cluster::blobs { Catalog CodeCache DEFAULT_CACHE Incomplete NotGiven Parts ShareError SharedBlobs Voters
        prepare }
    whisp_cluster::blobs::files { BlobError Blobs NamedCode UNREFERENCED_FOR hex sha256 }
    whisp_cluster::config { Cluster }
    whisp_cluster::data_key { DataKey DataKeyError }
    whisp_cluster::documents { DocumentError Versioned }
    whisp_cluster::entities { EntityError blob_of code_file decode named_code }
    whisp_cluster::membership { TableError }
    whisp_cluster::membership::bootstrap { Candidate EnterError Entered enter enter_with entered founder identity
        introduction name_strangers new_identity welcome }
    whisp_cluster::membership::reconciler { drain run step_down }
    whisp_cluster::membership::shard_placement { host }
    whisp_cluster::metrics { register }
    whisp_cluster::raft { Freshness GroupReport GroupTimers Groups MAX_COMMAND PROPOSE_TIMEOUT ProposeError Setting
        Setup StartError shard_of }
    whisp_cluster::raft::backup_snapshots { CopyError GroupCopy }
    whisp_cluster::raft::consistency { CompareError Compared Replica Verdict }
    whisp_cluster::raft::proposer { Outcome Proposer }
    whisp_cluster::read_lease { keep_lease }
    whisp_cluster::read_lease::timers { TimersError agree }
    whisp_cluster::sessions {}
    whisp_cluster::sessions::lifecycle { SessionError Waiting close expired fence_earlier may_start next open
        shards_are_late }
    whisp_cluster::sessions::recovery { Inbox run }
    whisp_cluster::timing { Configured NodeTimers TimerReport TimersMs choose }
    whisp_cluster::upgrade { FinalizeError }
    whisp_containers { AcquireError Lease Need PoolConfig PoolKey Pools StartKind }
    whisp_containers::action_actor { Acquire Actors Initializer }
    whisp_containers::backend { ALLOW_CONCURRENT Backend BinaryCode CONNECT_RETRY CollectedLogs ConcurrentLogs
        Connection Container ContainerSpec CreateError LogRequest Loss PendingLogs PreparedCode has_ended }
    whisp_containers::backend::docker { CredentialsError DockerBackend DockerConfig DockerMetrics DockerOptions
        EngineError ExtraArguments ExtraError ImageConfig ManagedImage StartError }
    whisp_containers::backend::interpreters { Interpreter Language find }
    whisp_containers::backend::process { ProcessBackend ProcessConfig ProcessOptions StartError }
    whisp_containers::backend::process::images { CachedImage ImageError ImageName ImageOptions ImageReport ImageSettings
        Images }
    whisp_containers::backend::runtimes { InstallError Installed Libraries LibraryState Reinstall RuntimeInfo
        RuntimeOptions install list }
    whisp_containers::backend::simulated { Script SimulatedBackend SimulatedConfig Step Then }
    whisp_containers::config { BackendChoice Containers Docker Prewarm }
    whisp_containers::container { Live Outcome Task }
    whisp_containers::kinds { BUILTIN Kind Kinds }
    whisp_containers::lease { Lease StartKind }
    whisp_containers::logs { CollectedLogs ConcurrentLogs LogBuffer LogRequest PendingLogs SENTINEL SILENCE Stream
        longest_wait rfc3339_nanos }
    whisp_containers::manifest { Image Manifest ManifestError Reactive Runtime StemCells }
    whisp_containers::memory { Memory RunBuffer Ticket }
    whisp_containers::metrics { PoolMetrics }
    whisp_containers::min_warm { ANNOTATION Demand InvalidMinWarm MAX grant of share }
    whisp_containers::need { Need PoolKey }
    whisp_containers::placement { LocalState Placed Placement }
    whisp_containers::pool { AcquireError PoolConfig Pools Reply }
    whisp_containers::pool_state { ActionId ContainerId Effect Effects Held Idle Limits PoolState Refusal Share
        WaiterId }
    whisp_containers::prewarm { CellId Cells Failed StemCell }
    whisp_containers::report { ActionReport PoolReport PrewarmReport }
    whisp_containers::runtime { Answer AnswerBody AnswerLimits CallOutcome Endpoint InitVerdict Observed ProxyConnection
        RunVerdict classify_init classify_run run_helper }
    whisp_containers::runtime::archive { Format Limits UnpackError main unpack }
    whisp_containers::runtime::launch_exec { main }
    whisp_containers::runtime::outcome { InitVerdict RunVerdict classify_init classify_run }
    whisp_containers::runtime::proxy_client { Answer AnswerBody AnswerLimits CallOutcome Endpoint Observed
        ProxyConnection }
    whisp_containers::runtime::proxy_client::stream { BodyStream Part }
    whisp_containers::runtime::zygote { ForkError Order PYTHON_OPTIONS Zygote }
    whisp_dashboard { File file }
    whisp_egress { Egress EgressConfig EgressError FETCH_COMMAND FetchError Worker WorkerSpec describe fetch_main
        http_client install_crypto_provider run_worker }
    whisp_feeds { ActiveFeed CONNECTOR_COMMAND Feeds Limits PushError Pushed Setup Unavailable connector_main
        delete_with_trigger }
    whisp_feeds::host { Admitted Committed Counts Host Refusal Rules }
    whisp_feeds::source { Batch Connector Delivery Dialect End Event Feed Invalid MAX_BATCH_BYTES MAX_BATCH_EVENTS
        MAX_PAYLOAD MAX_POSITION Parameters Position Request Schedule Sink Source SourceError }
    whisp_feeds::sources {}
    whisp_feeds::sources::alarms { Alarms }
    whisp_feeds::sources::couchdb { Account Body Client ClientError CouchDb Query Reply Target }
    whisp_feeds::sources::github { GitHub }
    whisp_feeds::sources::kafka { Kafka Service produce }
    whisp_feeds::sources::mqtt { Mqtt publish }
    whisp_feeds::sources::postgres { Postgres }
    whisp_feeds::sources::webhook { Endpoint Headers PATH Received Rejection Webhook }
    whisp_gateway { Api Backend Cors Creation Definition Exported Gateway GatewayConfig GatewayError MAX_SWAGGER_BYTES
        METHODS Matched Operation Recorder Removal Resolution ResponseType Turn check_complexity release_namespace }
    whisp_gateway::domains { Grant grant list parse revoke }
    whisp_gateway::policy { Admitted ApiId ApiPolicy Credentials IssuedKey KeyError KeyId KeyInfo OperationPolicy
        Policies PolicyError Rejection SharedApi Sharing Target is_identity_header namespace_removal removal }
    whisp_images { Access Auth Manifest PULL_COMMAND PullError Reference ReferenceError RunConfig Session check_registry
        pull_main }
    whisp_images::unpack { COMMAND EXIT_DISK_ERROR main }
    whisp_project { ActionSummary Change Command Deployer Endpoint EntityKind Error Operation Problem Project
        ProjectFiles Report }
    whisp_sandbox { CODE_DIR CodeMount Destination INIT_COMMAND ImageProcess ImageStartError Ipv4Subnet Join JoinSteps
        MOUNT_COMMAND Mounted NOFILE_LIMIT NetworkOptions PIDS_LIMIT Payload ReadOnlyPath Sandbox SandboxConfig
        SandboxError SandboxHost SandboxSpec User WORK_DIR init_main mount_main remove_cgroups }
    whisp_tls { AcmeConfig CertificateFiles CertificateStatus Certificates Source Status TlsConfig TlsError
        authority_certificate challenge_response host_name }
    whisp_transport::gossip { DEAD_FOR Identity TICK open }
    whisp_transport::gossip::addresses { Addresses resolve }
    whisp_transport::gossip::digest_filter { Living }
    whisp_transport::gossip::seal { Seal }
    whisp_transport::gossip::sealed { Datagrams Sealed }
    whisp_transport::gossip::socket { Messages }
    whisp_transport::gossip::wire { Udp Wire }
    whisp_transport::liveness { Member Members Myself NodeLoad PeerKinds }
    whisp_transport::peers { Caller Introduction LaneTotals PeerError PeerReport PeerTotals Peers Runtimes }
}

/// The signatures that `node/src/compat/` preserves. Its structs are listed without `..`, because programs may build them.
#[expect(dead_code, reason = "compiling is the check")]
async fn released_forms_keep_their_signatures_and_fields(
    (config, overrides, settings): (Config, Overrides, Settings),
    (state, admin, source): (AppState, Admin, StatusSource),
) {
    let _: fn(Option<&Path>, Overrides) -> Result<Config, ConfigError> = Config::load;
    let _: fn(Option<&Path>, Overrides) -> Result<Settings, ConfigError> = Settings::load;
    let _: fn(Config) -> Settings = Settings::from;
    let _: fn(Config) -> Result<(), NodeError> = Node::run;
    let _: fn(Settings) -> Result<(), NodeError> = Node::run_with;
    let _: Result<Node, NodeError> = Node::start(config.clone()).await;
    let _: Result<Node, NodeError> = Node::start_with(settings.clone()).await;
    let _: fn(&Node) -> &Admin = Node::admin;
    let _: fn(&Http, AppState, Vec<TcpListener>) -> io::Result<Server> = node::api::serve;
    let _: fn(&Path, Admin) -> io::Result<Server> = node::admin::serve;
    let _: fn(&StatusSource) -> Result<Status, raft_store::StoreError> = StatusSource::collect;
    let _: fn(&NodesError) -> HttpResponse = ResponseError::error_response;
    let _: fn(&UserError) -> HttpResponse = ResponseError::error_response;

    macro_rules! fields {
        ($value:ident: $type:ident { $($field:ident)* }) => {
            let $type { $($field: _),* } = $value;
        };
    }
    fields!(config: Config { data_dir min_free_disk node_name dev log_format drain_timeout http cluster raft containers
        limits activations parameter_storage auth });
    fields!(overrides: Overrides { data_dir node_name dev log_format api_addr cluster_addr advertise_addr join
        bootstrap_expect token backend unsafe_no_sandbox memory });
    fields!(state: AppState { entities activations invoker keys registry metrics serving groups isolated_serving });
    fields!(admin: Admin { users nodes backup status registry });
    fields!(source: StatusSource { config api_addr started_ms groups pools backend draining kinds });
    let Settings { config: _config, proxy: _proxy, timers: _timers, process: _process, .. } = settings;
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
