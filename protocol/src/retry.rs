//! Retries of accepted work, and the dead letters that exhausted work leaves.
//!
//! Every attempt is ordinary accepted work with its own id and record. `apply` creates the next attempt, or the dead
//! letter, in the same step that stores the record of a failed one.

use serde::{Deserialize, Serialize};

use crate::{Activation, ActivationId, ActivationStatus, EntityName, RawJson, codec};

/// The annotations that link the records of attempts.
pub mod annotation {
    /// The number of the attempt, from 1.
    pub const ATTEMPT: &str = "attempt";
    /// The id of the first attempt, on every later one.
    pub const RETRY_OF: &str = "retryOf";
    /// The id of the attempt that follows this failed one.
    pub const NEXT_ATTEMPT: &str = "nextAttempt";
    /// The id of the dead letter that this last attempt left.
    pub const DEAD_LETTER: &str = "deadLetter";
    /// Replaces [`DEAD_LETTER`] if the function's share was full: the number of letters that it has dropped.
    pub const DROPPED_LETTERS: &str = "droppedLetters";
    /// Marks an error that is the outcome of its work, which is therefore neither retried nor made a dead letter.
    pub const FINAL_ERROR: &str = "finalError";
    /// The milliseconds that the error asks the next attempt to wait.
    pub const RETRY_AFTER: &str = "retryAfter";
    /// The id of the dead letter whose redrive this attempt belongs to.
    pub const REDRIVE_OF: &str = "redriveOf";
    /// Marks the record of work that is never retried: its caller got an error instead of 202, or `final` refused it.
    pub const WITHDRAWN: &str = "withdrawn";
    /// Marks a blocking sequence or composition that continues although its caller got an error instead of 202.
    pub const UNCONFIRMED: &str = "unconfirmed";
    /// Marks an [`UNCONFIRMED`] flow that found the backlog full. Its steps run once.
    pub const UNRETRIED: &str = "unretried";
}

/// How often and when failed work runs again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryPolicy {
    /// Attempts after the first.
    pub max: u32,
    /// The delay before the second attempt. It doubles with each further one.
    pub backoff_ms: u64,
}

/// The bits of a UUIDv7 below its variant.
const RANDOM: u128 = (1 << 62) - 1;
/// The version, 12 more random bits and the variant.
const KEPT: u128 = ((1 << 80) - 1) & !RANDOM;
/// Odd, so that repeated addition never returns to an earlier id.
const STEP: u128 = 0x1e37_79b9_7f4a_7c15;

/// Whether `later` is one of the attempts that follow `earlier`. This follows from the ids, without a record.
pub fn is_later_attempt(earlier: ActivationId, later: ActivationId) -> bool {
    let [earlier, later] = [earlier, later].map(|id| u128::from_be_bytes(*id.as_bytes()));
    let reaches = |steps: u32| ((earlier & RANDOM) + STEP * u128::from(steps)) & RANDOM == later & RANDOM;
    earlier & KEPT == later & KEPT && (1..=RetryPolicy::MAX_RETRIES).any(reaches)
}

/// The part of `id` that is not its time, from which that of each later attempt follows.
pub fn random_bits(id: ActivationId) -> u128 {
    u128::from_be_bytes(*id.as_bytes()) & (KEPT | RANDOM)
}

/// The [`random_bits`] that the attempts before `id` would have, the nearest first.
pub fn earlier_random_bits(id: ActivationId) -> impl Iterator<Item = u128> {
    let bits = random_bits(id);
    let before = move |steps: u32| (bits & KEPT) | ((bits & RANDOM).wrapping_sub(STEP * u128::from(steps)) & RANDOM);
    (1..=RetryPolicy::MAX_RETRIES).map(before)
}

impl RetryPolicy {
    /// The largest [`Self::max`].
    pub const MAX_RETRIES: u32 = 100;
    /// The doubling stops at one hour.
    pub const MAX_DELAY_MS: u64 = 3_600_000;
    /// An error can ask for a delay of at most a day.
    pub const MAX_REQUESTED_DELAY_MS: u64 = 24 * Self::MAX_DELAY_MS;
    /// The policy of work that runs once.
    pub const ONCE: Self = Self { max: 0, backoff_ms: 0 };

    /// The id of the attempt that follows `failed`, which was attempt `number`. The time in the id is when it is due.
    pub fn next_attempt(&self, failed: ActivationId, number: u32, now_ms: u64) -> ActivationId {
        let factor = 2u64.saturating_pow(number.saturating_sub(1));
        Self::attempt_after(failed, self.backoff_ms.saturating_mul(factor).min(Self::MAX_DELAY_MS), now_ms)
    }

    /// The id of the attempt that follows `failed` after `delay_ms`.
    ///
    /// The random bits of `failed` seed the new id and a jitter of up to 10%, so that all replicas agree on both.
    pub fn attempt_after(failed: ActivationId, delay_ms: u64, now_ms: u64) -> ActivationId {
        let bits = u128::from_be_bytes(*failed.as_bytes());
        let random = ((bits & RANDOM) + STEP) & RANDOM;
        let delay_ms = delay_ms.min(Self::MAX_REQUESTED_DELAY_MS);
        let due_ms = now_ms.saturating_add(delay_ms + random as u64 % (delay_ms / 10 + 1));
        ActivationId::from_bytes(((u128::from(due_ms) << 80) | (bits & KEPT) | random).to_be_bytes())
    }
}

/// The size of some dead letters, or their limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetterSize {
    pub count: u64,
    pub bytes: u64,
}

impl DeadLetterSize {
    pub const fn reaches(&self, limit: &Self) -> bool {
        self.count >= limit.count || self.bytes >= limit.bytes
    }

    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self { count: self.count + other.count, bytes: self.bytes + other.bytes }
    }

    #[must_use]
    pub const fn minus(self, other: Self) -> Self {
        Self { count: self.count.saturating_sub(other.count), bytes: self.bytes.saturating_sub(other.bytes) }
    }
}

/// What `apply` does with new work while its [share](crate::letter_share) of the dead letters is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WhenFull {
    /// Refuses the op, unless it only continues an accepted flow.
    Refuse,
    /// Accepts the work without its policy. For the steps of an [unconfirmed](annotation::UNCONFIRMED) flow.
    RunOnce,
    /// For work without a policy that keeps its input, from feature level 8. If it fails, it gets no dead letter. A flow
    /// that `may_retry_later` is also refused while its letters with retries are at their limit.
    DropLetter { may_retry_later: bool },
}

/// The terms on which a shard accepts work that may become a dead letter.
///
/// They are a field of the work's envelope, or below feature level 3 a header of its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryTerms {
    /// `None` for work that is not retried itself. It may be the start of a flow that reaches a step that is.
    pub policy: Option<RetryPolicy>,
    pub limit: DeadLetterSize,
    pub when_full: WhenFull,
}

/// The first byte of work with a header. The second is the header's length.
const HEADER_TAG: u8 = 0x81;

impl RetryTerms {
    /// Whether the work leaves a dead letter if it fails, and so is stored as its caller sent it.
    pub const fn keeps_input(&self) -> bool {
        self.policy.is_some() || matches!(self.when_full, WhenFull::DropLetter { .. })
    }

    /// Whether a full share of letters with retries refuses the work.
    pub const fn is_refused_when_full(&self) -> bool {
        matches!(self.when_full, WhenFull::Refuse | WhenFull::DropLetter { may_retry_later: true })
    }

    /// `work`, an encoded [`StoredWork`](crate::work::StoredWork), with these terms as its header.
    pub fn attach(&self, work: &[u8]) -> Vec<u8> {
        let mut bytes = codec::encode_behind(2, self);
        // The terms are a few numbers, 35 bytes at most.
        let length = (bytes.len() - 2) as u8;
        bytes[..2].copy_from_slice(&[HEADER_TAG, length]);
        bytes.extend_from_slice(work);
        bytes
    }

    /// The header of `bytes`, if they have one, and the work that follows it.
    pub fn detach(bytes: &[u8]) -> (Option<Self>, &[u8]) {
        if let [HEADER_TAG, length, rest @ ..] = bytes
            && let Some((header, work)) = rest.split_at_checked(usize::from(*length))
            && let Ok(terms) = codec::decode(header)
        {
            return (Some(terms), work);
        }
        (None, bytes)
    }

    /// The terms of stored work in the format of any feature level, if it has some.
    pub fn of(bytes: &[u8]) -> Option<Self> {
        crate::envelope::terms(bytes)
    }
}

/// Work whose last attempt failed. Its payload stays stored under [`Self::last_attempt`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// The id of the first attempt.
    pub id: ActivationId,
    pub last_attempt: ActivationId,
    pub attempts: u32,
    pub policy: RetryPolicy,
    /// `namespace/[package/]name` of the action.
    pub action: String,
    /// The sequence or composition that it was a step of.
    pub cause: Option<ActivationId>,
    /// The fire that it was a rule's activation of.
    pub fire: Option<ActivationId>,
    pub redrive_of: Option<ActivationId>,
    pub failed_ms: u64,
    pub status: ActivationStatus,
    /// The start of the last attempt's error, at most [`Self::MAX_ERROR_BYTES`].
    pub error: String,
    /// The stored size of the payload.
    pub bytes: u64,
}

impl DeadLetter {
    pub const MAX_ERROR_BYTES: usize = 1024;

    /// What the letter counts against the limits.
    pub const fn size(&self) -> DeadLetterSize {
        DeadLetterSize { count: 1, bytes: self.bytes }
    }
}

/// Every op is safe to repeat.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RetryOp {
    /// Ends the backoff of attempts that are due by `now_ms`, so that they can be assigned. Answered with
    /// [`RetryReply::Woken`].
    Wake { now_ms: u64 },
    /// Answered like [`ShardOp::Accept`](crate::command::ShardOp::Accept), or with [`RetryReply::NoDeadLetter`].
    Redrive(Redrive),
    /// Deletes dead letters with their payloads. Answered with [`RetryReply::Purged`].
    Purge { namespace: EntityName, ids: Vec<ActivationId> },
    /// Ends the backoff of the attempt `id`, if it belongs to `namespace`. Answered with [`RetryReply::Woken`]. It needs
    /// feature level 5.
    WakeEarly { namespace: EntityName, id: ActivationId },
}

/// Removes a dead letter and accepts its work again, all or nothing. The work has no owner until it is assigned.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Redrive {
    pub namespace: EntityName,
    pub id: ActivationId,
    /// The id of the new first attempt.
    pub new_id: ActivationId,
    /// Set for a step, because the flows around it have ended and need new ids, and for work that needs another API
    /// key.
    pub replacement: Option<RedrivenWork>,
    pub backlog_limit: u32,
}

/// Replaces the stored payload of a dead letter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RedrivenWork {
    #[serde(with = "codec::bytes")]
    pub work: Vec<u8>,
    /// As in [`Step`](crate::work::Step). Empty if the action runs on its own.
    pub enclosing: Vec<Activation>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetryReply {
    /// The step of an [`Advance`](crate::work::Advance) failed and will be retried, so its flow has not moved.
    StepRetried,
    Woken {
        count: u64,
    },
    Purged,
    NoDeadLetter,
    /// A [`DropBefore`](crate::command::ShardOp::DropBefore) has left expired letters for its repeat. From feature level 8.
    MoreExpired,
}

/// A page of a namespace's dead letters, in the order of their ids.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetterQuery {
    pub namespace: EntityName,
    pub start: PageStart,
    pub limit: u32,
    /// Larger payloads are left out.
    pub max_payload_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PageStart {
    First,
    At(ActivationId),
    After(ActivationId),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetterPage {
    pub letters: Vec<(DeadLetter, Option<StoredPayload>)>,
    /// The size of all the namespace's dead letters.
    pub size: DeadLetterSize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredPayload {
    /// An encoded [`StoredWork`](crate::work::StoredWork) with its [`RetryTerms`].
    #[serde(with = "codec::bytes")]
    pub work: Vec<u8>,
    /// The payload of the fire, for the activation of a rule.
    pub event: Option<RawJson>,
}

#[cfg(test)]
mod tests;
