//! The replicated documents of apps' host names. Both kinds share a table, under different prefixes.

use protocol::{
    EntityName, FullyQualifiedName,
    document::{Document, Table},
};
use serde::{Deserialize, Serialize};

/// Begins the key of every [`Claim`].
pub const CLAIMS: &str = "host/";

/// A label or a bound domain, stored under [`claim_key`]. Labels are stored without the apps domain, which can change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub namespace: EntityName,
    /// `None` once the namespace has lost its last user. Only an operator can release such a retired label.
    pub action: Option<FullyQualifiedName>,
    pub claimed_ms: u64,
}

impl Document for Claim {
    const TABLE: Table = Table::APP_HOSTS;
}

/// The number of a namespace's labels in use, stored under [`count_key`] while it has any. Every claim and release of a
/// label is conditional on this document and rewrites it, which makes the limit exact.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LabelCount(pub u32);

impl Document for LabelCount {
    const TABLE: Table = Table::APP_HOSTS;
}

/// `host` is a label or a domain.
pub(crate) fn claim_key(host: &str) -> String {
    format!("{CLAIMS}{host}")
}

pub(crate) fn count_key(namespace: &EntityName) -> String {
    format!("count/{namespace}")
}

#[cfg(test)]
mod tests {
    use protocol::{EntityPath, codec::encode};

    use super::*;

    #[test]
    fn documents_have_their_frozen_bytes() {
        let [namespace, name] = ["n", "a"].map(|name| EntityName::new(name).unwrap());
        let action = Some(FullyQualifiedName::new(EntityPath::namespace(namespace.clone()), name));
        assert_eq!(
            hex::encode(encode(&Claim { namespace, action, claimed_ms: 2 })),
            "0101000000000000006e0101000000000000006e000100000000000000610200000000000000"
        );
        assert_eq!(hex::encode(encode(&LabelCount(2))), "0102000000");
    }
}
