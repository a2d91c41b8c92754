//! The certificates in use: selection by SNI, and what the operator is told about them.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    sync::Arc,
};

use parking_lot::RwLock;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::gauge::ConstGauge,
};
use rustls::{
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use tokio::sync::watch;
use whisp_base::{live::LiveSetting, metrics::list};

use crate::{
    AcmeConfig, CertificateStatus, Source, Status,
    apps::{self, OnDemand},
    certificate::{Certificate, format_time, now},
    names::are_labels_certifiable,
};

/// A certificate is reported as about to expire in the last tenth of its lifetime, but no earlier than this.
const MAX_EXPIRY_WARNING: i64 = 14 * 86_400;

/// The operator's certificates, in the configured order.
#[derive(Debug, Clone, Default)]
pub(crate) struct FileSet {
    pub certificates: Vec<Certificate>,
    pub problems: Vec<String>,
}

/// The certificates that the cluster provides.
#[derive(Debug, Clone, Default)]
pub(crate) struct ManagedSet {
    /// From ACME or, until that succeeds, from the cluster's CA.
    pub by_domain: BTreeMap<String, Certificate>,
    /// From the cluster's CA, for this node's own names and addresses.
    pub node: Option<Certificate>,
    /// From the cluster's CA, the wildcard of the apps domain.
    pub apps: Option<Certificate>,
    /// Instead of `apps`, for an apps domain that can have no wildcard.
    pub on_demand: Option<Arc<OnDemand>>,
    /// By name, why ACME has failed or has to wait. Names whose order is in progress are left out.
    pub delays: BTreeMap<String, String>,
    pub problems: Vec<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Served {
    pub files: RwLock<FileSet>,
    pub managed: RwLock<ManagedSet>,
    pub apps_domain: LiveSetting<Option<String>>,
    pub has_acme: bool,
    /// Whether ACME can certify the labels under `apps_domain`.
    pub orders_labels: LiveSetting<bool>,
    /// Wakes the tasks that order and load certificates.
    pub changed: watch::Sender<()>,
}

impl Served {
    pub fn set_apps_domain(&self, domain: Option<String>, acme: Option<&AcmeConfig>) {
        let labels = acme.zip(domain.as_ref());
        self.orders_labels.set(labels.is_some_and(|(acme, domain)| are_labels_certifiable(acme, domain)));
        if self.apps_domain.set(domain) {
            self.changed.send_replace(());
        }
    }

    /// The certificate for a client that asked for `host`. Clients that connect to an address name no host.
    fn select(&self, host: Option<&str>, now: i64) -> Option<Arc<CertifiedKey>> {
        let (files, managed) = (self.files.read(), self.managed.read());
        let for_host = host.and_then(|host| {
            let of_operator = files.certificates.iter().filter(|certificate| certificate.covers(host));
            let managed_one = managed.by_domain.get(host).or(managed.node.as_ref().filter(|node| node.covers(host)));
            // An expired certificate tells the client more than one from a CA that it does not know.
            of_operator.clone().find(|it| it.not_after >= now).or_else(|| of_operator.clone().next()).or(managed_one)
        });
        let for_app =
            host.filter(|host| for_host.is_none() && self.is_label(host)).and_then(|host| match &managed.on_demand {
                Some(on_demand) => on_demand.get(host, now),
                None => managed.apps.clone(),
            });
        let selected = for_host.or(for_app.as_ref()).or(files.certificates.first()).or(managed.node.as_ref());
        selected.map(|certificate| Arc::clone(&certificate.key))
    }

    pub fn is_label(&self, host: &str) -> bool {
        host.split_once('.').is_some_and(|(_, parent)| Some(parent) == self.apps_domain.as_deref())
    }

    pub fn set_files(&self, new: FileSet) {
        let mut files = self.files.write();
        let has_other_names =
            !files.certificates.iter().map(|it| &it.names).eq(new.certificates.iter().map(|it| &it.names));
        *files = new;
        if has_other_names {
            self.changed.send_replace(());
        }
    }

    /// Whether `host` is served with an unexpired certificate from a file or from ACME.
    pub fn has_public_certificate(&self, host: &str, now: i64) -> bool {
        let from_files =
            self.files.read().certificates.iter().filter(|it| it.covers(host)).map(|it| it.not_after).max();
        let from_acme =
            || self.managed.read().by_domain.get(host).filter(|it| it.source == Source::Acme).map(|it| it.not_after);
        from_files.or_else(from_acme).is_some_and(|not_after| not_after >= now)
    }

    pub fn is_covered_by_operator(&self, host: &str) -> bool {
        self.files.read().certificates.iter().any(|certificate| certificate.covers(host))
    }

    /// An operator with neither certificate files nor ACME relies on the cluster's CA on purpose.
    pub fn apps_problem(&self) -> Option<String> {
        let wildcard = apps::wildcard(self.apps_domain.as_ref()?)?;
        let has_others = self.has_acme || !self.files.read().certificates.is_empty();
        (has_others && !*self.orders_labels && !self.is_covered_by_operator(&wildcard)).then(|| {
            format!(
                "no certificate file covers {wildcard} (http.apps_domain), so apps get a certificate from the cluster's \
                 CA, which browsers do not trust; add one to tls.certificates, or use tls.acme with a public domain"
            )
        })
    }

    /// The first name in the operator's certificates that is not a wildcard.
    pub fn operator_name(&self) -> Option<String> {
        let files = self.files.read();
        files.certificates.iter().flat_map(|certificate| &certificate.names).find_map(|name| crate::host_name(name))
    }

    pub fn status(&self, now: i64) -> Status {
        let mut problems = self.files.read().problems.clone();
        problems.extend_from_slice(&self.managed.read().problems);
        problems.extend(self.apps_problem());
        let certificates = self.all();
        problems.extend(certificates.iter().filter_map(|certificate| expiry_problem(certificate, now)));
        let describe = |it: Certificate| CertificateStatus {
            source: it.source,
            expires: format_time(it.not_after),
            names: it.names,
        };
        Status { certificates: certificates.into_iter().map(describe).collect(), problems }
    }

    fn all(&self) -> Vec<Certificate> {
        let (files, managed) = (self.files.read(), self.managed.read());
        let of_cluster = managed.by_domain.values().chain(&managed.node).chain(&managed.apps);
        files.certificates.iter().chain(of_cluster).cloned().collect()
    }
}

pub(crate) fn expiry_problem(certificate: &Certificate, now: i64) -> Option<String> {
    let expires_soon = certificate.not_after - now < (certificate.lifetime() / 10).min(MAX_EXPIRY_WARNING);
    let fault = certificate.validity_fault(now);
    let fault = fault.or_else(|| expires_soon.then(|| format!("expires at {}", format_time(certificate.not_after))))?;
    Some(format!("the certificate of {} {fault}", certificate.names[0]))
}

impl ResolvesServerCert for Served {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // rustls has already converted the name to lower case.
        self.select(hello.server_name().map(|host| host.trim_end_matches('.')), now())
    }
}

#[derive(Debug)]
pub(crate) struct Metrics(pub Arc<Served>);

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let problems = self.0.status(now()).problems.len();
        ConstGauge::new(problems as i64).encode(list::TLS_PROBLEMS.encode(&mut encoder)?)?;
        let (certificates, mut seen) = (self.0.all(), HashSet::new());
        let labelled =
            certificates.iter().map(|it| ([("source", it.source.as_str()), ("name", it.names[0].as_str())], it));
        // Duplicate series would fail the whole scrape.
        let series: Vec<_> = labelled.filter(|(labels, _)| seen.insert(*labels)).collect();
        let mut expiry = list::TLS_EXPIRY.encode(&mut encoder)?;
        for (labels, certificate) in &series {
            ConstGauge::new(certificate.not_after).encode(expiry.encode_family(labels)?)?;
        }
        let mut lifetime = list::TLS_LIFETIME.encode(&mut encoder)?;
        for (labels, certificate) in &series {
            ConstGauge::new(certificate.lifetime()).encode(lifetime.encode_family(labels)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificate::tests::certificate;

    #[test]
    fn the_host_name_selects_the_certificate() {
        let served = Served::default();
        assert!(served.select(Some("a.test"), 2000).is_none());
        let [first, wildcard, newer] = [(&["a.test"], 9000), (&["*.b.test"], 3000), (&["x.b.test"], 9000)]
            .map(|(names, not_after)| certificate(Source::File, names, not_after));
        let ordered = certificate(Source::Acme, &["c.test"], 9000);
        let node = certificate(Source::ClusterCa, &["n1", "a.test", "c.test"], 9000);
        let is = |host, now, expected: &Certificate| Arc::ptr_eq(&served.select(host, now).unwrap(), &expected.key);

        let by_domain = [("c.test".to_owned(), ordered.clone())].into();
        *served.managed.write() = ManagedSet { by_domain, node: Some(node.clone()), ..ManagedSet::default() };
        assert!(is(None, 2000, &node) && is(Some("other.test"), 2000, &node) && is(Some("c.test"), 2000, &ordered));

        served.files.write().certificates = vec![first.clone(), wildcard.clone(), newer.clone()];
        assert!(is(None, 2000, &first) && is(Some("other.test"), 2000, &first) && is(Some("a.test"), 2000, &first));
        assert!(is(Some("n1"), 2000, &node) && is(Some("c.test"), 2000, &ordered));
        assert!(is(Some("x.b.test"), 2000, &wildcard) && is(Some("x.b.test"), 4000, &newer));
        assert!(is(Some("y.b.test"), 4000, &wildcard));
    }

    #[test]
    fn apps_get_the_clusters_wildcard_and_a_warning_until_a_file_covers_them() {
        let served = Served { apps_domain: Some("apps.test".to_owned()).into(), ..Served::default() };
        let [node, own] =
            [["api.apps.test"], ["*.apps.test"]].map(|names| certificate(Source::ClusterCa, &names, 9000));
        let [other, wildcard] = [["a.apps.test"], ["*.apps.test"]].map(|names| certificate(Source::File, &names, 9000));
        let is = |host, expected: &Certificate| Arc::ptr_eq(&served.select(Some(host), 2000).unwrap(), &expected.key);
        *served.managed.write() =
            ManagedSet { node: Some(node.clone()), apps: Some(own.clone()), ..Default::default() };
        assert!(is("shop.apps.test", &own) && is("api.apps.test", &node) && is("a.shop.apps.test", &node));
        assert_eq!(served.status(2000).problems, [""; 0]);

        served.files.write().certificates.push(other.clone());
        assert!(is("shop.apps.test", &own) && is("a.apps.test", &other));
        assert!(served.status(2000).problems[0].starts_with("no certificate file covers *.apps.test"));

        served.files.write().certificates.push(wildcard.clone());
        assert!(is("shop.apps.test", &wildcard));
        assert_eq!(served.status(2000).problems, [""; 0]);
    }

    #[test]
    fn only_unexpired_certificates_from_files_and_acme_are_public() {
        let served = Served::default();
        let changes = served.changed.subscribe();
        served.set_files(FileSet::default());
        assert!(!changes.has_changed().unwrap());
        served.set_files(FileSet {
            certificates: vec![certificate(Source::File, &["*.a.test"], 3000)],
            problems: Vec::new(),
        });
        assert!(changes.has_changed().unwrap());
        for (source, name) in [(Source::Acme, "b.test"), (Source::ClusterCa, "c.test")] {
            served.managed.write().by_domain.insert(name.to_owned(), certificate(source, &[name], 3000));
        }
        let at = |now| ["x.a.test", "b.test", "c.test", "d.test"].map(|host| served.has_public_certificate(host, now));
        assert_eq!([at(3000), at(3001)], [[true, true, false, false], [false; 4]]);
    }

    #[test]
    fn expiry_is_announced() {
        let served = Served::default();
        served.files.write().certificates = vec![certificate(Source::File, &["a.test"], 2000)];
        assert_eq!(served.status(1900).problems, [""; 0]);
        assert_eq!(served.status(1901).problems, ["the certificate of a.test expires at 1970-01-01T00:33:20Z"]);
        assert_eq!(served.status(2001).problems, ["the certificate of a.test expired at 1970-01-01T00:33:20Z"]);
    }
}
