//! Frozen bytes that nodes of different versions exchange. A failure here means that a format has changed. That
//! requires a new call, or a new variant at the end of its enum, not new bytes in the fixture.

use std::fmt::Debug;

use super::{
    frame::{FrameError, HEADER, Header, Kind, MAX_CHUNK, MAX_MESSAGE, SEAL},
    greeting::{Cipher, GREETING, Introduction, Reception, Verdict},
    raft::{RaftCall, RaftRpc, SnapshotPart},
    *,
};
use crate::{NodeId, codec};

/// `name hex` per line.
const FROZEN: &str = include_str!("fixtures/peer.hex");

#[derive(Default)]
struct Check {
    lines: Vec<String>,
}

impl Check {
    fn bytes(&mut self, name: &str, bytes: &[u8]) {
        self.lines.push(format!("{name} {}", hex::encode(bytes)));
    }

    fn value<T: Serialize + DeserializeOwned + PartialEq + Debug>(&mut self, name: &str, value: &T) {
        let bytes = codec::encode(value);
        assert_eq!(codec::decode::<T>(&bytes).unwrap(), *value, "{name}");
        self.bytes(name, &bytes);
    }

    /// Checks a call with its id, and a response to it.
    fn call<C: PeerCall + PartialEq + Debug>(&mut self, name: &str, call: &C, answer: &C::Answer)
    where
        C::Answer: PartialEq + Debug,
    {
        self.value(&format!("call-{}-{name}", C::ID), call);
        self.value(&format!("answer-{}-{name}", C::ID), answer);
    }

    fn end(self) {
        let frozen: Vec<&str> = FROZEN.lines().collect();
        let now = self.lines.join("\n");
        assert_eq!(self.lines, frozen, "the bytes are now:\n{now}\n");
    }
}

#[test]
fn frames_greetings_and_calls_have_their_frozen_bytes() {
    let mut check = Check::default();
    for kind in [Kind::Call, Kind::Answer, Kind::Unserved, Kind::Failed, Kind::Withdrawn, Kind::Alive] {
        let header = Header { kind, call: 0x0102, number: 0x0304, left: 0x0506 };
        assert_eq!(Header::decode(&header.encode()), Ok(header));
        check.bytes(&format!("header-{kind:?}"), &header.encode());
    }

    check.bytes("greeting", &GREETING);
    for cipher in Cipher::ALL {
        assert_eq!(Cipher::from_byte(cipher as u8), Some(cipher));
        check.bytes(&format!("cipher-{cipher:?}"), &[cipher as u8]);
    }
    for verdict in [Verdict::Heard, Verdict::OtherToken, Verdict::OtherVersion] {
        assert_eq!(Verdict::from_byte(verdict as u8), Some(verdict));
        check.bytes(&format!("verdict-{verdict:?}"), &[verdict as u8]);
    }
    let member = Introduction { cluster: Some("c".to_owned()), node: Some(NodeId(2)), name: "n".to_owned() };
    check.value("introduction-nobody", &Introduction::default());
    check.value("introduction-member", &member);
    check.value("reception-welcome", &Reception::Welcome(member));
    check.value("reception-refused", &Reception::Refused("why".to_owned()));

    let rpcs = [RaftRpc::Append, RaftRpc::Vote, RaftRpc::PreVote, RaftRpc::TransferLeader];
    for rpc in rpcs {
        let call = RaftCall { group: 3, rpc, body: vec![1, 2] };
        check.call(&format!("{rpc:?}"), &call, &Ok(vec![3, 4]));
    }
    let part = SnapshotPart { group: 3, transfer: 4, number: 5, chunk: vec![1, 2], install: None };
    check.call("part", &part, &Ok(None));
    check.call("last-part", &SnapshotPart { install: Some(vec![6]), ..part }, &Ok(Some(vec![7])));
    check.end();
}

#[test]
fn invalid_headers_are_rejected() {
    let header = Header { kind: Kind::Call, call: 1, number: 2, left: 3 }.encode();
    let with = |at: usize, byte: u8| {
        let mut changed = header;
        changed[at] = byte;
        Header::decode(&changed)
    };
    assert_eq!(with(0, 2), Err(FrameError::Version(2)));
    assert_eq!(with(1, 0), Err(FrameError::Kind(0)));
    assert_eq!(with(1, 7), Err(FrameError::Kind(7)));
    assert_eq!(with(15, 0xff), Err(FrameError::TooLarge(0xff00_0003)));
    let left = MAX_MESSAGE as u32;
    let largest = Header { left, ..Header::decode(&header).unwrap() };
    assert_eq!(Header::decode(&largest.encode()), Ok(largest));
    assert_eq!(largest.chunk() + HEADER + SEAL, 64 << 10);
    assert_eq!(Header { left: 5, ..largest }.chunk(), 5);
    assert_eq!(Header { left: MAX_CHUNK as u32 + 1, ..largest }.chunk(), MAX_CHUNK);
}

#[test]
fn unknown_verdict_and_cipher_bytes_are_rejected() {
    assert_eq!(Verdict::from_byte(3), None);
    assert_eq!(Cipher::from_byte(2), None);
}
