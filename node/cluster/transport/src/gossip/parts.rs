//! Splits large messages into datagrams that need no IP fragments, which many networks drop. No I/O, no clock.
//!
//! Release 0.7.0 sends parts only to a peer that appends [`READS_PARTS`] to its messages, which chitchat ignores.

use std::{collections::HashMap, net::SocketAddr};

/// With its seal and the headers of UDP and IPv6, a datagram of this size fits the smallest MTU of IPv6.
const MAX_DATAGRAM: usize = 1190;
/// Follows a message.
const READS_PARTS: u8 = 1;
/// A part begins with these bytes, which differ from chitchat's magic number. The number of its message, its index and the
/// count of parts follow, with one byte each.
const MAGIC: [u8; 2] = *b"WP";
const MAX_PART: usize = MAX_DATAGRAM - MAGIC.len() - 3;
/// The table of peers starts anew at this size, because addresses come and go.
const MAX_PEERS: usize = 2048;

#[derive(Default)]
pub(super) struct MessageParts {
    last_number: u8,
    peers: HashMap<SocketAddr, Peer>,
}

#[derive(Default)]
struct Peer {
    /// The number of the message that is arriving, and its parts so far.
    number: u8,
    parts: Vec<Option<Vec<u8>>>,
}

impl MessageParts {
    /// The datagrams that carry `message`.
    pub fn split(&mut self, mut message: Vec<u8>) -> Vec<Vec<u8>> {
        message.push(READS_PARTS);
        let Ok(count @ 2..) = u8::try_from(message.len().div_ceil(MAX_PART)) else { return vec![message] };
        self.last_number = self.last_number.wrapping_add(1);
        let part = |(bytes, index): (&[u8], u8)| [&MAGIC, &[self.last_number, index, count][..], bytes].concat();
        message.chunks(MAX_PART).zip(0..count).map(part).collect()
    }

    /// Returns whether `datagram` now holds a whole message. The loss of one part loses its message.
    pub fn join(&mut self, datagram: &mut Vec<u8>, from: SocketAddr) -> bool {
        let Some(&[number, index, count, ref bytes @ ..]) = datagram.strip_prefix(&MAGIC) else { return true };
        let peer: &mut Peer = self.peer(from);
        if peer.number != number || peer.parts.len() != usize::from(count) {
            peer.number = number;
            peer.parts = vec![None; count.into()];
        }
        let Some(slot) = peer.parts.get_mut(usize::from(index)) else { return false };
        *slot = Some(bytes.to_vec());
        if peer.parts.contains(&None) {
            return false;
        }
        datagram.clear();
        datagram.extend(peer.parts.drain(..).flatten().flatten());
        true
    }

    fn peer(&mut self, address: SocketAddr) -> &mut Peer {
        if self.peers.len() >= MAX_PEERS && !self.peers.contains_key(&address) {
            self.peers.clear();
        }
        self.peers.entry(address).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

    fn receive(datagrams: impl IntoIterator<Item = Vec<u8>>) -> Vec<Vec<u8>> {
        let mut parts = MessageParts::default();
        datagrams.into_iter().filter_map(|mut datagram| parts.join(&mut datagram, PEER).then_some(datagram)).collect()
    }

    #[test]
    fn a_message_of_any_size_arrives_in_small_datagrams_of_any_order() {
        for size in [1, MAX_PART - 1, MAX_PART, 2 * MAX_PART, 65_507] {
            let message: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
            let datagrams = MessageParts::default().split(message.clone());
            assert!(datagrams.iter().all(|datagram| datagram.len() <= MAX_DATAGRAM));
            assert_eq!(receive(datagrams.into_iter().rev()), [[message, vec![READS_PARTS]].concat()]);
        }
    }

    #[test]
    fn parts_of_different_messages_are_never_joined() {
        let mut parts = MessageParts::default();
        let [first, second, third] = [1, 2, 3].map(|byte| parts.split(vec![byte; 1500]));
        let malformed = [b"WP\x01\x05\x02".to_vec(), b"WP\x01\x00\x00".to_vec()];
        let arrived = [first[0].clone(), second[1].clone()].into_iter().chain(malformed).chain(third);
        assert_eq!(receive(arrived), [[vec![3; 1500], vec![READS_PARTS]].concat()]);
    }
}
