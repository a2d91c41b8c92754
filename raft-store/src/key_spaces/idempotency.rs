//! The idempotency keys of a shard.

use protocol::{
    Activation, ActivationId,
    idempotency::{Binding, KeyDigest},
    names::EntityName,
};

use super::define::{KeySpace, key_space};
use crate::keys::{KeyReader, KeyWriter};

key_space!(
    /// Idempotency keys.
    IdempotencyKeys = 0x3a: (EntityName, KeyDigest) => Binding,
    |key, out| { out.text(key.0.as_str()).u128(key.1.0); }, |from| Some((from.name()?, KeyDigest(from.u128()?))));
key_space!(
    /// Idempotency keys by expiry time.
    KeyExpiries = 0x3b: (EntityName, u64, KeyDigest) => ActivationId,
    |key, out| { out.text(key.0.as_str()).u64(key.1).u128(key.2.0); },
    |from| Some((from.name()?, from.u64()?, KeyDigest(from.u128()?))));
key_space!(
    /// The number of keys per namespace.
    KeyCounts = 0x3c: EntityName => u32,
    |key, out| out.rest(key.as_str()), |from| EntityName::new(from.rest()?).ok());
key_space!(
    /// The activations that have a key. The value is the record, without logs, of one that ended unstored.
    KeyedResults = 0x3d: ActivationId => Option<Activation>, |key, out| { out.id(key); }, |from| from.id());
