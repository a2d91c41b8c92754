//! Calls to a group's leader: proposals, read indexes and queries.

use serde::{Deserialize, Serialize};

use super::{Call, PeerCall};
use crate::{
    activation::Activation,
    api_usage::{ApiResponsesQuery, ApiUsage, ApiUsageQuery, LoggedResponse},
    call_stats::{CallAnswer, CallQuery},
    cancel::{Active, ActiveQuery, ActiveState},
    command::{MetaCommand, MetaReply, Origin, ShardOp, ShardReply},
    feed::{FeedId, FeedState},
    idempotency::{Binding, KeyDigest, Outcome},
    ids::{ActivationId, NodeId, ShardId},
    incident::{Incident, IncidentKey, NoticePage},
    kv,
    letter_share::{Share, ShareUsage},
    map::query::{MapAnswer, MapQuery},
    names::EntityName,
    ordering::{
        OrderingRefusal, OrderingTerms,
        status::{KeyPage, KeyQuery, Predecessor},
    },
    purge::Remainder,
    retry::{DeadLetterPage, DeadLetterQuery},
    usage::{Totals, UsageKey, UsageQuery},
    waiting::{WaitingPage, WaitingQuery},
};

/// Why the presumed leader did not complete a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotDone {
    /// The receiver is not the leader, and did nothing. Contains the leader, if it knows one.
    NotLeader(Option<NodeId>),
    /// The outcome is unknown: the call may have taken effect, or may still do so. The caller should retry.
    Unknown,
    /// The receiver's disk or state machine failed.
    Failed(String),
}

/// A command for `meta`. Answered with its reply once every node that reads under a lease has applied it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProposeMeta {
    pub origin: Option<Origin>,
    pub command: MetaCommand,
}

impl PeerCall for ProposeMeta {
    const CALL: Call = Call::PROPOSE_META;
    type Answer = Result<MetaReply, NotDone>;
}

/// Answered with an index of `meta`. A node that has applied it sees every write acknowledged before this call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadIndex;

impl PeerCall for ReadIndex {
    const CALL: Call = Call::READ_INDEX;
    type Answer = Result<u64, NotDone>;
}

/// Ops of a shard, applied together. The response has one reply per op, in order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProposeOps {
    pub shard: ShardId,
    pub ops: Vec<ShardOp>,
}

impl PeerCall for ProposeOps {
    const CALL: Call = Call::PROPOSE_OPS;
    type Answer = Result<Vec<ShardReply>, NotDone>;
}

/// A query of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryShard {
    pub shard: ShardId,
    pub query: Query,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// Answered with [`Found::Record`].
    Record { namespace: EntityName, id: ActivationId },
    /// Answered with [`Found::Summaries`], the newest start first.
    Summaries { namespace: EntityName, which: Which, skip: u64, limit: u64 },
    /// Answered with [`Found::Count`].
    Count { namespace: EntityName, which: Which },
    /// The payload of accepted work. Answered with [`Found::Work`].
    Work { id: ActivationId },
    /// The encoded [`FireInput`](crate::work::FireInput) of a fire with unfinished activations. Answered with
    /// [`Found::Work`].
    FireInput { id: ActivationId },
    /// Answered with [`Found::Usage`].
    Usage(UsageQuery),
    /// Answered with [`Found::ApiUsage`].
    ApiUsage(ApiUsageQuery),
    /// Answered with [`Found::ApiResponses`].
    ApiResponses(ApiResponsesQuery),
    /// Answered with [`Found::Feeds`].
    Feeds { namespace: EntityName, feeds: Vec<FeedId> },
    /// The stored [deferred events](crate::feed::Progress::deferred) of a feed. Answered with [`Found::Work`].
    DeferredEvents { feed: FeedId },
    /// Answered with [`Found::DeadLetters`].
    DeadLetters(DeadLetterQuery),
    /// Answered with [`Found::Binding`], which may have expired.
    IdempotencyKey { namespace: EntityName, digest: KeyDigest },
    /// Answered with [`Found::Outcome`].
    Outcome { namespace: EntityName, id: ActivationId },
    /// Answered with [`Found::Active`].
    Active(ActiveQuery),
    /// Answered with [`Found::Remainder`].
    Remainder { namespace: EntityName },
    /// Answered with [`Found::Kv`].
    Kv { namespace: EntityName, read: kv::Read },
    /// Selects unfinished tasks. Answered with [`Found::Tasks`].
    Tasks(ActiveQuery),
    /// Answered with [`Found::OrderingKeys`].
    OrderingKeys(KeyQuery),
    /// Answered with [`Found::Predecessors`].
    Predecessors { namespace: EntityName, ids: Vec<ActivationId> },
    /// Whether the ordering keys have room for consecutive fires with these terms. Answered with
    /// [`Found::OrderingAdmission`].
    OrderingAdmission { namespace: EntityName, fires: Vec<Vec<OrderingTerms>> },
    /// Answered with [`Found::Incidents`].
    Incidents { namespace: EntityName },
    /// The notices that follow the number `after`. Answered with [`Found::Notices`].
    Notices { namespace: EntityName, after: u64 },
    /// Answered with [`Found::Maps`].
    Maps { namespace: EntityName, query: MapQuery },
    /// Answered with [`Found::Calls`].
    Calls { namespace: EntityName, query: CallQuery },
    /// Answered with [`Found::Delayed`].
    Delayed(crate::delay::DelayedQuery),
    /// The number of the unfinished attempt `id`. Answered with [`Found::Count`], which is 0 for work without retries.
    Attempt { id: ActivationId },
    /// Answered with [`Found::Waiting`]. From feature level 8.
    Waiting(WaitingQuery),
    /// Answered with [`Found::LetterShares`]. From feature level 8, like the next.
    LetterShares { namespace: EntityName, letters: Vec<ActivationId> },
    /// Answered with [`Found::ShareUsage`].
    ShareUsage { namespace: EntityName },
    /// Answered with [`Found::OpenCalls`]. From feature level 8.
    OpenCalls(crate::called_by::CallerQuery),
}

/// A filter on a namespace's records; `None` is unbounded. Times are inclusive, in milliseconds since the epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Which {
    pub name: Option<String>,
    pub since_ms: Option<u64>,
    pub upto_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Found {
    Record(Option<Box<Activation>>),
    Summaries(Vec<Activation>),
    Count(u64),
    /// An encoded [`Envelope`](crate::envelope::Envelope); `None` if the work has ended.
    Work(Option<Vec<u8>>),
    Usage(Vec<(UsageKey, Totals)>),
    /// `None`: the query reads or returns too much.
    ApiUsage(Option<ApiUsage>),
    ApiResponses(Vec<LoggedResponse>),
    /// One state for each feed asked for, and the number of unfinished activations in the namespace.
    Feeds {
        states: Vec<Option<FeedState>>,
        backlog: u32,
    },
    DeadLetters(DeadLetterPage),
    Binding(Option<Binding>),
    Outcome(Outcome),
    Active(Vec<Active>),
    Remainder(Remainder),
    Kv(kv::Answer),
    /// Each task is described by the record that it would get if it were lost.
    Tasks(Vec<(Activation, ActiveState)>),
    OrderingKeys(KeyPage),
    /// One for each id asked for: `None` unless that activation is blocked.
    Predecessors(Vec<Option<Predecessor>>),
    OrderingAdmission(Option<Box<OrderingRefusal>>),
    Incidents(Vec<(IncidentKey, Incident)>),
    Notices(NoticePage),
    Maps(MapAnswer),
    Calls(CallAnswer),
    Delayed(crate::delay::DelayedPage),
    Waiting(WaitingPage),
    /// One for each dead letter asked for.
    LetterShares(Vec<Option<Share>>),
    ShareUsage(ShareUsage),
    OpenCalls(crate::called_by::OpenCalls),
}

impl PeerCall for QueryShard {
    const CALL: Call = Call::QUERY_SHARD;
    type Answer = Result<Found, NotDone>;
}

/// Notifies the receiver of accepted work that it now owns, as ids with their attempts. May be delivered twice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assigned {
    pub shard: ShardId,
    /// The incarnation of the receiver's session. The receiver ignores work assigned to an earlier one.
    pub incarnation: u64,
    pub work: Vec<(ActivationId, u32)>,
}

impl PeerCall for Assigned {
    const CALL: Call = Call::ASSIGNED;
    /// False if the receiver is still opening that session; the caller must then retry.
    type Answer = bool;
}

/// Asks for the members of a shard and the log index of that membership. Answered only while no change is in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembersOf {
    pub shard: ShardId,
}

impl PeerCall for MembersOf {
    const CALL: Call = Call::MEMBERS_OF;
    type Answer = Result<(Vec<NodeId>, u64), NotDone>;
}

/// Answered with the receiver's wall clock, in milliseconds since the epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WallClock;

impl PeerCall for WallClock {
    const CALL: Call = Call::WALL_CLOCK;
    type Answer = u64;
}
