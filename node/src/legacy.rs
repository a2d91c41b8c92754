//! Migrates data below [`FeatureLevel::OLDEST_SERVED`] while a node starts. [`whisp_cluster::migration`] has the protocol.

mod effects;
mod removals;
mod rollback_copy;

use std::{io, path::PathBuf, sync::Arc};

use protocol::{command::Condition, level::FeatureLevel};
use whisp_base::task::{self, boxed};
use whisp_cluster::{
    migration::{self, MigrationError, Steps},
    raft::Groups,
};

use self::{effects::Effects, removals::RemovalServer};
pub(crate) use self::{
    removals::SOCKET as REMOVAL_SOCKET,
    rollback_copy::{CopyError, RollbackCopy},
};
use crate::{admin::problems::startup::MigrationWaits, config::NodeConfig};

pub(crate) struct Migration {
    groups: Groups,
    data_dir: PathBuf,
    /// The domain below which this node would order certificates for the labels of apps.
    certified_domain: Option<String>,
    waits: MigrationWaits,
}

impl Migration {
    pub fn new(config: &Arc<NodeConfig>, groups: &Groups, waits: MigrationWaits) -> Self {
        let acme = config.tls.as_ref().and_then(|tls| tls.certificates.acme.as_ref());
        let is_certified = acme.is_some_and(|acme| whisp_tls::are_labels_certifiable(acme, &config.apps_domain));
        let certified_domain = is_certified.then(|| config.apps_domain.clone());
        Self { groups: groups.clone(), data_dir: config.data_dir.clone(), certified_domain, waits }
    }

    /// Lets the operator remove a dead member, if a migration may be due. Runs on an actix system.
    pub fn serve_removals(&self) -> io::Result<Option<RemovalServer>> {
        let may_be_due = !self.groups.has_level(FeatureLevel::OLDEST_SERVED);
        may_be_due.then(|| RemovalServer::start(&self.data_dir, self.groups.clone())).transpose()
    }

    /// Returns at once if the cluster has a level that is served.
    pub async fn run(self) -> Result<(), MigrationError> {
        let outcome = migration::run(&self.groups, &self).await;
        // The older release will run on. After any other error, the copy stays from the same moment as those of the peers.
        if matches!(outcome, Err(MigrationError::OlderRelease(_))) {
            RollbackCopy::of(&self.data_dir).discard_unless_reviewed();
        }
        outcome
    }

    async fn effects(&self, level: FeatureLevel) -> Result<Effects, MigrationError> {
        let meta = self.groups.store().meta();
        let effects = task::blocking(move || Effects::read(&meta, level)).await;
        effects.map_err(refused)?.map_err(refused)
    }
}

#[boxed]
impl Steps for Migration {
    async fn review(&self, level: FeatureLevel) -> Result<(), MigrationError> {
        if let Some(domain) = &self.certified_domain {
            effects::check_labels(&self.groups, level, domain)?;
        }
        let report = self.effects(level).await?.report();
        tracing::warn!(%level, report, "migrating the data to feature level {}", FeatureLevel::OLDEST_SERVED);
        let data_dir = self.data_dir.clone();
        task::blocking(move || RollbackCopy::of(&data_dir).add_report(&report)).await.map_err(refused)?.map_err(refused)
    }

    async fn adapt(&self, level: FeatureLevel, unfinished: Condition) -> Result<bool, MigrationError> {
        Ok(self.effects(level).await?.hold_back(&self.groups, unfinished).await?)
    }

    fn waits_for(&self, reasons: Vec<String>) {
        self.waits.set(reasons);
    }
}

fn refused(error: impl ToString) -> MigrationError {
    MigrationError::Refused(error.to_string())
}
