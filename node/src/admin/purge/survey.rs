//! Counts what a namespace has.

use std::ops::ControlFlow;

use protocol::{
    EntityName,
    cancel::ActiveQuery,
    command::MetaKey,
    document::Table,
    entity::Collection,
    level::Feature,
    peer::leader::{Found, Query, Which},
    usage::{EXTRA_RETENTION_DAYS, UsageQuery},
};
use raft_store::{MetaReader, StoreError};
use whisp_base::{clock, task};
use whisp_cluster::raft::ProposeError;
use whisp_entities::EntityError;
use whisp_gateway::{domains, hosts};
use whisp_invoke::activations::query::Activations;

use super::leftovers::{Kept, Leftovers};
use crate::admin::{AdminState, error::AdminError};

const DAY_SECONDS: u64 = 86_400;

/// In the order of their removal, in which every intermediate state is one that a user could have made.
pub(super) const COLLECTIONS: [(Collection, &str); 4] = [
    (Collection::Triggers, "triggers"),
    (Collection::Rules, "rules"),
    (Collection::Actions, "actions"),
    (Collection::Packages, "packages"),
];

/// Tables whose keys begin with `{namespace}/`, and whose documents nothing else refers to.
pub(super) const PLAIN_TABLES: [(Table, &str); 4] = [
    (Table::ROLE_KEYS, "role_keys"),
    (Table::KEY_USES, "key_use_records"),
    (Table::SECRETS, "secrets"),
    (Table::AUDIT, "audit_records"),
];

/// Tables with such keys whose documents go with an entity, or through the gateway.
const DEPENDENT_TABLES: [(Table, &str); 3] =
    [(Table::ARCHIVED_ACTIONS, "earlier_versions"), (Table::FEEDS, "feeds"), (Table::APIS, "apis")];

const LIMITS: &str = "limit_settings";
const QUOTAS: &str = "quota_settings";

pub(super) struct Survey {
    pub leftovers: Leftovers,
    /// Whether the deletion of a user was noted, as it is from feature level 3.
    had_user: bool,
}

pub(super) async fn everything(admin: &AdminState, namespace: &EntityName) -> Result<Leftovers, AdminError> {
    let mut survey = of_meta(admin, namespace).await?;
    Box::pin(survey.add_activity(admin)).await?;
    Ok(survey.leftovers)
}

/// What is stored in `meta`. The caller has brought this node up to date.
pub(super) async fn of_meta(admin: &AdminState, namespace: &EntityName) -> Result<Survey, AdminError> {
    let mut survey = read(admin, namespace, Survey::read).await?;
    let grants = domains::list(&admin.nodes.groups).await?;
    survey.removable("domains", grants.iter().filter(|(_, grant)| grant.namespace == *namespace).count() as u64);
    survey.removable("host_labels", host_names(admin, namespace).await?.len() as u64);
    Ok(survey)
}

pub(super) async fn host_names(admin: &AdminState, namespace: &EntityName) -> Result<Vec<String>, AdminError> {
    let claims = hosts::list(&admin.nodes.groups).await?.into_iter();
    Ok(claims.filter(|(_, claim)| claim.namespace == *namespace).map(|(host, _)| host).collect())
}

pub(super) fn all_active(namespace: &EntityName) -> ActiveQuery {
    ActiveQuery { namespace: namespace.clone(), id: None, name: None, limit: u32::MAX }
}

/// What an operator has set for the namespace.
pub(super) fn settings(namespace: &EntityName) -> [(MetaKey, &'static str); 3] {
    [
        (MetaKey::Limits(namespace.clone()), LIMITS),
        (MetaKey::EnforcedRates(namespace.clone()), LIMITS),
        (MetaKey::Document(Table::QUOTAS, namespace.to_string()), QUOTAS),
    ]
}

/// Runs `work` on the blocking pool.
pub(super) async fn read<T: Send + 'static>(
    admin: &AdminState,
    namespace: &EntityName,
    work: fn(&MetaReader, &EntityName) -> Result<T, EntityError>,
) -> Result<T, EntityError> {
    let (meta, namespace) = (admin.nodes.groups.store().meta(), namespace.clone());
    let outcome = task::blocking(move || work(&meta, &namespace)).await;
    outcome.map_err(|error| StoreError::Failed(format!("read task failed: {error}")))?
}

impl Survey {
    fn read(meta: &MetaReader, namespace: &EntityName) -> Result<Self, EntityError> {
        let prefix = format!("{namespace}/");
        // What the namespace's role keys share.
        let team = MetaKey::Document(Table::ROLE_KEYS, prefix.clone());
        let count = |table| {
            let mut count = 0;
            let visited = meta.visit_documents(table, &prefix, &mut |key, _| {
                count += u64::from(MetaKey::Document(table, key) != team);
                ControlFlow::Continue(())
            });
            visited.map(|()| count)
        };
        let leftovers = Leftovers { namespace: namespace.clone(), removable: Default::default(), kept: Vec::new() };
        let mut survey = Self { leftovers, had_user: count(Table::DELETED_USERS)? > 0 };
        for (collection, kind) in COLLECTIONS {
            survey.removable(kind, meta.count(namespace, collection, None)?);
        }
        for (table, kind) in PLAIN_TABLES.into_iter().chain(DEPENDENT_TABLES) {
            survey.removable(kind, count(table)?);
        }
        for (key, kind) in settings(namespace) {
            survey.removable(kind, meta.get(&key)?.is_some().into());
        }
        survey.removable("team_settings", meta.get(&team)?.is_some().into());
        let expires = "being released at the source, which is retried for up to 7 days";
        survey.kept("deleted_feeds", Some(count(Table::FEED_RELEASES)?), expires.to_owned());
        Ok(survey)
    }

    /// Adds what the namespace's shard and the nodes' log files hold. After a failure, what was found so far stays.
    pub async fn add_activity(&mut self, admin: &AdminState) -> Result<(), ProposeError> {
        let (groups, invoker, namespace) =
            (&admin.nodes.groups, &admin.nodes.invoker, self.leftovers.namespace.clone());
        let activations = Activations::new(groups.clone());
        if groups.require(Feature::Cancellation).is_ok() {
            let unfinished = activations.unfinished(all_active(&namespace)).await?;
            self.removable("unfinished_activations", unfinished.len() as u64);
        }
        self.removable("dead_letters", invoker.dead_letters().size(&namespace).await?.count);

        // Whole UTC days are deleted, so a record can be up to a day older than the retention.
        let days = admin.status.config.activations.retention.as_secs().div_ceil(DAY_SECONDS) + 1;
        let by_retention = format!("deleted within {days} days (activations.retention)");
        let records = activations.count(&namespace, Which::default()).await?;
        self.kept("activation_records", Some(records), by_retention.clone());

        let usage_days = days + u64::from(EXTRA_RETENTION_DAYS);
        if groups.require(Feature::Usage).is_ok() {
            let today = clock::unix_ms() / 1000 / DAY_SECONDS;
            let (first_day, last_day) = (today.saturating_sub(usage_days) as u32, today as u32);
            let query = UsageQuery { namespace: Some(namespace.clone()), first_day, last_day, after: None, limit: 1 };
            match groups.query(groups.shard_of(&namespace), Query::Usage(query)).await? {
                Found::Usage(rows) if rows.is_empty() => {}
                Found::Usage(_) => self.kept("usage_totals", None, format!("deleted within {usage_days} days")),
                _ => return Err(ProposeError::Fatal("unexpected reply to a usage query".to_owned())),
            }
        }
        // Apps and the notes of deleted users came with the same feature level.
        if self.had_user {
            let (found, unread) = invoker.search_app_logs(&namespace, None, "", 0..=u64::MAX, 1).await;
            if !found.lines.is_empty() {
                self.kept("app_logs", None, by_retention);
            } else if unread.is_some() || !found.missing_nodes.is_empty() {
                self.kept("app_logs", None, format!("not all could be searched; any that exist are {by_retention}"));
            }
        }
        Ok(())
    }

    /// False if there is only what an operator may have prepared for the namespace's first user.
    pub fn is_inheritance(&self) -> bool {
        let Leftovers { removable, kept, .. } = &self.leftovers;
        self.had_user || !kept.is_empty() || removable.keys().any(|kind| kind != LIMITS && kind != QUOTAS)
    }

    fn removable(&mut self, kind: &str, count: u64) {
        if count > 0 {
            self.leftovers.removable.insert(kind.to_owned(), count);
        }
    }

    fn kept(&mut self, kind: &str, count: Option<u64>, expires: String) {
        if count != Some(0) {
            self.leftovers.kept.push(Kept { kind: kind.to_owned(), count, expires });
        }
    }
}
