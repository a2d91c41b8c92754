//! Certificates from the cluster's CA for the host names under the apps domain.

use std::{collections::HashMap, fmt, sync::Arc};

use parking_lot::Mutex;
use whisp_cluster::data_key::DataKey;

use crate::{authority::Authority, certificate::Certificate};

/// Clients choose the names, so the cache is bounded. A miss costs about as much as the handshake.
const MAX_CACHED: usize = 256;

/// The wildcard for the hosts under `domain`. `None` for a single label, such as `localhost`: OpenSSL, rustls and
/// browsers reject that wildcard.
pub(crate) fn wildcard(domain: &str) -> Option<String> {
    domain.contains('.').then(|| format!("*.{domain}"))
}

/// Issues a certificate for each host that a client asks for, where no wildcard can cover them.
pub(crate) struct OnDemand {
    authority: Authority,
    key: DataKey,
    issued: Mutex<HashMap<String, Certificate>>,
}

impl OnDemand {
    pub fn new(authority: Authority, key: DataKey) -> Arc<Self> {
        Arc::new(Self { authority, key, issued: Mutex::default() })
    }

    pub fn get(&self, host: &str, now: i64) -> Option<Certificate> {
        if let Some(cached) = self.issued.lock().get(host).filter(|cached| cached.is_fresh(now)) {
            return Some(cached.clone());
        }
        let issued = self.authority.issue(&self.key, &[host.to_owned()], now);
        let issued = issued.inspect_err(|error| tracing::warn!(host, %error, "failed to issue a certificate"));
        let (issued, mut cache) = (issued.ok()?, self.issued.lock());
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.insert(host.to_owned(), issued.clone());
        Some(issued)
    }
}

impl fmt::Debug for OnDemand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OnDemand").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::tests::authority;

    #[test]
    fn certificates_are_reused_until_due_and_their_number_is_bounded() {
        let key = DataKey::of(&[1; 32]);
        let issuer = OnDemand::new(authority(&key), key);
        let first = issuer.get("a.localhost", 10_000_000).unwrap();
        assert_eq!(first.names, ["a.localhost"]);
        assert!(Arc::ptr_eq(&issuer.get("a.localhost", first.renew_at() - 1).unwrap().key, &first.key));
        assert!(issuer.get("a.localhost", first.renew_at()).unwrap().not_after > first.not_after);
        for number in 0..MAX_CACHED {
            issuer.get(&format!("{number}.localhost"), 10_000_000).unwrap();
        }
        assert!(issuer.issued.lock().len() <= MAX_CACHED);
    }
}
