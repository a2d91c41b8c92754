//! The parts of the `state` column family that describe a group: generations, Raft metadata and the feature level.

use protocol::{forgotten::ForgottenSessions, level::FeatureLevel};

use super::define::{KeySpace, key_space};
use crate::{
    format::{LogIdRecord, StoredMembershipRecord},
    keys::{KeyReader, KeyWriter},
    types::GroupId,
};

/// In generation 0: the number of the current generation.
pub const CURRENT_GENERATION: u8 = 0x00;

key_space!(
    /// The last applied entry.
    Applied = 0x01: () => LogIdRecord, |_k, _out| {}, |_from| Some(()));
key_space!(
    /// The last applied membership.
    MembershipSpace = 0x02: () => StoredMembershipRecord, |_k, _out| {}, |_from| Some(()));
// 0x03 is unused. The feature level is in a data space, because snapshots contain no others.

/// The first space of state machine data. Lower numbers hold each replica's own metadata.
pub const FIRST_DATA_SPACE: u8 = 0x10;

key_space!(
    /// The shard's feature level; absent at level 1.
    Level = 0x27: () => FeatureLevel, |_k, _out| {}, |_from| Some(()));
key_space!(
    /// The sessions of departed nodes, in `meta` and in each shard. Absent until the first is forgotten.
    Forgotten = 0x38: () => ForgottenSessions, |_k, _out| {}, |_from| Some(()));

/// The initial generation of a group. It is current until another one is recorded.
pub const FIRST_GENERATION: u32 = 1;

/// `[group][generation]` of the `state` family.
pub fn generation_prefix(group: GroupId, generation: u32) -> [u8; 8] {
    prefix_of(group.number(), generation)
}

/// Like [`generation_prefix`], but takes the group's number.
pub fn prefix_of(group: u32, generation: u32) -> [u8; 8] {
    let mut prefix = [0; 8];
    prefix[..4].copy_from_slice(&group.to_be_bytes());
    prefix[4..].copy_from_slice(&generation.to_be_bytes());
    prefix
}

/// Key of the number of a group's current generation.
pub fn current_generation_key(group: GroupId) -> [u8; 9] {
    let mut key = [0; 9];
    key[..8].copy_from_slice(&generation_prefix(group, 0));
    key[8] = CURRENT_GENERATION;
    key
}
