//! The replicated documents of APIs.

use protocol::{
    EntityName,
    document::{Document, Table},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use whisp_cluster::data_key::DataKey;

use crate::GatewayError;

/// An API, stored under [`api_key`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredApi {
    /// Random, and kept by updates. API keys belong to it, so they do not outlive the API.
    pub id: String,
    pub title: String,
    pub updated_ms: u64,
    /// [`Definition::segments`](crate::Definition::segments), for the namespace's limit.
    pub segments: u32,
    /// The Swagger document's JSON, encrypted because it holds `require-whisk-auth` secrets.
    #[serde(with = "protocol::codec::bytes")]
    pub sealed_swagger: Vec<u8>,
}

impl Document for StoredApi {
    const TABLE: Table = Table::APIS;
}

impl StoredApi {
    /// Decrypts the Swagger document of the API that is stored under `key`.
    pub fn json(&self, key: &str, data_key: &DataKey) -> Result<String, GatewayError> {
        data_key.unseal(key, &self.sealed_swagger).ok_or_else(|| GatewayError::Unreadable(key.to_owned()))
    }

    pub fn swagger(&self, key: &str, data_key: &DataKey) -> Result<Value, GatewayError> {
        serde_json::from_str(&self.json(key, data_key)?).map_err(|_| GatewayError::Unreadable(key.to_owned()))
    }
}

/// The number of a namespace's APIs, stored under its name while it has any. Every write of an API is conditional on this
/// document and rewrites it, which makes the limits exact and serializes the writes of a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ApiCount(pub u32);

impl Document for ApiCount {
    const TABLE: Table = Table::API_COUNTS;
}

/// `base_path` begins with a slash, and a namespace contains none. The key of `/` is a prefix of the namespace's keys.
pub(crate) fn api_key(namespace: &EntityName, base_path: &str) -> String {
    format!("{namespace}{base_path}")
}

/// The namespace and base path of an [`api_key`].
pub(crate) fn split_key(key: &str) -> (&str, &str) {
    key.split_at(key.find('/').unwrap_or(key.len()))
}

#[cfg(test)]
mod tests {
    use protocol::codec::encode;

    use super::*;
    use crate::domains::Grant;

    #[test]
    fn documents_have_their_frozen_bytes() {
        let api = StoredApi {
            id: "i".to_owned(),
            title: "t".to_owned(),
            updated_ms: 2,
            segments: 4,
            sealed_swagger: vec![3],
        };
        let grant = Grant { namespace: EntityName::new("n").unwrap(), granted_ms: 2 };
        assert_eq!(
            hex::encode(encode(&api)),
            "01010000000000000069010000000000000074020000000000000004000000010000000000000003"
        );
        assert_eq!(hex::encode(encode(&ApiCount(2))), "0102000000");
        assert_eq!(hex::encode(encode(&grant)), "0101000000000000006e0200000000000000");
    }
}
