//! Every call between nodes, with its ID and lane. The type of a call names its row in [`PeerCall::CALL`](super::PeerCall::CALL).

use super::Lane;

/// A row of the table.
#[derive(Debug, Clone, Copy)]
pub struct Call {
    pub(super) id: u16,
    pub(super) lane: Lane,
    pub(super) is_direct: bool,
}

impl Call {
    pub const fn id(self) -> u16 {
        self.id
    }

    /// A call that only a test sends.
    pub const fn for_tests(id: u16, lane: Lane) -> Self {
        Self { id, lane, is_direct: false }
    }
}

/// The IDs become the discriminants of an enum, so a duplicate does not compile.
macro_rules! calls {
    (@direct) => { false };
    (@direct direct) => { true };
    (retired { $($retired:ident = $retired_id:literal;)* } $($name:ident = $id:literal, $lane:ident $(, $direct:ident)?;)*) => {
        #[allow(non_camel_case_types, clippy::upper_case_acronyms, dead_code)]
        #[repr(u16)]
        enum Id {
            $($retired = $retired_id,)*
            $($name = $id,)*
        }

        impl Call {
            $(pub const $name: Self =
                Self { id: Id::$name as u16, lane: Lane::$lane, is_direct: calls!(@direct $($direct)?) };)*
        }
    };
}

// A `direct` call measures a link or carries a token, and so never passes through a third node.
calls! {
    // Earlier releases sent these.
    retired {
        JOIN = 32;
        GET_TIMERS = 61;
        VERSIONED_JOIN = 92;
        RUN_STREAMING = 170;
    }

    // Raft
    RAFT_CALL = 1, Control;
    SNAPSHOT_PART = 3, Bulk;
    TIMED_RAFT_CALL = 4, Control;
    TIMED_SNAPSHOT_PART = 5, Bulk;

    // Proposals and queries for a leader
    PROPOSE_META = 10, Control;
    READ_INDEX = 11, Control;
    PROPOSE_OPS = 20, Control;
    QUERY_SHARD = 21, Invocations;
    ASSIGNED = 22, Control;
    MEMBERS_OF = 23, Control;
    WALL_CLOCK = 24, Control;
    READ_KV_BATCH = 28, Invocations;
    GET_KV_SIZES = 29, Bulk;

    // Membership
    GREET = 30, Control;
    FOLLOW = 31, Control;
    SYNC_TOKEN = 33, Control, direct;
    GET_PROCESS_ID = 34, Control;
    GET_EVIDENCE = 35, Control;
    ACKNOWLEDGED = 36, Control;
    GET_VOTERS = 37, Control;
    PROFILED_JOIN = 38, Control;

    // Blobs
    RENEW_BLOB = 40, Bulk;
    STORE_BLOB_PART = 41, Bulk;
    READ_BLOB_PART = 42, Bulk;
    COMPLETE_BLOBS = 43, Bulk;

    // Invocations
    RUN_HERE = 50, Invocations;
    DRAIN = 51, Control;
    RUN_STEP = 52, Invocations;
    RUN_TASK = 53, Invocations;

    // Leases and timers
    RENEW = 60, Control;
    GET_TIMING = 62, Control, direct;

    // Backups, checksums and feature levels
    OPEN_COPY = 70, Control;
    READ_COPY = 71, Bulk;
    BEGIN_CHECKSUM = 80, Control;
    GET_CHECKSUM = 81, Control;
    GET_CAPABILITIES = 90, Control;
    PREPARE_LEVEL = 91, Control;

    // Features
    GET_USAGE = 100, Invocations;
    TURN_CALL = 101, Invocations;
    GET_HEALTH = 110, Invocations;
    TAKE_PERMITS = 140, Invocations;
    GET_REPORT = 150, Invocations;
    LIST_ACTIVE = 160, Invocations;
    STOP_ACTIVE = 161, Control;
    LIST_CALLS_OF = 162, Invocations;
    PULL = 171, Invocations;
    HEARTBEAT_BATCH = 200, Control;
    OPEN = 210, Invocations;
    SEGMENT = 211, Invocations;
    INSPECT = 212, Invocations;
    GET_STATS = 213, Invocations;
    GET_APP_REPORTS = 214, Invocations;
    WARM_CANDIDATE = 215, Invocations;
    BLOCK = 219, Bulk;
    FOLLOW_LOGS = 220, Invocations;
    SEARCH_LOGS = 221, Invocations;
    PURGE_NODE = 222, Invocations;
    FILTERED_FOLLOW_LOGS = 223, Invocations;
    FILTERED_SEARCH_LOGS = 224, Invocations;
    GET_TIMELINE = 225, Invocations;
    RESTART_ACTION = 226, Invocations;
    AFTER_PURGE_FOLLOW_LOGS = 227, Invocations;
    AFTER_PURGE_SEARCH_LOGS = 228, Invocations;
    PURGE_CONTAINERS = 229, Invocations;
    READ_TASK_OUTPUT = 230, Invocations;
    LIST_RUNNING_TASKS = 231, Invocations;
    READ_TASK_OUTPUT_AS = 232, Invocations;
    EXPLAIN_WAIT = 235, Invocations;
    LIST_WAITS = 236, Invocations;
    RELAYED_REQUEST = 237, Bulk;
    READ_CHUNK = 238, Bulk;
    TRIAL = 250, Invocations;
    GET_CAPACITY = 251, Invocations;
    PROBE = 260, Control, direct;
    DETOURED_CALL = 261, Invocations;
    DETOUR_DELIVERY = 262, Invocations;
    GET_CLOCK = 280, Control;
    GET_STANDING = 285, Control;
    WEB_CALL_RUN_HERE = 290, Invocations;
    WEB_CALL_RUN_STREAMING = 291, Invocations;
    FLUSH_CALLS = 300, Invocations;
    LOAN_LIST = 301, Invocations;
    GET_MINIMUM_STATE = 302, Invocations;
    REQUEST_LOAN = 303, Invocations;
    REPORT_EXCESSES = 310, Invocations;
    FIND_UNANSWERED_REQUEST = 311, Invocations;
    GET_DATA_VERSION = 340, Control;
    HAS_REVIEWED = 341, Control;
}
