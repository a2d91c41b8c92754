//! The cluster's own CA. The first node with a TLS listener creates it; every node signs its own certificates with it.

use protocol::document::{Document, Table};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use serde::{Deserialize, Serialize};
use whisp_cluster::{
    data_key::DataKey,
    raft::{Groups, PROPOSE_TIMEOUT},
};

use crate::{
    Source, TlsError,
    certificate::{Certificate, date_time, now},
    cluster::{document, insert},
};

/// The document's key.
const KEY: &str = "root";
const SEALED_AS: &str = "key of the cluster's CA";
const DAY: i64 = 86_400;
const CA_LIFETIME: i64 = 20 * 365 * DAY;
const LIFETIME: i64 = 90 * DAY;
/// Certificates begin this early, for clients whose clock is behind.
const BACKDATING: i64 = DAY;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Authority {
    /// PEM.
    certificate: String,
    sealed_key: Vec<u8>,
}

impl Document for Authority {
    const TABLE: Table = Table::TLS_AUTHORITY;
}

/// The certificate of the cluster's CA, in PEM.
///
/// # Errors
/// The cluster has no CA yet, or is unavailable.
pub async fn authority_certificate(groups: &Groups) -> Result<String, TlsError> {
    // The CA never changes, so only its absence needs confirmation from the leader.
    if let Some(stored) = document::<Authority>(groups, KEY).await? {
        return Ok(stored.value.certificate);
    }
    groups.up_to_date(PROPOSE_TIMEOUT).await?;
    let absent = || TlsError::Refused("the cluster has no CA until a node starts with --tls-addr".to_owned());
    Ok(document::<Authority>(groups, KEY).await?.ok_or_else(absent)?.value.certificate)
}

impl Authority {
    pub async fn load_or_create(groups: &Groups, key: &DataKey) -> Result<Self, TlsError> {
        if let Some(stored) = document(groups, KEY).await? {
            return Ok(stored.value);
        }
        insert(groups, KEY, Self::generate(&groups.settings().cluster_id, key, now())?).await
    }

    fn generate(cluster_id: &str, data_key: &DataKey, now: i64) -> Result<Self, TlsError> {
        let mut params = params(&format!("Whisp CA {cluster_id:.40}"), &[], now, CA_LIFETIME)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        let sealed_key = data_key.seal(SEALED_AS, &key.serialize_pem());
        Ok(Self { certificate: params.self_signed(&key)?.pem(), sealed_key })
    }

    /// Issues a server certificate. Its key exists only in this process.
    pub fn issue(&self, data_key: &DataKey, names: &[String], now: i64) -> Result<Certificate, TlsError> {
        let signing_key = data_key.unseal(SEALED_AS, &self.sealed_key).ok_or(TlsError::Sealed(SEALED_AS))?;
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(&signing_key)?)?;
        let mut params = params("Whisp node", names, now, LIFETIME)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // Python's strict verification requires it.
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        let chain = params.signed_by(&key, &issuer)?.pem();
        Certificate::from_pem(Source::ClusterCa, chain.as_bytes(), key.serialize_pem().as_bytes())
    }
}

fn params(common_name: &str, names: &[String], now: i64, lifetime: i64) -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    (params.not_before, params.not_after) = (date_time(now - BACKDATING), date_time(now - BACKDATING + lifetime));
    Ok(params)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub fn authority(key: &DataKey) -> Authority {
        Authority::generate("test", key, 100 * DAY).unwrap()
    }

    #[test]
    fn only_the_data_key_can_issue() {
        let (key, names) = (DataKey::of(&[1; 32]), ["n1".to_owned(), "10.0.0.1".to_owned()]);
        let authority = authority(&key);
        assert!(!String::from_utf8_lossy(&protocol::codec::encode(&authority)).contains("PRIVATE KEY"));
        assert_eq!(authority.issue(&key, &names, 100 * DAY).unwrap().names, names);
        assert!(matches!(authority.issue(&DataKey::of(&[2; 32]), &names, 100 * DAY), Err(TlsError::Sealed(_))));
    }

    #[test]
    fn the_stored_bytes_are_frozen() {
        let authority = Authority { certificate: "c".to_owned(), sealed_key: vec![7] };
        assert_eq!(hex::encode(protocol::codec::encode(&authority)), "01010000000000000063010000000000000007");
    }
}
