//! The [`KeySpace`] and [`DaySpace`] traits, and the macros that declare their implementations.

use serde::{Serialize, de::DeserializeOwned};

use crate::keys::{KeyReader, KeyWriter};

/// A key space. `Key` follows the space's number; values are [`protocol::codec`] encodings of `Value`.
pub trait KeySpace {
    const NUMBER: u8;
    /// The name in error messages.
    const NAME: &'static str;
    type Key;
    type Value: Serialize + DeserializeOwned;

    fn write(key: &Self::Key, out: &mut KeyWriter);
    /// Returns `None` if the bytes are not a key of this space.
    fn read(from: &mut KeyReader<'_>) -> Option<Self::Key>;

    /// The encoded key, without the group and generation prefix.
    fn key(key: &Self::Key) -> Vec<u8> {
        let mut out = KeyWriter::new(Self::NUMBER);
        Self::write(key, &mut out);
        out.finish()
    }

    /// Parses the output of [`KeySpace::key`].
    fn parse(bytes: &[u8]) -> Option<Self::Key> {
        let mut reader = KeyReader::new(bytes);
        if reader.u8()? != Self::NUMBER {
            return None;
        }
        let key = Self::read(&mut reader)?;
        reader.is_empty().then_some(key)
    }
}

/// The data of finished activations. Keys are `[DAYS][day u32][space u8]…`, so that a day is one range.
pub const DAYS: u8 = 0x20;

/// A space inside a day.
pub trait DaySpace: KeySpace {
    /// The space's number, which follows the day in the key.
    const SUB: u8;
}

/// Prefix of all keys of a day.
pub fn day_prefix(day: u32) -> Vec<u8> {
    let mut out = KeyWriter::new(DAYS);
    out.u32(day);
    out.finish()
}

/// Declares a key space from its number, key and value types, and key encoder and decoder.
macro_rules! key_space {
    ($(#[$doc:meta])* $name:ident = $number:literal: $key:ty => $value:ty,
     |$k:ident, $out:ident| $write:expr, |$from:ident| $read:expr) => {
        $(#[$doc])*
        pub struct $name;

        impl KeySpace for $name {
            const NUMBER: u8 = $number;
            const NAME: &'static str = stringify!($name);
            type Key = $key;
            type Value = $value;

            fn write($k: &$key, $out: &mut KeyWriter) {
                $write
            }

            fn read($from: &mut KeyReader<'_>) -> Option<$key> {
                $read
            }
        }
    };
}
pub(super) use key_space;

/// Declares a space inside a day. Its key is (day, …).
macro_rules! day_space {
    ($(#[$doc:meta])* $name:ident = $sub:literal: ($($part:ident: $type:ty),*) => $value:ty,
     |$out:ident| $write:expr, |$from:ident, $day:ident| $read:expr) => {
        $(#[$doc])*
        pub struct $name;

        impl DaySpace for $name {
            const SUB: u8 = $sub;
        }

        impl KeySpace for $name {
            const NUMBER: u8 = DAYS;
            const NAME: &'static str = stringify!($name);
            type Key = (u32, $($type),*);
            type Value = $value;

            fn write((day, $($part),*): &Self::Key, $out: &mut KeyWriter) {
                $out.u32(*day).u8($sub);
                $write;
            }

            fn read($from: &mut KeyReader<'_>) -> Option<Self::Key> {
                let $day = $from.u32()?;
                if $from.u8()? != $sub {
                    return None;
                }
                Some($read)
            }
        }
    };
}
pub(super) use day_space;
