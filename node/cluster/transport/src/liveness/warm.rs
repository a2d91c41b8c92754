//! All actions with an idle container on a node, as a Bloom filter. A node's load has room for only a sample of them.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};

/// The gossip key. Its value is the filter's bits in base64, and is empty while the load lists every action.
pub(super) const KEY: &str = "warm.1";
/// A load has room for this many actions, unless the node's addresses are unusually long.
const LISTED: usize = 96;
/// Gives 0.6% of false positives.
const BITS_PER_ACTION: usize = 12;
/// Beyond 1,365 actions, false positives grow: to 12% at 3,600.
const MAX_BYTES: usize = 2048;
const PROBES: u64 = 4;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct WarmActions(Arc<[u8]>);

impl WarmActions {
    pub fn new(hashes: &[u32]) -> Self {
        if hashes.len() <= LISTED {
            return Self::default();
        }
        let mut bytes = vec![0; (hashes.len() * BITS_PER_ACTION).div_ceil(8).min(MAX_BYTES)];
        let length = bytes.len();
        hashes.iter().flat_map(|hash| probes(*hash, length)).for_each(|(byte, mask)| bytes[byte] |= mask);
        Self(bytes.into())
    }

    pub fn decode(value: &str) -> Self {
        Self(STANDARD_NO_PAD.decode(value).unwrap_or_default().into())
    }

    pub fn encode(&self) -> String {
        STANDARD_NO_PAD.encode(&self.0)
    }

    pub fn may_contain(&self, hash: u32) -> bool {
        !self.0.is_empty() && probes(hash, self.0.len()).all(|(byte, mask)| self.0[byte] & mask != 0)
    }
}

/// The bytes and bits of `hash` in a filter of `length` bytes, by double hashing.
fn probes(hash: u32, length: usize) -> impl Iterator<Item = (usize, u8)> {
    let step = u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    let bits = (0..PROBES).map(move |probe| ((u64::from(hash) + probe * step) % (8 * length as u64)) as usize);
    bits.map(|bit| (bit / 8, 1 << (bit % 8)))
}

#[cfg(test)]
mod tests {
    use rand::{Rng, SeedableRng, rngs::StdRng};

    use super::*;

    #[test]
    fn a_thousand_actions_are_all_found_and_few_others() {
        let mut rng = StdRng::seed_from_u64(1);
        let hashes: Vec<u32> = (0..1000).map(|_| rng.random()).collect();
        let filter = WarmActions::decode(&WarmActions::new(&hashes).encode());
        assert!(hashes.iter().all(|hash| filter.may_contain(*hash)));
        assert!((0..10_000).filter(|_| filter.may_contain(rng.random())).count() < 100);
        assert!(!WarmActions::decode("not base64").may_contain(hashes[0]));
    }

    #[test]
    fn the_encoding_is_frozen() {
        assert_eq!((KEY, WarmActions::new(&[1, 2]).encode().as_str()), ("warm.1", ""));
        assert_eq!(probes(1, 100).collect::<Vec<_>>(), [(0, 2), (71, 4), (42, 8), (13, 16)]);
    }
}
