//! The [shares](protocol::letter_share) of a shard's dead letters. From level 8.

use protocol::{
    ActivationId, EntityName,
    letter_share::{LetterKind, Share, ShareUse},
    retry::DeadLetterSize,
};

use super::define::{KeySpace, key_space};
use crate::keys::{KeyReader, KeyWriter};

/// By their numbers in keys.
const KINDS: [LetterKind; 2] = [LetterKind::Retried, LetterKind::Unretried];

key_space!(
    /// The share of each letter in [`DeadLetters`](super::DeadLetters).
    LetterShares = 0x80: (EntityName, ActivationId) => Share,
    |key, out| { out.text(key.0.as_str()).id(&key.1); }, |from| Some((from.name()?, from.id()?)));
key_space!(
    /// The shares that have a letter.
    ShareUses = 0x81: (EntityName, Share) => ShareUse,
    |key, out| out.text(key.0.as_str()).u8(key.1.kind as u8).rest(&key.1.function),
    |from| Some((from.name()?, Share { kind: *KINDS.get(usize::from(from.u8()?))?, function: from.rest()?.to_owned() })));
key_space!(
    /// The part of [`DeadLetterSizes`](super::DeadLetterSizes) that has no retries.
    UnretriedSizes = 0x82: EntityName => DeadLetterSize,
    |key, out| out.rest(key.as_str()), |from| EntityName::new(from.rest()?).ok());
key_space!(
    /// The letters without retries, by the time of their failure.
    ExpiringLetters = 0x83: (u64, EntityName, ActivationId) => (),
    |key, out| { out.u64(key.0).text(key.1.as_str()).id(&key.2); }, |from| Some((from.u64()?, from.name()?, from.id()?)));
