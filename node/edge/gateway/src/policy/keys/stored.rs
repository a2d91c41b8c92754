//! The documents of [`Table::API_KEYS`], and the format of a key.
//!
//! | document key | value |
//! | --- | --- |
//! | `API` | [`Record::Access`], rewritten with every new key, so that its revision guards the set of keys |
//! | `API/KEY` | [`Record::Key`] |

use std::{collections::BTreeSet, fmt, num::ParseIntError, str::FromStr};

use protocol::{
    EntityName,
    document::{Document, Table},
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Begins every secret, so that scanners can recognize one.
pub const KEY_PREFIX: &str = "whisp_";
const ID_DIGITS: usize = 16;

/// The public part of a key, shown as 16 hexadecimal digits. It is also the client id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyId(pub u64);

/// Which namespaces besides the owner may issue keys for an API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sharing {
    #[default]
    Private,
    Namespaces(BTreeSet<EntityName>),
    Public,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Record {
    Access(Access),
    Key(StoredKey),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Access {
    pub owner: EntityName,
    pub base_path: String,
    pub sharing: Sharing,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredKey {
    /// The namespace that issued it.
    pub namespace: EntityName,
    pub name: String,
    pub created_ms: u64,
    /// SHA-256 of the secret, which has too much entropy to need a salt or a slow hash.
    pub hash: [u8; 32],
}

impl Document for Record {
    const TABLE: Table = Table::API_KEYS;
}

impl Sharing {
    pub(super) fn includes(&self, namespace: &EntityName) -> bool {
        match self {
            Self::Private => false,
            Self::Namespaces(namespaces) => namespaces.contains(namespace),
            Self::Public => true,
        }
    }
}

impl KeyId {
    /// A new secret: the prefix, this id and 192 random bits.
    pub(super) fn new_secret(self) -> String {
        format!("{KEY_PREFIX}{self}{}", hex::encode(rand::random::<[u8; 24]>()))
    }

    /// The id that `secret` claims to belong to.
    pub(super) fn in_secret(secret: &str) -> Option<Self> {
        secret.strip_prefix(KEY_PREFIX)?.get(..ID_DIGITS)?.parse().ok()
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0ID_DIGITS$x}", self.0)
    }
}

impl FromStr for KeyId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

pub(super) fn hash(secret: &str) -> [u8; 32] {
    Sha256::digest(secret).into()
}

pub(super) fn document_key(api: &str, key: KeyId) -> String {
    format!("{api}/{key}")
}

/// The API id in a document key, and the key id if there is one.
pub(super) fn split_document_key(document_key: &str) -> (&str, Option<KeyId>) {
    document_key.split_once('/').map_or((document_key, None), |(api, key)| (api, key.parse().ok()))
}

#[cfg(test)]
mod tests {
    use protocol::codec;

    use super::*;

    #[test]
    fn stored_bytes_are_frozen() {
        let name = |text| EntityName::new(text).unwrap();
        let access = |sharing| Record::Access(Access { owner: name("a"), base_path: "/".into(), sharing });
        let key = StoredKey { namespace: name("a"), name: "b".into(), created_ms: 7, hash: [0xee; 32] };
        let (a, b, slash) = ("0100000000000000 61", "0100000000000000 62", "0100000000000000 2f");
        for (record, bytes) in [
            (access(Sharing::Private), format!("01 00000000 {a} {slash} 00000000")),
            (
                access(Sharing::Namespaces([name("b")].into())),
                format!("01 00000000 {a} {slash} 01000000 0100000000000000 {b}"),
            ),
            (access(Sharing::Public), format!("01 00000000 {a} {slash} 02000000")),
            (Record::Key(key), format!("01 01000000 {a} {b} 0700000000000000 {}", "ee".repeat(32))),
        ] {
            let bytes = hex::decode(bytes.replace(' ', "")).unwrap();
            assert_eq!(codec::encode(&record), bytes);
            assert_eq!(codec::decode::<Record>(&bytes).unwrap(), record);
        }
        assert_eq!(document_key("api", KeyId(0xab)), "api/00000000000000ab");
        assert_eq!(hex::encode(hash("abc")), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
    }

    #[test]
    fn a_secret_names_its_key() {
        let secret = KeyId(5).new_secret();
        assert_eq!((secret.len(), KeyId::in_secret(&secret)), (70, Some(KeyId(5))));
        assert_ne!(secret, KeyId(5).new_secret());
        for other in ["", "whisp_", "whisp_000000000000000é", "0000000000000005"] {
            assert_eq!(KeyId::in_secret(other), None, "{other}");
        }
    }

    #[test]
    fn the_hash_of_a_secret_is_frozen() {
        assert_eq!(hex::encode(hash("secret")), "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b");
    }
}
