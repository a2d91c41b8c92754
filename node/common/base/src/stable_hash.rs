//! A hash that is the same on every node, in every release and with every compiler.
//!
//! Nodes divide work and name pools by such hashes without exchanging them, so the algorithm and its input are both part of
//! the peer protocol. Rust promises to keep neither its default algorithm nor the bytes that `std::hash::Hash` produces.
//! [`StableHasher`] therefore has one method for each type of input, and does not implement `std::hash::Hasher`.
//!
//! The values are those that releases up to 0.6.0 got from the standard library on 64-bit little-endian machines.

use std::{hash::Hasher, net::IpAddr};

use protocol::FullyQualifiedName;
use siphasher::sip::SipHasher13;

/// Ends a string. UTF-8 never contains this byte.
const STRING_END: u8 = 0xff;

/// SipHash-1-3 with a key of zeros. The key is public, so the hash does not resist chosen collisions.
#[derive(Debug, Clone, Copy, Default)]
#[must_use]
pub struct StableHasher(SipHasher13);

impl StableHasher {
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds `bytes` without a length or a terminator.
    pub fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.write(bytes);
        self
    }

    /// Adds eight bytes, the least significant first. Lengths and the variants of enums are written this way too.
    pub fn u64(self, number: u64) -> Self {
        self.raw(&number.to_le_bytes())
    }

    /// Adds the UTF-8 of `text` and a terminator.
    pub fn str(self, text: &str) -> Self {
        self.raw(text.as_bytes()).raw(&[STRING_END])
    }

    /// Adds the length of `bytes`, and then the bytes.
    pub fn bytes(self, bytes: &[u8]) -> Self {
        self.u64(bytes.len() as u64).raw(bytes)
    }

    /// Adds 0 for `None`, or 1 and whatever `add` writes for the value.
    pub fn option<T>(self, option: Option<T>, add: impl FnOnce(Self, T) -> Self) -> Self {
        match option {
            None => self.u64(0),
            Some(value) => add(self.u64(1), value),
        }
    }

    /// Adds the namespace, the optional package and the name.
    pub fn name(self, name: &FullyQualifiedName) -> Self {
        let package = name.path.package.as_ref().map(|package| package.as_str());
        self.str(name.path.namespace.as_str()).option(package, Self::str).str(name.name.as_str())
    }

    /// Adds 0 for IPv4 or 1 for IPv6, and then the octets.
    pub fn address(self, address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => self.u64(0).raw(&address.octets()),
            IpAddr::V6(address) => self.u64(1).raw(&address.octets()),
        }
    }

    pub fn finish(self) -> u64 {
        self.0.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_of_input_has_its_frozen_hash() {
        let hasher = StableHasher::new();
        let name = |text| FullyQualifiedName::parse(text).unwrap();
        let samples = [
            (hasher, 0xd1fb_a762_150c_532c),
            (hasher.raw(b"longer than one block"), 0xf99e_8b89_69c6_e67f),
            (hasher.u64(0x0102_0304_0506_0708), 0x69b5_36ee_4108_fb12),
            (hasher.str("grüße"), 0x8c29_04ed_3389_d4ce),
            (hasher.bytes(b"abc"), 0x4aa3_e4b3_4416_e6c9),
            (hasher.option(None, StableHasher::str), 0xbd60_acb6_58c7_9e45),
            (hasher.option(Some("a"), StableHasher::str), 0x8090_3a46_4d36_5419),
            (hasher.name(&name("guest/hello")), 0x5989_c224_e356_9fea),
            (hasher.name(&name("guest/shop/order")), 0xdb91_5689_b049_9ad4),
            (hasher.address("192.0.2.1".parse().unwrap()), 0xf35e_4cf6_fd12_d35f),
            (hasher.address("2001:db8::1".parse().unwrap()), 0x9a58_501f_e2b3_7395),
        ];
        for (index, (hasher, frozen)) in samples.into_iter().enumerate() {
            assert_eq!(hasher.finish(), frozen, "sample {index}");
        }
    }
}
