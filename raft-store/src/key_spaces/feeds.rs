//! The feed state of a shard: positions, deferred events, delivery ids and last runs.

use protocol::{
    ActivationId, Revision,
    feed::{DeliveryId, FeedId, FeedState},
    names::EntityName,
};

use super::{
    accepted::WorkValue,
    define::{KeySpace, key_space},
};
use crate::keys::{KeyReader, KeyWriter};

key_space!(
    /// The positions and counters of feeds.
    FeedStates = 0x2b: FeedId => FeedState, |key, out| { out.u128(key.0); }, |from| from.u128().map(FeedId));
key_space!(
    /// Events that a feed has read but not fired yet.
    DeferredEvents = 0x2c: FeedId => WorkValue, |key, out| { out.u128(key.0); }, |from| from.u128().map(FeedId));
key_space!(
    /// The recent delivery ids of a feed.
    Deliveries = 0x2d: (FeedId, DeliveryId) => (),
    |key, out| { out.u128(key.0.0).u128(key.1.0); }, |from| Some((FeedId(from.u128()?), DeliveryId(from.u128()?))));
key_space!(
    /// The ids of [`Deliveries`] in order of arrival, by their slot in a ring buffer.
    DeliveryRing = 0x2e: (FeedId, u64) => DeliveryId,
    |key, out| { out.u128(key.0.0).u64(key.1); }, |from| Some((FeedId(from.u128()?), from.u64()?)));
key_space!(
    /// The index of `meta` at which a namespace last deleted a feed.
    FeedRemovals = 0x2f: EntityName => Revision,
    |key, out| out.rest(key.as_str()), |from| EntityName::new(from.rest()?).ok());
key_space!(
    /// The activations of the last fire that ran, for each feed that skips ticks meanwhile. From level 8.
    LastRuns = 0x88: FeedId => Vec<ActivationId>, |key, out| { out.u128(key.0); }, |from| from.u128().map(FeedId));

/// Prefix of the keys of `feed` in `space`.
pub fn feed_prefix(space: u8, feed: FeedId) -> Vec<u8> {
    let mut out = KeyWriter::new(space);
    out.u128(feed.0);
    out.finish()
}
