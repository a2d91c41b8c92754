//! ACME's replicated state, and the backoff of orders. Times are seconds since the Unix epoch.

use std::{collections::BTreeMap, time::Duration};

use protocol::document::{Document, Table};
use serde::{Deserialize, Serialize};
use whisp_base::backoff::Backoff;
use whisp_cluster::{data_key::DataKey, documents::Versioned, raft::Groups};

use crate::{
    AcmeConfig, ExternalAccount, Source, TlsError,
    certificate::{Certificate, format_time},
    cluster::read,
};

/// How long a node has the sole right to order for a domain. Longer than an order and the writes after it.
pub(super) const LEASE: i64 = 180;
/// The delay after a first failure. Doubling it allows five attempts in the first hour, which is Let's Encrypt's limit.
const FIRST_BACKOFF: i64 = 120;
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(FIRST_BACKOFF as u64), Duration::from_secs(6 * 3600));
/// After this many failures, a name is tried daily. Let's Encrypt pauses a name that keeps failing more often.
const DAILY_AFTER: u32 = 100;
/// The period of Let's Encrypt's longest rate limit.
const MAX_RETRY_AFTER: i64 = 7 * 86_400;
/// The stored cause of a failure is cut to this many characters.
const MAX_ERROR: usize = 1000;
const KEY_SEALED_AS: &str = "key of an ACME certificate";

/// The cluster's account at one CA. Key: [`account_key`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredAccount {
    /// instant-acme's `AccountCredentials` as JSON.
    pub sealed_credentials: Vec<u8>,
}

/// A pending HTTP-01 challenge. Key: its token.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Challenge {
    pub response: String,
    pub expires: i64,
}

/// The certificate of one domain from one CA, and its next order. Key: [`key_at_ca`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DomainState {
    pub issued: Option<Issued>,
    /// When any node may begin an order: at renewal, after a backoff, or when the lease of an order ends.
    pub next_order: i64,
    /// A node began an order and has not stored its outcome.
    pub is_leased: bool,
    /// Failed orders since the last success.
    pub failures: u32,
    pub last_error: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(Default))]
pub(crate) struct Issued {
    /// PEM.
    pub chain: String,
    sealed_key: Vec<u8>,
    not_after: i64,
}

impl Document for StoredAccount {
    const TABLE: Table = Table::ACME_ACCOUNTS;
}

impl Document for Challenge {
    const TABLE: Table = Table::ACME_CHALLENGES;
}

impl Document for DomainState {
    const TABLE: Table = Table::ACME_CERTIFICATES;
}

/// Another contact address or external account gets another account.
pub(super) fn account_key(acme: &AcmeConfig, external: Option<&ExternalAccount>) -> String {
    let binding = external.map(|external| format!(" {}", external.key_id)).unwrap_or_default();
    format!("{} {}{binding}", acme.directory, acme.email.as_deref().unwrap_or_default())
}

/// The key includes the CA, so that changing it orders new certificates and nodes that disagree on it do not compete.
pub(super) fn key_at_ca(acme: &AcmeConfig, name: &str) -> String {
    format!("{} {name}", acme.directory)
}

/// The documents of the configured CA, by the name that [`key_at_ca`] got.
pub(super) async fn at_ca<D: Document + Send + 'static>(
    groups: &Groups,
    acme: &AcmeConfig,
) -> Result<BTreeMap<String, Versioned<D>>, TlsError> {
    let prefix = key_at_ca(acme, "");
    read(groups, move |groups| {
        let documents = groups.documents::<D>(&prefix)?.into_iter();
        Ok(documents.map(|(key, document)| (key[prefix.len()..].to_owned(), document)).collect())
    })
    .await
}

impl Issued {
    pub fn certificate(&self, data_key: &DataKey) -> Result<Certificate, TlsError> {
        let key = data_key.unseal(KEY_SEALED_AS, &self.sealed_key).ok_or(TlsError::Sealed(KEY_SEALED_AS))?;
        Certificate::from_pem(Source::Acme, self.chain.as_bytes(), key.as_bytes())
    }
}

impl DomainState {
    /// The state after an order succeeded.
    ///
    /// # Errors
    /// The CA's certificate is unusable.
    pub(super) fn issued(
        domain: &str,
        chain: String,
        key: &str,
        data_key: &DataKey,
        now: i64,
    ) -> Result<Self, TlsError> {
        let certificate = Certificate::from_pem(Source::Acme, chain.as_bytes(), key.as_bytes())?;
        if !certificate.covers(domain) || certificate.not_after <= now {
            return Err(TlsError::Order(
                "the CA sent a certificate that has expired or is for another name".to_owned(),
            ));
        }
        let not_after = certificate.not_after;
        // A backdated certificate may be due at once, which must not cause a loop of orders.
        let next_order = certificate.renew_at().max(now + (not_after - now) / 2 + 1);
        let issued = Issued { chain, sealed_key: data_key.seal(KEY_SEALED_AS, key), not_after };
        Ok(Self { issued: Some(issued), next_order, ..Self::default() })
    }

    pub(super) fn leased(self, now: i64) -> Self {
        Self { next_order: now + LEASE, is_leased: true, ..self }
    }

    /// The state after an order failed. The previous certificate stays. The CA's `retry_after` replaces the backoff.
    pub(super) fn failed(self, error: &str, retry_after: Option<Duration>, now: i64) -> Self {
        let backoff = match retry_after {
            Some(delay) => i64::try_from(delay.as_secs()).unwrap_or(i64::MAX).clamp(FIRST_BACKOFF, MAX_RETRY_AFTER),
            None if self.failures >= DAILY_AFTER => 86_400,
            None => BACKOFF.delay_after(self.failures + 1).as_secs() as i64,
        };
        let error = error.chars().take(MAX_ERROR).map(|c| if c.is_control() { ' ' } else { c }).collect();
        let failures = self.failures.saturating_add(1);
        Self { next_order: now + backoff, is_leased: false, failures, last_error: Some(error), issued: self.issued }
    }

    /// Whether the certificate has expired and no node has ordered for a day, so that none wants the domain.
    pub(super) fn is_abandoned(&self, now: i64) -> bool {
        self.issued.as_ref().is_none_or(|issued| issued.not_after < now) && self.next_order + 86_400 < now
    }

    pub fn problem(&self, domain: &str, next_attempt: i64) -> Option<String> {
        let error = self.last_error.as_ref()?;
        let next = format_time(next_attempt);
        Some(format!(
            "the ACME order for {domain} failed: {error}; next attempt by {next}, or run `whisp tls renew {domain}`"
        ))
    }
}

#[cfg(test)]
mod tests {
    use protocol::codec::encode;

    use super::*;
    use crate::certificate::tests::pem;

    #[test]
    fn failures_back_off_and_keep_the_certificate() {
        let (data_key, (chain, key)) = (DataKey::of(&[1; 32]), pem(&["a.test"], 10_000));
        let issued = |domain, now| DomainState::issued(domain, chain.clone(), &key, &data_key, now);
        assert!(issued("b.test", 1000).is_err() && issued("a.test", 10_000).is_err());
        assert_eq!(issued("a.test", 9000).unwrap().next_order, 9501);
        let mut state = issued("a.test", 1000).unwrap();
        assert_eq!((state.next_order, state.problem("a.test", 0)), (7000, None));

        let mut delays = Vec::new();
        for _ in 0..70 {
            state = state.leased(0).failed("no\nway", None, 0);
            delays.push(state.next_order);
        }
        assert_eq!(delays[..9], [120, 240, 480, 960, 1920, 3840, 7680, 15_360, 21_600]);
        assert_eq!(delays[69], 21_600);
        assert_eq!(DomainState { failures: 100, ..state.clone() }.failed("", None, 0).next_order, 86_400);
        let requested = |seconds| state.clone().failed("", Some(Duration::from_secs(seconds)), 0).next_order;
        assert_eq!([0, 600, 86_400, u64::MAX].map(requested), [120, 600, 86_400, 604_800]);
        assert!(state.problem("a.test", 0).unwrap().contains("failed: no way;"));
        assert!(!state.is_abandoned(21_600 + 86_400) && state.is_abandoned(21_601 + 86_400));
        assert_eq!(state.issued.unwrap().certificate(&data_key).unwrap().names, ["a.test"]);
    }

    #[test]
    fn the_stored_bytes_are_frozen() {
        assert_eq!(hex::encode(encode(&StoredAccount { sealed_credentials: vec![7] })), "01010000000000000007");
        let challenge = Challenge { response: "r".to_owned(), expires: 2 };
        assert_eq!(hex::encode(encode(&challenge)), "010100000000000000720200000000000000");
        let state = DomainState {
            issued: Some(Issued { chain: "c".to_owned(), sealed_key: vec![7], not_after: 2 }),
            next_order: 3,
            is_leased: true,
            failures: 4,
            last_error: Some("e".to_owned()),
        };
        let fields = "01 01 010000000000000063 010000000000000007 0200000000000000 0300000000000000 01 04000000 01 \
                      010000000000000065";
        assert_eq!(hex::encode(encode(&state)), fields.replace(' ', ""));
    }
}
