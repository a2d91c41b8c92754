//! Stored values and what nodes tell each other: arbitrary bytes are read or refused, and what is read is written as it was.

#![no_main]

use std::fmt::Debug;

use libfuzzer_sys::fuzz_target;
use protocol::{
    Activation,
    call::ActionCall,
    codec,
    command::{AuthKeyEntry, Command, Reply},
    entity::Entity,
    envelope::Envelope,
    identity::{NamespaceLimits, Subject},
    peer::{
        invoke::{RanHere, RunHere, RunStep},
        leader::ProposeOps,
        lease::Renewed,
    },
    work::{FireInput, StoredWork},
};
use serde::{Serialize, de::DeserializeOwned};

fuzz_target!(|input: &[u8]| {
    let Some((choice, bytes)) = input.split_first() else { return };
    match choice % 15 {
        0 => there_and_back::<Command>(bytes),
        1 => there_and_back::<Reply>(bytes),
        2 => there_and_back::<Activation>(bytes),
        3 => there_and_back::<Entity>(bytes),
        4 => same_value::<ActionCall>(bytes),
        5 => there_and_back::<Subject>(bytes),
        6 => there_and_back::<AuthKeyEntry>(bytes),
        7 => there_and_back::<NamespaceLimits>(bytes),
        8 => same_value::<RunHere>(bytes),
        9 => there_and_back::<RanHere>(bytes),
        10 => there_and_back::<ProposeOps>(bytes),
        11 => there_and_back::<Renewed>(bytes),
        12 => same_value::<RunStep>(bytes),
        13 => there_and_back::<FireInput>(bytes),
        _ => stored_work(bytes),
    }
});

/// Accepted work has its own framing, so that a direct invocation keeps the bytes of feature level 1.
fn stored_work(bytes: &[u8]) {
    if let Ok(work) = StoredWork::decode(bytes) {
        assert_eq!(StoredWork::decode(&work.encode()).ok(), Some(work));
    }
    if let Ok(envelope) = Envelope::decode(bytes) {
        assert_eq!(Envelope::decode(&envelope.clone().encode()).ok(), Some(envelope));
    }
}

/// A call skips the malformed parts of its lineage, so only its value survives.
fn same_value<T: Serialize + DeserializeOwned + PartialEq + Debug>(bytes: &[u8]) {
    if let Ok(value) = codec::decode::<T>(bytes) {
        assert_eq!(codec::decode::<T>(&codec::encode(&value)).ok(), Some(value));
    }
}

/// One value has one encoding: two would be two answers to whether replicas hold the same.
fn there_and_back<T: Serialize + DeserializeOwned + Debug>(bytes: &[u8]) {
    if let Ok(value) = codec::decode::<T>(bytes) {
        assert_eq!(codec::encode(&value), bytes, "{value:?}");
        assert_eq!(codec::encoded_len(&value), bytes.len() as u64, "{value:?}");
    }
}
