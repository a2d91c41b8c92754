//! What is asked of a group's leader: to write, and up to where to read.

use serde::{Deserialize, Serialize};

use super::{Lane, PeerCall};
use crate::{
    activation::Activation,
    api_usage::{ApiResponsesQuery, ApiUsage, ApiUsageQuery, LoggedResponse},
    cancel::{Active, ActiveQuery},
    command::{MetaCommand, MetaReply, Origin, ShardOp, ShardReply},
    feed::{FeedId, FeedState},
    idempotency::{Binding, KeyDigest, Outcome},
    ids::{ActivationId, NodeId, ShardId},
    names::EntityName,
    retry::{DeadLetterPage, DeadLetterQuery},
    usage::{Totals, UsageKey, UsageQuery},
};

/// Why who was taken for the leader did not do what it was asked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotDone {
    /// It does not lead, and did nothing. Who does, as far as it knows.
    NotLeader(Option<NodeId>),
    /// It may be done, or will be: ask again.
    Unknown,
    /// Its disk or its state failed.
    Failed(String),
}

/// A command for `meta`. Answered with its reply once every node that reads under a lease has applied it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProposeMeta {
    pub origin: Option<Origin>,
    pub command: MetaCommand,
}

impl PeerCall for ProposeMeta {
    const ID: u16 = 10;
    const LANE: Lane = Lane::Control;
    type Answer = Result<MetaReply, NotDone>;
}

/// Answered with an index of `meta`: who has applied it reads everything that was answered before this call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadIndex;

impl PeerCall for ReadIndex {
    const ID: u16 = 11;
    const LANE: Lane = Lane::Control;
    type Answer = Result<u64, NotDone>;
}

/// Ops of a shard, to be done together. One reply each, in their order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProposeOps {
    pub shard: ShardId,
    pub ops: Vec<ShardOp>,
}

impl PeerCall for ProposeOps {
    const ID: u16 = 20;
    const LANE: Lane = Lane::Control;
    type Answer = Result<Vec<ShardReply>, NotDone>;
}

/// A question about the records of a namespace.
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
    /// What accepted work runs. Answered with [`Found::Work`].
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
}

/// Which records of a namespace; `None` is no bound. Times in milliseconds since the epoch, inclusive.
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
    /// The bytes of an [`crate::command::AcceptedWork`]; `None`: it has ended.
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
}

impl PeerCall for QueryShard {
    const ID: u16 = 21;
    const LANE: Lane = Lane::Invocations;
    type Answer = Result<Found, NotDone>;
}

/// Accepted work that is the receiver's to place from now on: ids with their attempts. May come twice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assigned {
    pub shard: ShardId,
    /// Of the receiver's session. With what was an earlier one's it has nothing to do.
    pub incarnation: u64,
    pub work: Vec<(ActivationId, u32)>,
}

impl PeerCall for Assigned {
    const ID: u16 = 22;
    const LANE: Lane = Lane::Control;
    /// False: that session is still being opened there, and is to be told again.
    type Answer = bool;
}

/// Which nodes are members of a shard, and since which index of its log. Answered only while no change is under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembersOf {
    pub shard: ShardId,
}

impl PeerCall for MembersOf {
    const ID: u16 = 23;
    const LANE: Lane = Lane::Control;
    type Answer = Result<(Vec<NodeId>, u64), NotDone>;
}

/// Answered with the time on that node's wall clock, in milliseconds since the epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WallClock;

impl PeerCall for WallClock {
    const ID: u16 = 24;
    const LANE: Lane = Lane::Control;
    type Answer = u64;
}
