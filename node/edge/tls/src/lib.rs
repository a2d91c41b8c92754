//! Server certificates for the TLS listener.
//!
//! | module | job |
//! | --- | --- |
//! | `config` | the settings |
//! | `certificate` | a checked chain with its key, names and validity |
//! | `served` | the certificates in use, selection by SNI, status and metrics |
//! | `files` | the operator's certificates, reloaded when their files change |
//! | `authority` | the cluster's own CA |
//! | `apps` | its certificates for the hosts under the apps domain |
//! | `names` | the names that need a certificate of their own |
//! | `acme` | orders and renews certificates, once per cluster |
//! | `managed` | keeps ACME's certificates and those of the cluster's CA in use |
//! | `cluster` | the replicated state that `authority`, `acme` and `managed` share |

mod acme;
mod apps;
mod authority;
mod certificate;
mod cluster;
mod config;
mod error;
mod files;
mod managed;
mod names;
mod served;

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use rustls::{ServerConfig, crypto::ring::Ticketer};
use tokio::runtime::Handle;
pub use whisp_admin_api::{CertificateReport as Status, CertificateSource as Source, CertificateStatus};
use whisp_base::{background::loops, task::boxed};
use whisp_cluster::{data_key::DataKey, raft::Groups};
use whisp_public_api::bodies::apps::HostCertificate;

pub use self::{
    acme::challenge_response,
    authority::authority_certificate,
    config::{AcmeConfig, CertificateFiles, ExternalAccount, TlsConfig, TlsOptions, host_name},
    error::TlsError,
    names::are_labels_certifiable,
};
use self::{cluster::Cluster, files::Files, managed::Managed, served::Served};

/// A node's certificates. Cheap to clone.
#[derive(Clone)]
pub struct Certificates {
    cluster: Cluster,
    server_config: Arc<ServerConfig>,
}

impl Certificates {
    /// Loads or issues the first certificates. Tasks on `runtime` keep them current until `groups` stops.
    ///
    /// # Errors
    /// One of the operator's certificates is unusable. Other failures are retried and appear in [`Self::status`].
    #[boxed]
    pub async fn start(config: TlsConfig, groups: Groups, key: DataKey, runtime: &Handle) -> Result<Self, TlsError> {
        Self::start_with(config, TlsOptions::default(), groups, key, runtime).await
    }

    /// Replaces [`TlsOptions::apps_domain`].
    pub fn set_apps_domain(&self, domain: String) {
        self.cluster.served.set_apps_domain(Some(domain), self.cluster.config.acme.as_ref());
    }

    /// [`Self::start`], with `options`.
    ///
    /// # Errors
    /// As [`Self::start`].
    #[boxed]
    pub async fn start_with(
        config: TlsConfig,
        options: TlsOptions,
        groups: Groups,
        key: DataKey,
        runtime: &Handle,
    ) -> Result<Self, TlsError> {
        // instant-acme uses the process's default provider.
        whisp_egress::install_crypto_provider();
        let served = Arc::new(Served { has_acme: config.acme.is_some(), ..Served::default() });
        served.set_apps_domain(options.apps_domain.clone(), config.acme.as_ref());
        let files = Files::load(&config.files, Arc::clone(&served))?;
        if let Some(problem) = served.apps_problem() {
            tracing::warn!("{problem}");
        }
        let builder = ServerConfig::builder_with_provider(certificate::provider().into());
        let mut server_config =
            builder.with_safe_default_protocol_versions()?.with_no_client_auth().with_cert_resolver(served.clone());
        server_config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        // Tickets let clients resume sessions without state on the server.
        server_config.ticketer = Ticketer::new()?;

        let cluster = Cluster::new(config, options, groups, key, served);
        let stopped = cluster.groups.stopped();
        let mut managed = Managed::new(cluster.clone());
        managed.refresh().await;
        let spawn = |supervised| drop(runtime.spawn(stopped.clone().run_until_cancelled_owned(supervised)));
        spawn(loops::CERTIFICATES.supervise_with(managed, |managed| Box::pin(managed.run())));
        if !cluster.config.files.is_empty() {
            let files = Arc::new(Mutex::new(files));
            spawn(loops::CERTIFICATE_FILES.supervise(move || Files::watch(Arc::clone(&files))));
        }
        if let Some(acme) = cluster.config.acme.clone() {
            let cluster = cluster.clone();
            spawn(loops::ACME.supervise(move || acme::run(cluster.clone(), acme.clone())));
        }
        Ok(Self { cluster, server_config: Arc::new(server_config) })
    }

    /// The listener's configuration, which always selects from the current certificates.
    pub fn server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.server_config)
    }

    pub fn status(&self) -> Status {
        self.cluster.served.status(certificate::now())
    }

    /// Whether `host` is served with an unexpired certificate from a file or from ACME.
    pub fn has_public_certificate(&self, host: &str) -> bool {
        self.cluster.served.has_public_certificate(host, certificate::now())
    }

    /// The certificate of a claimed label's full name or a granted domain. `None` if no public one is to be expected.
    pub fn of_host(&self, host: &str) -> Option<HostCertificate> {
        let served = &self.cluster.served;
        if self.has_public_certificate(host) {
            return Some(HostCertificate::Ready);
        }
        if served.is_covered_by_operator(host) {
            return Some(HostCertificate::Delayed { cause: "its certificate file has expired".to_owned() });
        }
        let managed = served.managed.read();
        if let Some(cause) = managed.delays.get(host) {
            return Some(HostCertificate::Delayed { cause: cause.clone() });
        }
        if !served.is_label(host) || managed.by_domain.contains_key(host) {
            return served.has_acme.then_some(HostCertificate::Pending);
        }
        served.orders_labels.then_some(HostCertificate::Pending)
    }

    /// A host name whose certificate clients can be expected to trust without setup.
    pub fn public_name(&self) -> Option<String> {
        let ordered = self.cluster.config.acme.as_ref().and_then(|acme| acme.domains.first().cloned());
        self.cluster.served.operator_name().or(ordered)
    }

    /// Has the ACME certificate of `domain` ordered now, regardless of its expiry and of earlier failures.
    ///
    /// # Errors
    /// ACME is off or does not manage `domain`, an order is in progress or would exceed a rate limit, or
    /// the cluster is unavailable.
    #[boxed]
    pub async fn renew(&self, domain: &str) -> Result<(), TlsError> {
        Box::pin(acme::request_renewal(&self.cluster, domain)).await
    }

    pub fn register_metrics(&self, registry: &mut Registry) {
        registry.register_collector(Box::new(served::Metrics(Arc::clone(&self.cluster.served))));
    }
}
