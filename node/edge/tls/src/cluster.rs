//! Access to the replicated state that certificates depend on.

use std::{sync::Arc, time::Duration};

use protocol::{
    command::MetaKey,
    document::{Document, Table},
    level::FeatureLevel,
};
use raft_store::{MetaChange, StoreError};
use tokio::sync::watch;
use whisp_cluster::{data_key::DataKey, documents::Versioned, raft::Groups};

use crate::{ExternalAccount, TlsConfig, TlsError, TlsOptions, served::Served};

/// Timers stop while a machine is suspended, so the wall clock is read again at least this often.
pub(crate) const MAX_SLEEP: Duration = Duration::from_secs(3600);
/// Delay after the cluster was unavailable.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct Cluster {
    pub config: Arc<TlsConfig>,
    pub certificates_per_week: u32,
    pub external_account: Option<ExternalAccount>,
    pub groups: Groups,
    pub key: DataKey,
    pub served: Arc<Served>,
    changes: watch::Receiver<()>,
}

impl Cluster {
    pub fn new(config: TlsConfig, options: TlsOptions, groups: Groups, key: DataKey, served: Arc<Served>) -> Self {
        let (changes, observer) = (served.changed.subscribe(), Arc::clone(&served));
        groups.observe_meta(move |applied| {
            if applied.iter().any(|change| affects_certificates(change, &observer)) {
                observer.changed.send_replace(());
            }
        });
        let TlsOptions { certificates_per_week, external_account, .. } = options;
        Self { config: Arc::new(config), certificates_per_week, external_account, groups, key, served, changes }
    }

    /// Waits for `delay`, or for a change since the previous call.
    pub async fn wait(&mut self, delay: Duration) {
        // `served` holds the sender, so the channel never closes.
        let _ = tokio::time::timeout(delay.min(MAX_SLEEP), self.changes.changed()).await;
    }
}

fn affects_certificates(change: &MetaChange, served: &Served) -> bool {
    match change {
        MetaChange::Put { key, .. } | MetaChange::Deleted(key) => match key {
            MetaKey::Document(Table::APP_HOSTS, _) => *served.orders_labels,
            MetaKey::Document(table, _) => {
                [Table::DOMAINS, Table::TLS_AUTHORITY, Table::ACME_CERTIFICATES, Table::ACME_RATE_LIMITS]
                    .contains(table)
            }
            MetaKey::Setting(name) => name == FeatureLevel::SETTING,
            _ => false,
        },
        MetaChange::Reset => true,
        MetaChange::SessionOpened(_) | MetaChange::SessionExpired(_) => false,
    }
}

/// Runs a read of the local replica on the blocking pool.
pub(crate) async fn read<T: Send + 'static>(
    groups: &Groups,
    read: impl FnOnce(&Groups) -> Result<T, TlsError> + Send + 'static,
) -> Result<T, TlsError> {
    let groups = groups.clone();
    let task = tokio::task::spawn_blocking(move || read(&groups));
    task.await.map_err(|error| StoreError::Failed(format!("read task failed: {error}")))?
}

pub(crate) async fn document<D: Document + Send + 'static>(
    groups: &Groups,
    key: &str,
) -> Result<Option<Versioned<D>>, TlsError> {
    let key = key.to_owned();
    read(groups, move |groups| Ok(groups.document(&key)?)).await
}

/// Stores `value` unless `key` exists, and returns whichever value the cluster keeps.
pub(crate) async fn insert<D: Document + Send + 'static>(groups: &Groups, key: &str, value: D) -> Result<D, TlsError> {
    if groups.write_if(vec![D::unchanged(key, None)], vec![value.put(key)]).await?.is_some() {
        return Ok(value);
    }
    groups.up_to_date(whisp_cluster::raft::PROPOSE_TIMEOUT).await?;
    Ok(document(groups, key).await?.ok_or(TlsError::Contended)?.value)
}

/// The time from `now` until `due`, which may have passed.
pub(crate) fn delay_until(due: i64, now: i64) -> Duration {
    Duration::from_secs(due.saturating_sub(now).max(0).cast_unsigned())
}
