//! `whisp limits quota`.

use url::form_urlencoded::byte_serialize;
use whisp_base::units::HumanSize;

use crate::{
    admin::{
        OfNamespace,
        quotas::{QuotaReport, SetQuota},
    },
    cli::{CliError, Target, client, print},
};

#[derive(Debug, clap::Args)]
pub struct Quota {
    /// The namespace
    namespace: String,
    /// Maximum number of actions, packages, triggers and rules together
    #[arg(long, value_name = "N")]
    entities: Option<u64>,
    /// Maximum size of the entities with their code and earlier versions, such as "500 MB"
    #[arg(long, value_name = "SIZE")]
    storage: Option<HumanSize>,
    /// Remove both quotas
    #[arg(long, conflicts_with_all = ["entities", "storage"])]
    delete: bool,
    #[command(flatten)]
    target: Target,
}

impl Quota {
    pub fn run(self) -> Result<(), CliError> {
        let Self { namespace, entities, storage, delete, target } = self;
        let report: QuotaReport = if delete {
            client::post(&target, "/quotas/delete", &OfNamespace { namespace })?
        } else if entities.is_some() || storage.is_some() {
            let bytes = storage.map(|HumanSize(size)| size.bytes());
            client::post(&target, "/quotas/set", &SetQuota { namespace, entities, bytes })?
        } else {
            let namespace: String = byte_serialize(namespace.as_bytes()).collect();
            client::get(&target, &format!("/quotas?namespace={namespace}"))?
        };
        let line = |name: &str, used: u64, limit: Option<u64>| match limit {
            None => format!("{name}: {used} (no quota)\n"),
            Some(limit) if used > limit => format!("{name}: {used} of {limit} (over the quota)\n"),
            Some(limit) => format!("{name}: {used} of {limit}\n"),
        };
        let QuotaReport { quota, used, .. } = &report;
        let lines = [line("entities", used.entities, quota.entities), line("bytes", used.bytes, quota.bytes)];
        print(&target, &lines.concat(), &report)
    }
}
