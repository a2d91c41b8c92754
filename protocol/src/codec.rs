//! The binary codec for all stored and wire values: a version byte, then bincode 1.3 (fixed-width little-endian
//! integers, `u64` lengths, `u32` enum tags).
//!
//! The format is positional, so changing a struct requires a new version of its type, and enums only grow at the end.
//! Frozen byte fixtures enforce this.

use std::{fmt, sync::Arc};

use bincode::Options;
use serde::{
    Deserializer, Serialize,
    de::{self, DeserializeOwned},
};

/// Version of the encoding itself; the first byte of every stored value and frame.
pub const VERSION: u8 = 1;

/// The first byte of a [compact](encode_compact) value.
const COMPACT: u8 = 0x81;

/// Why bytes cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("no bytes to decode")]
    Empty,
    #[error("unsupported encoding version {0}; this build supports {VERSION}")]
    Version(u8),
    #[error("malformed bytes: {0}")]
    Malformed(#[source] bincode::Error),
}

/// The versioned bytes of `value`.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    encode_behind(0, value)
}

/// The versioned bytes of `value`, after `room` zero bytes that the caller can use for a header.
pub fn encode_behind<T: Serialize + ?Sized>(room: usize, value: &T) -> Vec<u8> {
    // Allocate the full size first: a growing buffer would copy a long value at each doubling.
    let mut bytes = Vec::with_capacity(room + encoded_len(value) as usize);
    bytes.resize(room, 0);
    bytes.push(VERSION);
    // Writing to a Vec cannot fail, and our types have no maps with unknown length or failing `Serialize`.
    bincode::serialize_into(&mut bytes, value).expect("encoding our own types into memory");
    bytes
}

/// Decodes the output of [`encode`]. Trailing bytes are an error, and lengths are bounded by the size of the input.
///
/// # Errors
/// [`DecodeError`] for an unknown version, or unless the input is exactly one value.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match bytes {
        [] => Err(DecodeError::Empty),
        [VERSION, rest @ ..] => bincode::DefaultOptions::new()
            .with_fixint_encoding()
            .with_limit(rest.len() as u64)
            .reject_trailing_bytes()
            .deserialize(rest)
            .map_err(DecodeError::Malformed),
        [version, ..] => Err(DecodeError::Version(*version)),
    }
}

/// Like [`encode`], with integers and lengths of variable width. Only the state of a shard at feature level 6 has these.
pub fn encode_compact<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    // As in `encode`, neither step can fail for our own types.
    let size = bincode::DefaultOptions::new().serialized_size(value).expect("sizing our own types");
    let mut bytes = Vec::with_capacity(1 + size as usize);
    bytes.push(COMPACT);
    bincode::DefaultOptions::new().serialize_into(&mut bytes, value).expect("encoding our own types into memory");
    bytes
}

pub fn is_compact(bytes: &[u8]) -> bool {
    bytes.first() == Some(&COMPACT)
}

/// Decodes the output of [`encode`] or of [`encode_compact`].
///
/// # Errors
/// As [`decode`].
pub fn decode_stored<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let [COMPACT, rest @ ..] = bytes else { return decode(bytes) };
    bincode::DefaultOptions::new().deserialize(rest).map_err(DecodeError::Malformed)
}

/// Decodes the first fields of the output of [`encode`], and ignores the rest.
pub(crate) fn decode_prefix<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (version, rest) = bytes.split_first().ok_or(DecodeError::Empty)?;
    if *version != VERSION {
        return Err(DecodeError::Version(*version));
    }
    let options = bincode::DefaultOptions::new().with_fixint_encoding().with_limit(rest.len() as u64);
    options.allow_trailing_bytes().deserialize(rest).map_err(DecodeError::Malformed)
}

/// The length of `value`'s encoding, computed without encoding it.
pub fn encoded_len<T: Serialize + ?Sized>(value: &T) -> u64 {
    // As in `encode`, this cannot fail for our own types.
    1 + bincode::serialized_size(value).expect("sizing our own types")
}

/// Reads a string with one allocation and one copy. serde's own implementation for `Arc<str>` takes two of each.
pub(crate) fn shared_str<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<str>, D::Error> {
    struct SharedStr;

    impl de::Visitor<'_> for SharedStr {
        type Value = Arc<str>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a string")
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<Arc<str>, E> {
            Ok(text.into())
        }
    }

    deserializer.deserialize_str(SharedStr)
}

/// For byte fields: `#[serde(with = "codec::bytes")]` copies them in one piece. The encoding is the same as without.
pub mod bytes {
    use std::fmt;

    use serde::{Deserializer, Serializer, de};

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        struct Bytes;

        impl<'de> de::Visitor<'de> for Bytes {
            type Value = Vec<u8>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
                Ok(bytes.to_vec())
            }

            fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<Vec<u8>, E> {
                Ok(bytes)
            }

            fn visit_seq<A: de::SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<u8>, A::Error> {
                let mut bytes = Vec::new();
                while let Some(byte) = seq.next_element()? {
                    bytes.push(byte);
                }
                Ok(bytes)
            }
        }

        deserializer.deserialize_byte_buf(Bytes)
    }
}
