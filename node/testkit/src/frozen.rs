//! Compares stored and sent types with the released samples in `frozen.txt`.
//!
//! A line has a name, a value as JSON without spaces and, unless the format is JSON itself, the value's bytes in
//! hexadecimal. The JSON names the fields, so swapping two fields of one type is noticed too.

use std::fs;

use protocol::{codec, peer::PeerCall};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/frozen.txt");

/// # Panics
/// Unless `T` reads and writes the sample `name` unchanged.
#[track_caller]
pub fn assert_sample<T: Serialize + DeserializeOwned>(name: &str) {
    let samples = fs::read_to_string(SAMPLES).expect("the samples are readable");
    let sample = samples.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    let sample = sample.unwrap_or_else(|| panic!("there is no sample {name}"));
    let (text, frozen_bytes) = sample.split_once(' ').unwrap_or((sample, ""));
    let mut value: T = serde_json::from_str(text).unwrap_or_else(|error| panic!("{name}: {error}"));
    if !frozen_bytes.is_empty() {
        let bytes = codec::encode(&value);
        assert_eq!(hex::encode(&bytes), frozen_bytes, "{name}");
        value = codec::decode(&bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
    }
    assert_eq!(json!(value), serde_json::from_str::<Value>(text).expect("JSON"), "{name}");
}

/// # Panics
/// Unless the call and its answer match the samples `call-ID` and `answer-ID`.
#[track_caller]
pub fn assert_call<C: PeerCall>() {
    assert_sample::<C>(&format!("call-{}", C::ID));
    assert_sample::<C::Answer>(&format!("answer-{}", C::ID));
}
