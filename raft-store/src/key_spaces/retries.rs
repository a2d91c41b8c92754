//! The retry state and dead letters of a shard.

use protocol::{
    ActivationId,
    names::EntityName,
    retry::{DeadLetter, DeadLetterSize, RetryPolicy},
};
use serde::{Deserialize, Serialize};

use super::define::{KeySpace, key_space};
use crate::keys::{KeyReader, KeyWriter};

/// The retry state of an unfinished attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryState {
    pub policy: RetryPolicy,
    pub first: ActivationId,
    /// Counts from 1. Unrelated to [`super::UnfinishedValue::attempt`], which counts the owners of one id.
    pub number: u32,
    pub redrive_of: Option<ActivationId>,
    /// Set during the backoff.
    pub due_ms: Option<u64>,
}

impl RetryState {
    /// The state of the first attempt `id`.
    pub const fn first(id: ActivationId, policy: RetryPolicy) -> Self {
        Self { policy, first: id, number: 1, redrive_of: None, due_ms: None }
    }
}

key_space!(
    /// Unfinished work that has a retry policy or was redriven.
    Retries = 0x30: ActivationId => RetryState, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// Attempts in backoff, by due time.
    Backoffs = 0x31: (u64, ActivationId) => (),
    |key, out| { out.u64(key.0).id(&key.1); }, |from| Some((from.u64()?, from.id()?)));
key_space!(
    /// Work that has exhausted its attempts, by the id of its first attempt.
    DeadLetters = 0x32: (EntityName, ActivationId) => DeadLetter,
    |key, out| { out.text(key.0.as_str()).id(&key.1); }, |from| Some((from.name()?, from.id()?)));
key_space!(
    /// The size of each namespace's dead letters.
    DeadLetterSizes = 0x33: EntityName => DeadLetterSize,
    |key, out| out.rest(key.as_str()), |from| EntityName::new(from.rest()?).ok());
key_space!(
    /// The unfinished attempt of retried work, by the id of its first attempt.
    CurrentAttempts = 0x36: ActivationId => ActivationId, |key, out| { out.id(key); }, |from| from.id());
key_space!(
    /// The keys of [`CurrentAttempts`], by their [random bits](protocol::retry::random_bits). From level 7.
    FirstAttempts = 0x7b: u128 => ActivationId, |key, out| { out.u128(*key); }, |from| from.u128());
