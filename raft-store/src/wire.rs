//! The wire format of Raft RPCs, built on [`crate::format`]. It must not change, whereas openraft's own serde forms may
//! change with any release.

use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use protocol::codec::{self, DecodeError};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    format::{EntryRecord, LogIdRecord, SnapshotMetaRecord, VoteRecord},
    types::{LogId, SnapshotMeta, TypeConfig, Vote},
};

/// Why the body of a request or response cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    #[error("not readable by this build: {0}")]
    Decode(#[from] DecodeError),
    #[error("invalid membership: {0}")]
    Membership(String),
}

/// A Raft message with a fixed wire encoding.
pub trait Wire: Sized {
    fn to_bytes(&self) -> Vec<u8>;

    /// # Errors
    /// [`WireError`] for any input that [`Wire::to_bytes`] did not produce.
    fn from_bytes(bytes: &[u8]) -> Result<Self, WireError>;
}

/// Decodes a record that borrows nothing, and converts it.
fn decoded<R: DeserializeOwned, T: From<R>>(bytes: &[u8]) -> Result<T, WireError> {
    Ok(codec::decode::<R>(bytes)?.into())
}

fn record(id: &Option<LogId>) -> Option<LogIdRecord> {
    id.as_ref().map(LogIdRecord::from)
}

#[derive(Serialize, Deserialize)]
struct AppendRecord<'a> {
    vote: VoteRecord,
    before: Option<LogIdRecord>,
    committed: Option<LogIdRecord>,
    entries: Vec<EntryRecord<'a>>,
}

impl Wire for AppendEntriesRequest<TypeConfig> {
    fn to_bytes(&self) -> Vec<u8> {
        codec::encode(&AppendRecord {
            vote: (&self.vote).into(),
            before: record(&self.prev_log_id),
            committed: record(&self.leader_commit),
            entries: self.entries.iter().map(EntryRecord::from).collect(),
        })
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        let append = codec::decode::<AppendRecord<'static>>(bytes)?;
        let entries: Result<_, _> = append.entries.into_iter().map(EntryRecord::into_entry).collect();
        Ok(Self {
            vote: append.vote.into(),
            prev_log_id: append.before.map(LogId::from),
            leader_commit: append.committed.map(LogId::from),
            entries: entries.map_err(WireError::Membership)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
enum AppendedRecord {
    Success,
    Partly(Option<LogIdRecord>),
    Conflict,
    HigherVote(VoteRecord),
}

impl Wire for AppendEntriesResponse<TypeConfig> {
    fn to_bytes(&self) -> Vec<u8> {
        codec::encode(&match self {
            Self::Success => AppendedRecord::Success,
            Self::PartialSuccess(matching) => AppendedRecord::Partly(record(matching)),
            Self::Conflict => AppendedRecord::Conflict,
            Self::HigherVote(vote) => AppendedRecord::HigherVote(vote.into()),
        })
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        Ok(match codec::decode(bytes)? {
            AppendedRecord::Success => Self::Success,
            AppendedRecord::Partly(matching) => Self::PartialSuccess(matching.map(LogId::from)),
            AppendedRecord::Conflict => Self::Conflict,
            AppendedRecord::HigherVote(vote) => Self::HigherVote(vote.into()),
        })
    }
}

#[derive(Serialize, Deserialize)]
struct VoteCallRecord {
    vote: VoteRecord,
    last: Option<LogIdRecord>,
    transfer: bool,
}

impl From<VoteCallRecord> for VoteRequest<TypeConfig> {
    fn from(call: VoteCallRecord) -> Self {
        Self { leadership_transfer: call.transfer, ..Self::new(call.vote.into(), call.last.map(LogId::from)) }
    }
}

impl Wire for VoteRequest<TypeConfig> {
    fn to_bytes(&self) -> Vec<u8> {
        let (vote, last) = ((&self.vote).into(), record(&self.last_log_id));
        codec::encode(&VoteCallRecord { vote, last, transfer: self.leadership_transfer })
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        decoded::<VoteCallRecord, _>(bytes)
    }
}

#[derive(Serialize, Deserialize)]
struct VotedRecord {
    vote: VoteRecord,
    granted: bool,
    last: Option<LogIdRecord>,
}

impl From<VotedRecord> for VoteResponse<TypeConfig> {
    fn from(answer: VotedRecord) -> Self {
        Self::new(Vote::from(answer.vote), answer.last.map(LogId::from), answer.granted)
    }
}

impl Wire for VoteResponse<TypeConfig> {
    fn to_bytes(&self) -> Vec<u8> {
        let (vote, last) = ((&self.vote).into(), record(&self.last_log_id));
        codec::encode(&VotedRecord { vote, granted: self.vote_granted, last })
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        decoded::<VotedRecord, _>(bytes)
    }
}

#[derive(Serialize, Deserialize)]
struct TransferRecord {
    from: VoteRecord,
    to: u64,
    last: Option<LogIdRecord>,
}

impl From<TransferRecord> for TransferLeaderRequest<TypeConfig> {
    fn from(call: TransferRecord) -> Self {
        Self::new(call.from.into(), call.to, call.last.map(LogId::from))
    }
}

impl Wire for TransferLeaderRequest<TypeConfig> {
    fn to_bytes(&self) -> Vec<u8> {
        let last = self.last_log_id().map(LogIdRecord::from);
        codec::encode(&TransferRecord { from: self.from_leader().into(), to: *self.to_node_id(), last })
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        decoded::<TransferRecord, _>(bytes)
    }
}

#[derive(Serialize, Deserialize)]
enum TransferredRecord {
    Taken,
    VoteChanged { expected: VoteRecord, actual: VoteRecord },
    LogNotFlushed { expected: Option<LogIdRecord>, actual: Option<LogIdRecord> },
}

impl Wire for TransferLeaderResponse<TypeConfig> {
    fn to_bytes(&self) -> Vec<u8> {
        codec::encode(&match self {
            Ok(()) => TransferredRecord::Taken,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                TransferredRecord::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                TransferredRecord::LogNotFlushed { expected: record(expected), actual: record(actual) }
            }
        })
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        Ok(match codec::decode(bytes)? {
            TransferredRecord::Taken => Ok(()),
            TransferredRecord::VoteChanged { expected, actual } => {
                Err(TransferLeaderError::VoteChanged { expected: expected.into(), actual: actual.into() })
            }
            TransferredRecord::LogNotFlushed { expected, actual } => Err(TransferLeaderError::LogNotFlushed {
                expected: expected.map(LogId::from),
                actual: actual.map(LogId::from),
            }),
        })
    }
}

impl Wire for SnapshotResponse<TypeConfig> {
    fn to_bytes(&self) -> Vec<u8> {
        codec::encode(&VoteRecord::from(&self.vote))
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        Ok(Self { vote: codec::decode::<VoteRecord>(bytes)?.into() })
    }
}

/// The metadata that is sent with the last part of a snapshot.
#[derive(Debug, Clone, PartialEq)]
pub struct Install {
    pub vote: Vote,
    pub meta: SnapshotMeta,
}

#[derive(Serialize, Deserialize)]
struct InstallRecord {
    vote: VoteRecord,
    meta: SnapshotMetaRecord,
}

impl Wire for Install {
    fn to_bytes(&self) -> Vec<u8> {
        codec::encode(&InstallRecord { vote: (&self.vote).into(), meta: (&self.meta).into() })
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        let InstallRecord { vote, meta } = codec::decode(bytes)?;
        Ok(Self { vote: vote.into(), meta: meta.try_into().map_err(WireError::Membership)? })
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use protocol::command::{Command, CommandBody, ShardOp};

    use super::*;
    use crate::types::{Entry, LeaderId, Membership, StoredMembership};

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId { term, node_id: 2 }, index)
    }

    fn vote() -> Vote {
        VoteRecord { term: 3, node: 2, committed: true }.into()
    }

    fn same<T: Wire + std::fmt::Debug>(value: T) {
        let again = T::from_bytes(&value.to_bytes()).expect("it reads what it wrote");
        assert_eq!(format!("{value:?}"), format!("{again:?}"));
    }

    #[test]
    fn every_request_and_response_round_trips() {
        let membership = Membership::new_with_defaults(vec![[1, 2].into()], [3]);
        let command = Command { now_ms: 7, body: CommandBody::Shard(vec![ShardOp::DropBefore { day: 9 }]) };
        let payloads =
            [EntryPayload::Blank, EntryPayload::Normal(command), EntryPayload::Membership(membership.clone())];
        let entries = payloads.into_iter().zip(5..).map(|(payload, index)| Entry { log_id: id(3, index), payload });
        same(AppendEntriesRequest {
            vote: vote(),
            prev_log_id: Some(id(2, 4)),
            entries: entries.collect(),
            leader_commit: Some(id(2, 3)),
        });
        same(AppendEntriesRequest { vote: vote(), prev_log_id: None, entries: vec![], leader_commit: None });
        same(AppendEntriesResponse::Success);
        same(AppendEntriesResponse::PartialSuccess(Some(id(1, 1))));
        same(AppendEntriesResponse::Conflict);
        same(AppendEntriesResponse::HigherVote(vote()));
        same(VoteRequest { leadership_transfer: true, ..VoteRequest::new(vote(), Some(id(1, 1))) });
        same(VoteResponse::new(vote(), None, true));
        same(TransferLeaderRequest::new(vote(), 3, Some(id(3, 8))));
        same(TransferLeaderResponse::Ok(()));
        same(TransferLeaderResponse::Err(TransferLeaderError::VoteChanged { expected: vote(), actual: vote() }));
        same(TransferLeaderResponse::Err(TransferLeaderError::LogNotFlushed {
            expected: Some(id(1, 2)),
            actual: None,
        }));
        let meta = SnapshotMeta {
            last_log_id: Some(id(3, 8)),
            last_membership: StoredMembership::new(Some(id(3, 7)), membership),
        };
        same(Install { vote: vote(), meta });
    }
}
