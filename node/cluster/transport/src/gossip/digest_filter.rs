//! Removes dead nodes from gossip digests.
//!
//! Chitchat advertises a dead node for half of its grace period. A node that first learns of it treats it as newly
//! dead and advertises it for as long again. If processes start more often than that, dead nodes circulate forever,
//! until digests exceed a datagram and gossip stops. So outgoing digests list a node only while its heartbeat
//! increases.
//!
//! Chitchat sends the full state of every node that a digest omits. To avoid that for dead nodes, their local
//! entries are added to incoming digests.

use std::{mem, time::Duration};

use chitchat::{ChitchatId, Deserializable, Serializable};
use tokio::time::Instant;

/// A node is omitted once its heartbeat has not increased for this long. Chitchat marks it dead sooner.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);

/// Magic number, version and kind come first in a message.
const HEAD: usize = 4;
/// Message kinds whose header is followed by a digest: an entry count, then entries sorted by node.
const SYN: u8 = 0;
const SYN_ACK: u8 = 1;

/// Classifies nodes as live or dead from the heartbeats in outgoing digests.
#[derive(Default)]
pub struct Living {
    /// The nodes in chitchat's last outgoing digest, in order.
    known: Vec<HeartbeatState>,
    /// The entries removed from that digest.
    dead: Entries,
}

struct HeartbeatState {
    node: ChitchatId,
    heartbeat: u64,
    /// When the heartbeat last increased, or `None` if no increase has been seen.
    grew: Option<Instant>,
}

#[derive(Default)]
struct Entries {
    count: u16,
    bytes: Vec<u8>,
}

impl Living {
    /// Removes dead nodes from an outgoing message. Returns `None` if it has no digest.
    pub fn tell(&mut self, message: &[u8], now: Instant) -> Option<Vec<u8>> {
        let (head, count, mut rest) = split(message)?;
        let mut before = mem::take(&mut self.known).into_iter().peekable();
        let mut living = Entries::default();
        self.dead = Entries::default();
        for _ in 0..count {
            let entry = rest;
            let node = ChitchatId::deserialize(&mut rest).ok()?;
            let heartbeat = u64::deserialize(&mut rest).ok()?;
            let _versions = (u64::deserialize(&mut rest).ok()?, u64::deserialize(&mut rest).ok()?);

            while before.next_if(|known| known.node < node).is_some() {}
            let known = before.next_if(|known| known.node == node);
            let grew = known.and_then(|known| if heartbeat > known.heartbeat { Some(now) } else { known.grew });
            let lives = grew.is_some_and(|grew| now < grew + HEARTBEAT_TIMEOUT);
            let entries = if lives { &mut living } else { &mut self.dead };
            entries.push(&entry[..entry.len() - rest.len()]);
            self.known.push(HeartbeatState { node, heartbeat, grew });
        }
        Some(join(head, living.count, &living.bytes, rest))
    }

    /// Adds the dead nodes to an incoming message. Returns `None` if it has no digest.
    pub fn hear(&self, message: &[u8]) -> Option<Vec<u8>> {
        let (head, count, rest) = split(message)?;
        // The later of two entries for a node wins, so the sender's own entry takes precedence.
        Some(join(head, count.checked_add(self.dead.count)?, &self.dead.bytes, rest))
    }
}

impl Entries {
    fn push(&mut self, entry: &[u8]) {
        self.count += 1;
        self.bytes.extend(entry);
    }
}

/// Splits a message into its header, the digest's entry count and the remaining bytes.
fn split(message: &[u8]) -> Option<(&[u8], u16, &[u8])> {
    let (head, mut rest) = message.split_at_checked(HEAD)?;
    if !matches!(head[HEAD - 1], SYN | SYN_ACK) {
        return None;
    }
    let count = u16::deserialize(&mut rest).ok()?;
    Some((head, count, rest))
}

fn join(head: &[u8], count: u16, entries: &[u8], rest: &[u8]) -> Vec<u8> {
    [head, &count.serialize_to_vec(), entries, rest].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With nodes and their heartbeats.
    fn message(kind: u8, nodes: &[(&str, u64)]) -> Vec<u8> {
        let mut message = vec![1, 2, 0, kind];
        (nodes.len() as u16).serialize(&mut message);
        for (node, heartbeat) in nodes {
            ChitchatId::new(*node, 1, ([127, 0, 0, 1], 7).into()).serialize(&mut message);
            for number in [*heartbeat, 0, 9] {
                number.serialize(&mut message);
            }
        }
        message.extend(b"the rest");
        message
    }

    #[test]
    fn a_node_is_told_of_while_its_heartbeat_grows() {
        let now = Instant::now();
        let mut living = Living::default();
        let mut tell = |after: Duration, kind, nodes: &[_]| living.tell(&message(kind, nodes), now + after).unwrap();
        let none = message(SYN, &[]);
        assert_eq!(tell(Duration::ZERO, SYN, &[("b", 5), ("d", 5)]), none);
        assert_eq!(tell(Duration::ZERO, SYN_ACK, &[("a", 5), ("b", 5), ("d", 6)]), message(SYN_ACK, &[("d", 6)]));
        assert_eq!(
            tell(HEARTBEAT_TIMEOUT / 2, SYN, &[("a", 6), ("c", 5), ("d", 6)]),
            message(SYN, &[("a", 6), ("d", 6)])
        );
        assert_eq!(tell(HEARTBEAT_TIMEOUT, SYN, &[("a", 6), ("d", 6)]), message(SYN, &[("a", 6)]));
        assert_eq!(tell(HEARTBEAT_TIMEOUT * 2, SYN, &[("a", 6), ("d", 6)]), none);
        assert_eq!(tell(HEARTBEAT_TIMEOUT * 2, SYN, &[("a", 6), ("d", 7)]), message(SYN, &[("d", 7)]));
    }

    #[test]
    fn others_are_taken_to_know_the_dead() {
        let now = Instant::now();
        let mut living = Living::default();
        let theirs = message(SYN, &[("new", 1)]);
        assert_eq!(living.hear(&theirs).as_ref(), Some(&theirs));
        living.tell(&message(SYN, &[("dead", 5), ("living", 5)]), now);
        living.tell(&message(SYN, &[("dead", 5), ("living", 6)]), now);
        assert_eq!(living.hear(&theirs), Some(message(SYN, &[("dead", 5), ("new", 1)])));
        living.tell(&message(SYN, &[("living", 7)]), now);
        assert_eq!(living.hear(&theirs), Some(theirs));
    }

    #[test]
    fn other_messages_and_cut_ones_have_no_digest() {
        let mut living = Living::default();
        let other = message(2, &[("a", 5)]);
        assert_eq!((living.tell(&other, Instant::now()), living.hear(&other)), (None, None));
        for length in 0..HEAD + 2 {
            assert_eq!(living.hear(&message(SYN, &[])[..length]), None, "{length} bytes");
        }
    }
}
