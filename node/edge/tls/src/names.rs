//! The host names that need a certificate of their own. They come from the configuration, grants and claims, and never
//! from a client's handshake.

use std::collections::BTreeMap;

use protocol::{EntityName, command::MetaKey, document::Document};
use whisp_gateway::{
    domains::Grant,
    hosts::{CLAIMS, Claim},
};

use crate::{
    AcmeConfig, TlsError,
    cluster::{Cluster, read},
    host_name,
};

/// Top-level domains that are reserved, or commonly used in private networks.
const PRIVATE_TLDS: [&str; 12] = [
    "alt",
    "arpa",
    "corp",
    "example",
    "home",
    "internal",
    "invalid",
    "lan",
    "local",
    "localdomain",
    "localhost",
    "test",
];

/// Why a name needs a certificate.
#[derive(Debug, Clone)]
pub(crate) enum NameOrigin {
    Configured,
    Granted { namespace: EntityName, key: MetaKey },
    Label { namespace: EntityName, key: MetaKey },
}

impl NameOrigin {
    pub fn namespace(&self) -> Option<&EntityName> {
        match self {
            Self::Configured => None,
            Self::Granted { namespace, .. } | Self::Label { namespace, .. } => Some(namespace),
        }
    }

    /// The key of the grant or the claim.
    pub fn key(&self) -> Option<&MetaKey> {
        match self {
            Self::Configured => None,
            Self::Granted { key, .. } | Self::Label { key, .. } => Some(key),
        }
    }
}

/// The configured domains, granted domains and claimed labels that the operator's certificates do not cover.
pub(crate) async fn wanted(cluster: &Cluster) -> Result<BTreeMap<String, NameOrigin>, TlsError> {
    let apps_domain = Option::clone(&cluster.served.apps_domain).filter(|_| *cluster.served.orders_labels);
    let mut names = read(&cluster.groups, move |groups| {
        let mut names = BTreeMap::new();
        if let Some(apps_domain) = apps_domain {
            for (key, claim) in groups.documents::<Claim>(CLAIMS)? {
                let label = &key[CLAIMS.len()..];
                if claim.value.action.is_some() && !label.contains('.') {
                    let origin = NameOrigin::Label { namespace: claim.value.namespace, key: Claim::meta_key(&key) };
                    names.insert(format!("{label}.{apps_domain}"), origin);
                }
            }
        }
        for (key, grant) in groups.documents::<Grant>("")? {
            let origin = NameOrigin::Granted { namespace: grant.value.namespace, key: Grant::meta_key(&key) };
            names.extend(host_name(&key).map(|name| (name, origin)));
        }
        Ok(names)
    })
    .await?;
    let configured = cluster.config.acme.iter().flat_map(|acme| &acme.domains);
    names.extend(configured.map(|name| (name.clone(), NameOrigin::Configured)));
    names.retain(|name, _| !cluster.served.is_covered_by_operator(name));
    Ok(names)
}

/// Whether the CA may certify `name`. A private CA certifies private names too.
pub(crate) fn is_certifiable(acme: &AcmeConfig, name: &str) -> bool {
    let is_public_ca = acme.directory.split('/').nth(2).is_some_and(|host| host.ends_with(".letsencrypt.org"));
    let is_public_name = name.contains('.') && !PRIVATE_TLDS.contains(&top_level_domain(name));
    is_public_name || !is_public_ca
}

pub fn are_labels_certifiable(acme: &AcmeConfig, apps_domain: &str) -> bool {
    top_level_domain(apps_domain) != "localhost" && is_certifiable(acme, apps_domain)
}

fn top_level_domain(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_private_ca_is_asked_for_private_names() {
        let cas = ["https://acme-v02.api.letsencrypt.org/directory", "https://ca.internal/directory"]
            .map(|url| AcmeConfig { directory: url.to_owned(), domains: Vec::new(), email: None, ca_file: None });
        for (domain, expected) in [
            ("example.app", [true, true]),
            ("test.example.app", [true, true]),
            ("apps.internal", [false, true]),
            ("home.arpa", [false, true]),
            ("intranet", [false, true]),
            ("localhost", [false, false]),
            ("apps.localhost", [false, false]),
        ] {
            assert_eq!(cas.each_ref().map(|acme| are_labels_certifiable(acme, domain)), expected, "{domain}");
        }
    }
}
