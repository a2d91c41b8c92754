//! What Raft replicates: commands of the `meta` group and of the activations groups (shards), and their replies.
//!
//! `apply` is a pure function of the command and the state: times come from the command. Enums only grow at the end.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    activation::Activation,
    api_usage::ApiCalls,
    cancel::Cancel,
    document::Table,
    entity::Collection,
    feed::{FeedOp, FeedReply},
    idempotency::{KeyRefusal, Keyed},
    ids::{ActivationId, NodeId, Revision, SessionId},
    kv,
    level::FeatureLevel,
    names::{EntityName, FullyQualifiedName},
    purge::PurgeOp,
    retry::{DeadLetterSize, RetryOp, RetryReply},
    usage::AddUsage,
    work::{AcceptStep, Advance, Fire},
};

/// One log entry's payload.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// The proposer's wall clock, in milliseconds since the epoch. The only time source of `apply`.
    pub now_ms: u64,
    pub body: CommandBody,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CommandBody {
    /// `origin` is `None` for `OpenSession` and for idempotent commands, which are not deduplicated.
    Meta {
        origin: Option<Origin>,
        command: MetaCommand,
    },
    Shard(Vec<ShardOp>),
    /// Ops proposed while the nodes' clocks are disputed. The command has the earliest clock's time, and new expiry
    /// times count from `spread_ms` later. It is proposed once `meta` is at level 6, whatever the shard's level.
    DisputedShard {
        spread_ms: u64,
        ops: Vec<ShardOp>,
    },
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.body {
            CommandBody::Meta { command: MetaCommand::Write(txn), .. } => write!(f, "write of {} ops", txn.ops.len()),
            CommandBody::Meta { command, .. } => write!(f, "{command:?}"),
            CommandBody::Shard(ops) | CommandBody::DisputedShard { ops, .. } => {
                write!(f, "{} activation ops", ops.len())
            }
        }
    }
}

/// Identifies a proposal, so that a repeated one gets the original reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Origin {
    pub session: SessionId,
    pub sequence: u64,
}

/// The result of `apply`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    /// For entries without a command (blank or membership).
    None,
    Meta(MetaReply),
    /// One per op, in their order.
    Shard(Vec<ShardReply>),
}

// ---- meta -----------------------------------------------------------------------------------------------------------

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MetaCommand {
    /// Applies all ops atomically if all conditions hold, and none otherwise.
    Write(MetaTxn),
    /// Proposed when a process of `node` starts. Opens its next incarnation and closes the previous one.
    OpenSession { node: NodeId, node_name: String },
    /// The only authoritative decision that a node is gone.
    ExpireSession { session: SessionId },
    /// Makes every replica compute a checksum of its state at this entry ([`crate::peer::checksum`]). Changes nothing.
    Checksum,
    /// Opens the successor of `expired`, unless one is open already. Unlike `OpenSession`, a delayed duplicate of this
    /// command cannot close a session that is in use.
    ReopenSession { expired: SessionId, node_name: String },
    /// Deletes the session record of a departed node, if `session` is its newest and has ended. Every shard must have
    /// fenced it. [`MetaReply::SessionExpired`] says whether the record was deleted.
    ForgetSession { session: SessionId },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Default)]
pub struct MetaTxn {
    pub conditions: Vec<Condition>,
    pub ops: Vec<MetaOp>,
}

/// Names a stored value of `meta`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MetaKey {
    /// Value: [`crate::entity::Entity`].
    Entity(FullyQualifiedName),
    /// Inline code of an action: the raw bytes, not encoded.
    Code(FullyQualifiedName),
    /// By subject name. Value: [`crate::identity::Subject`].
    Subject(String),
    /// By the uuid of the credentials. Value: [`AuthKeyEntry`].
    AuthKey(String),
    /// Value: [`crate::identity::NamespaceLimits`].
    Limits(EntityName),
    /// Cluster settings such as its id and number of shards. Value: the setting's own type.
    Setting(String),
    /// Which rate limits of a namespace are enforced. Value: see [`crate::throttle`].
    EnforcedRates(EntityName),
    /// Value: the table's [`Document`](crate::document::Document) type.
    Document(Table, String),
}

/// Points from a credential's uuid to the subject that holds it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthKeyEntry {
    pub subject: String,
    pub namespace: EntityName,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Condition {
    Absent(MetaKey),
    Exists(MetaKey),
    /// The value was last written by this log index.
    At(MetaKey, Revision),
    /// The package contains no action.
    PackageEmpty(FullyQualifiedName),
    /// These are the voters of `meta`, in ascending order; during joint consensus, those of both configurations. The
    /// code blob that an action references was stored on a majority of them.
    Voters(Vec<NodeId>),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MetaOp {
    Put {
        key: MetaKey,
        #[serde(with = "crate::codec::bytes")]
        value: Vec<u8>,
        /// For entities: their position in the list of their collection.
        list: Option<ListEntry>,
    },
    /// Does nothing if the key is absent. Deleting an action also deletes its [history](crate::entity::history).
    Delete(MetaKey),
    /// Deletes the actions of a package with their code.
    DeletePackageContents(FullyQualifiedName),
    /// Puts the value of `from`, if there is one, at `to` without listing it. The value does not pass through the log.
    Copy { from: MetaKey, to: MetaKey },
    /// Makes an archived version of an action the current one again, with its code and its original `revision`, so that
    /// its containers stay valid. Does nothing if the version is absent.
    Reinstate { action: FullyQualifiedName, revision: Revision, updated_ms: u64 },
}

/// A position in a collection's list, which is ordered by `updated_ms`, newest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListEntry {
    pub collection: Collection,
    pub updated_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaReply {
    /// The write succeeded. `revision` is the revision of every value that it put.
    Written {
        revision: Revision,
    },
    /// The condition with this index (from 0) did not hold; nothing was written.
    ConditionFailed {
        index: u32,
    },
    SessionOpened {
        session: SessionId,
        closed: Option<SessionId>,
    },
    /// False if the session was not open.
    SessionExpired(bool),
    /// The session of the proposal's [`Origin`] is not open, so the command was not executed.
    SessionClosed,
    /// The proposal's sequence number is [`REPLY_WINDOW`] or more below the highest of its session. It was not executed
    /// now, and whether it was executed earlier is no longer known.
    SequenceForgotten,
    ChecksumBegun,
}

/// Number of replies kept per session for deduplication. A proposer must have fewer sequence numbers outstanding.
pub const REPLY_WINDOW: u64 = 4096;

// ---- shards ---------------------------------------------------------------------------------------------------------

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ShardOp {
    Accept(Arc<Accept>),
    /// Compare-and-set: grants `session`, which holds a container, the right to run `attempt` of `id`. Idempotent.
    Start {
        id: ActivationId,
        session: SessionId,
        attempt: u32,
    },
    /// The first record of an activation wins.
    Finish(Arc<Finish>),
    /// Rejects all further commands of this session and of older ones of its node. Their unstarted work loses its
    /// owner, and their started work is recorded as lost.
    Fence {
        session: SessionId,
        node_name: String,
    },
    /// Gives unowned work a new owner, if it is still at `attempt`.
    Assign {
        id: ActivationId,
        session: SessionId,
        attempt: u32,
    },
    /// Retention: drops the records of all UTC days before `day` (days since the epoch).
    DropBefore {
        day: u32,
    },
    /// Lines of a log that is too long for one entry, sent before [`ShardOp::Finish`]. Parts count from 0, and an
    /// existing part is replaced. They are stored in the day range of the id, so retention removes orphaned parts.
    LogPart {
        session: SessionId,
        namespace: EntityName,
        id: ActivationId,
        part: u32,
        lines: Vec<String>,
    },
    /// Like [`MetaCommand::Checksum`], for this shard.
    Checksum,
    /// The owner releases unstarted work, if it is still at `attempt`, so that it can be assigned to another session.
    Release {
        id: ActivationId,
        session: SessionId,
        attempt: u32,
    },
    /// Allows the ops of this level in the shard. Never lowers its level.
    RaiseLevel(FeatureLevel),
    /// Answered like [`ShardOp::Accept`].
    Fire(Arc<Fire>),
    /// Answered like [`ShardOp::Accept`].
    AcceptStep(Arc<AcceptStep>),
    /// Answered with [`ShardReply::Advanced`], or [`ShardReply::Dropped`] if the step or its flow has already ended.
    Advance(Arc<Advance>),
    /// Answered with [`ShardReply::Accepted`] or [`ShardReply::Duplicate`].
    AddUsage(Arc<AddUsage>),
    /// Answered with [`ShardReply::Accepted`] or [`ShardReply::Duplicate`].
    AddApiCalls(Arc<ApiCalls>),
    /// Answered with [`ShardReply::Feed`]. A commit may also be refused like [`ShardOp::Accept`].
    Feed(Arc<FeedOp>),
    Retry(Arc<RetryOp>),
    /// Answered like the op inside, or with [`ShardReply::KeyRefused`].
    Keyed(Arc<Keyed>),
    /// Settles an acceptance whose outcome is unknown. [`ShardReply::Finished`]: it will never commit.
    /// [`ShardReply::Duplicate`]: it may have committed, and then stands.
    Withdraw {
        session: SessionId,
        id: ActivationId,
    },
    /// Deletes a batch of expired idempotency keys. Answered with [`ShardReply::KeysExpired`].
    ExpireKeys,
    /// Answered with [`ShardReply::Finished`], or [`ShardReply::Dropped`] if there is no such unfinished work.
    Cancel(Cancel),
    /// Answered with [`ShardReply::Purged`].
    Purge(Arc<PurgeOp>),
    /// Answered with [`ShardReply::Kv`].
    Kv(Arc<kv::Write>),
    /// Answered with [`ShardReply::Finished`].
    Incident(Arc<crate::incident::IncidentOp>),
    /// Answered with [`ShardReply::Accepted`] or [`ShardReply::MapRefused`].
    Map(Arc<crate::map::MapOp>),
    /// Rejects all further commands of these sessions, and deletes what the shard keeps for their nodes. Answered with
    /// [`ShardReply::Finished`].
    ForgetSessions(Arc<crate::forgotten::ForgottenSessions>),
    /// Answered with [`ShardReply::Accepted`] or [`ShardReply::Duplicate`].
    AddCalls(Arc<crate::call_stats::AddCalls>),
    /// Answered with [`ShardReply::Accepted`].
    RetireSeries(Arc<crate::call_stats::RetireSeries>),
    Delay(Arc<crate::delay::DelayOp>),
    /// No work with the ordering keys of `id` starts within `interval_ms` of its start. Answered with
    /// [`ShardReply::Accepted`], or [`ShardReply::Dropped`] unless it holds keys.
    SetStartInterval {
        id: ActivationId,
        interval_ms: u64,
    },
}

/// Logs above this many bytes go into the shard as parts, so that no entry exceeds [`MAX_ENTRY`].
pub const INLINE_LOGS: usize = 256 << 10;

/// Maximum encoded size of a log entry in bytes: 1 MiB of parameters, 1 MiB of annotations, and overhead.
pub const MAX_ENTRY: usize = (2 << 20) + (64 << 10);

/// Maximum size of the JSON result in a record's entry, which leaves space for the logs and other fields.
pub const LONGEST_RESULT: usize = MAX_ENTRY - INLINE_LOGS - (64 << 10);

/// Makes an activation durable before it is answered with 202.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Accept {
    /// The session that places the work; the attempt starts at 0.
    pub owner: SessionId,
    /// What to run: an encoded [`Envelope`](crate::envelope::Envelope). `apply` reads only their [terms](crate::retry::RetryTerms).
    #[serde(with = "crate::codec::bytes")]
    pub work: Vec<u8>,
    /// The record to store if the node is lost during the run; `apply` fills in the response, `end` and `duration`. Its
    /// `activation_id` and `namespace` are those of the activation.
    pub if_lost: Activation,
    /// Whether the work is already running on `owner`, as a blocking call past its deadline is.
    pub started: bool,
    /// Refused if the namespace has this many unfinished activations.
    pub backlog_limit: u32,
}

/// Ends an activation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Finish {
    pub session: SessionId,
    pub record: Arc<Activation>,
    /// How many [`ShardOp::LogPart`]s hold the lines before those in `record.logs`. Readers see them joined.
    pub log_parts: u32,
    /// False if the store level or the namespace excludes the record. Then only the unfinished work is removed.
    pub store: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardReply {
    Accepted,
    /// The id was already accepted or finished.
    Duplicate,
    BacklogFull {
        count: u32,
    },
    /// The id's timestamp is more than an hour from the command's.
    IdOutOfRange,
    Granted,
    /// Another session has started the work, or it has finished, is at another attempt or is unknown.
    NotGranted,
    Finished,
    /// The activation had already ended.
    Dropped,
    /// The numbers of activations that lost their owner and that were recorded as lost.
    Fenced {
        taken_back: u64,
        lost: u64,
    },
    Assigned,
    NotAssigned,
    /// The session of the command is fenced, so the op had no effect.
    SessionFenced,
    DroppedBefore,
    LogPartStored,
    ChecksumBegun,
    /// The session must no longer place the work, whether or not it was the owner.
    Released,
    LevelRaised,
    /// The op needs a higher level than the shard has, and had no effect.
    LevelTooLow,
    Advanced,
    Feed(FeedReply),
    Retry(RetryReply),
    /// The op has retryable work and the namespace's dead letters are at their limit, so it had no effect.
    DeadLettersFull(DeadLetterSize),
    KeyRefused(KeyRefusal),
    KeysExpired {
        /// The batch was full.
        more: bool,
    },
    Purged {
        /// Repeating the op may delete more.
        more: bool,
    },
    Kv(kv::Outcome),
    OrderingRefused(Box<crate::ordering::OrderingRefusal>),
    MapRefused(crate::map::MapRefusal),
    Delay(crate::delay::DelayReply),
}

#[cfg(test)]
#[path = "command_tests.rs"]
mod tests;
