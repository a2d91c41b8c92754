//! The keys derived from the cluster token, shared by peer calls and gossip. A node sends with its primary token, and
//! during a rotation also accepts a secondary one.

use std::sync::Arc;

use parking_lot::RwLock;

use crate::{gossip::seal::Seal, peers::Key};

/// Clones share their keys.
#[derive(Clone)]
pub struct Keyring(Arc<RwLock<Keys>>);

/// The primary comes first in each list.
struct Keys {
    handshake: Vec<Key>,
    gossip: Vec<Seal>,
}

impl Keys {
    fn derive(primary: &str, secondary: Option<&str>) -> Self {
        let tokens = std::iter::once(primary).chain(secondary);
        let (handshake, gossip) = tokens.map(|token| (Key::of(token), Seal::new(token))).unzip();
        Self { handshake, gossip }
    }
}

impl Keyring {
    pub fn new(primary: &str, secondary: Option<&str>) -> Self {
        Self(Arc::new(RwLock::new(Keys::derive(primary, secondary))))
    }

    pub(crate) fn set(&self, primary: &str, secondary: Option<&str>) {
        *self.0.write() = Keys::derive(primary, secondary);
    }

    /// The key of outbound handshakes.
    pub(crate) fn primary(&self) -> Key {
        self.0.read().handshake[0]
    }

    /// The keys of inbound handshakes.
    pub(crate) fn accepted(&self) -> Vec<Key> {
        self.0.read().handshake.clone()
    }

    pub(crate) fn seal(&self, message: &[u8]) -> Vec<u8> {
        self.0.read().gossip[0].seal(message)
    }

    /// Like [`Seal::open`]. A wrong key leaves the datagram intact for the next, because the tag is verified first.
    pub(crate) fn open(&self, datagram: &mut Vec<u8>) -> bool {
        self.0.read().gossip.iter().any(|seal| seal.open(datagram))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gossip_is_sealed_with_the_primary_and_opened_with_both_even_if_their_ids_collide() {
        let sealed = |token: &str| Seal::new(token).seal(b"news");
        let old = (0..10_000).map(|n| n.to_string()).find(|token| sealed(token)[1] == sealed("new")[1]).unwrap();
        let keyring = Keyring::new("new", Some(&old));
        let opens = |token: &str| {
            let mut datagram = sealed(token);
            keyring.open(&mut datagram) && datagram == b"news"
        };
        assert!(Seal::new("new").open(&mut keyring.seal(b"news")));
        assert_eq!(["new", &old, "other"].map(opens), [true, true, false]);
        keyring.set("new", None);
        assert_eq!(["new", &old].map(opens), [true, false]);
    }
}
