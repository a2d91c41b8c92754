//! Counts what a namespace has.

use std::ops::ControlFlow;

use protocol::{
    EntityName,
    cancel::ActiveQuery,
    command::MetaKey,
    document::{Document, Table},
    entity::Collection,
    identity::UserDeletion,
    peer::leader::{Found, Query, Which},
    purge::Remainder,
};
use raft_store::{MetaReader, StoreError};
use whisp_admin_api::{Kept, Leftovers};
use whisp_base::task;
use whisp_cluster::raft::ProposeError;
use whisp_entities::{EntityError, quotas::WorkerQuota};
use whisp_gateway::{domains, hosts};
use whisp_invoke::{DelayedCalls, MemberAnswer};
use whisp_records::activations::query::Activations;

use super::{
    containers, markers,
    nodes::{self, Counts, Step},
    unexpected,
};
use crate::admin::{AdminState, error::AdminError};

/// In the order of their removal, in which every intermediate state is one that a user could have made.
pub(super) const COLLECTIONS: [(Collection, &str); 4] = [
    (Collection::Triggers, "triggers"),
    (Collection::Rules, "rules"),
    (Collection::Actions, "actions"),
    (Collection::Packages, "packages"),
];

/// Tables whose keys begin with `{namespace}/`, and whose documents nothing else refers to.
pub(super) const PLAIN_TABLES: [(Table, &str); 9] = [
    (Table::NOTIFICATION_TARGETS, "notification_targets"),
    (Table::ROLE_KEYS, "role_keys"),
    (Table::KEY_USES, "key_use_records"),
    (Table::SECRETS, "secrets"),
    (Table::APP_ROLLOUTS, "rollout_logs"),
    (Table::LAST_DEPLOYMENTS, "deployment_records"),
    (Table::DEPLOYMENT_LOCKS, "deployment_locks"),
    (Table::UPLOADS, "unused_uploads"),
    (Table::AUDIT, "audit_records"),
];

/// Tables with such keys whose documents go with an entity, or through the gateway.
const DEPENDENT_TABLES: [(Table, &str); 3] =
    [(Table::ARCHIVED_ACTIONS, "earlier_versions"), (Table::FEEDS, "feeds"), (Table::APIS, "apis")];

const LIMITS: &str = "limit_settings";
const QUOTAS: &str = "quota_settings";
const DELETED_FEEDS: &str = "deleted_feeds";

pub(super) struct Survey {
    leftovers: Leftovers,
    /// Whether the deletion of a user was noted, as it is from feature level 3.
    pub had_user: bool,
    /// Whether a purge has written its marker since the namespace lost its last user.
    pub is_purged: bool,
}

pub(super) async fn everything(admin: &AdminState, namespace: &EntityName) -> Result<Leftovers, AdminError> {
    let mut survey = of_meta(admin, namespace).await?;
    // They are counted before the flush, so that it includes whatever the ended ones have added.
    let containers = survey.answers(Box::pin(containers::count(admin, namespace)).await?);
    survey.removable("containers", containers.iter().sum());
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

pub(super) async fn remainder(admin: &AdminState, namespace: &EntityName) -> Result<Remainder, ProposeError> {
    let groups = &admin.nodes.groups;
    match groups.query(groups.shard_of(namespace), Query::Remainder { namespace: namespace.clone() }).await? {
        Found::Remainder(remainder) => Ok(remainder),
        found => Err(unexpected(&found)),
    }
}

pub(super) fn all_active(namespace: &EntityName) -> ActiveQuery {
    ActiveQuery { namespace: namespace.clone(), id: None, name: None, limit: u32::MAX }
}

/// What an operator has set for the namespace.
pub(super) fn settings(namespace: &EntityName) -> [(MetaKey, &'static str); 4] {
    [
        (MetaKey::Limits(namespace.clone()), LIMITS),
        (MetaKey::EnforcedRates(namespace.clone()), LIMITS),
        (MetaKey::Document(Table::QUOTAS, namespace.to_string()), QUOTAS),
        (MetaKey::Document(Table::QUOTAS, WorkerQuota::key(namespace)), QUOTAS),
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
        let leftovers = Leftovers {
            namespace: namespace.clone(),
            removable: Default::default(),
            kept: Vec::new(),
            missing_nodes: Default::default(),
        };
        let deletion = meta.get(&UserDeletion::meta_key(&UserDeletion::last_user_key(namespace)))?;
        let generation = deletion.map_or(0, |deletion| deletion.revision.0);
        let is_purged = markers::is_current(markers::revision(meta, namespace)?, generation);
        let mut survey = Self { leftovers, had_user: count(Table::DELETED_USERS)? > 0, is_purged };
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
        survey.kept(DELETED_FEEDS, Some(count(Table::FEED_RELEASES)?), expires);
        Ok(survey)
    }

    /// Adds what the namespace's shard and the nodes hold.
    pub async fn add_activity(&mut self, admin: &AdminState) -> Result<(), ProposeError> {
        Box::pin(self.ask_nodes(admin, Step::Flush)).await?;
        Box::pin(self.add_shard(admin)).await?;
        // Apps and the notes of deleted users came with the same feature level.
        if self.had_user {
            let counts = self.ask_nodes(admin, Step::Count).await?;
            self.removable("app_logs", counts.iter().map(|counts| counts.logs as u64).sum());
            self.removable("app_statistics", counts.iter().map(|counts| counts.statistics as u64).sum());
        }
        Ok(())
    }

    /// Adds what the namespace's shard holds. After a failure, what was found so far stays.
    pub async fn add_shard(&mut self, admin: &AdminState) -> Result<(), ProposeError> {
        let (groups, invoker, namespace) =
            (&admin.nodes.groups, &admin.nodes.invoker, self.leftovers.namespace.clone());
        let activations = Activations::new(groups.clone());
        let unfinished = activations.unfinished(all_active(&namespace)).await?;
        self.removable("unfinished_activations", unfinished.len() as u64);
        self.removable("maps", groups.map_usage(&namespace).await?.maps.into());
        self.removable("delayed_calls", DelayedCalls(invoker).count(&namespace, None).await?);
        self.removable("dead_letters", invoker.dead_letters().size(&namespace).await?.count);

        let records = activations.count(&namespace, Which::default()).await?;
        self.removable("activation_records", records);
        let remainder = remainder(admin, &namespace).await?;
        self.removable("state_keys", remainder.kv_keys);
        self.removable("usage_days", remainder.history.days());
        self.removable("gateway_usage_days", remainder.api_usage_days);
        self.removable("idempotency_keys", remainder.idempotency_keys);
        Ok(())
    }

    async fn ask_nodes(&mut self, admin: &AdminState, step: Step) -> Result<Vec<Counts>, ProposeError> {
        let members = nodes::everywhere(admin, &self.leftovers.namespace, step).await?;
        Ok(self.answers(members))
    }

    /// Returns the nodes' answers, and notes those that gave none.
    fn answers<T>(&mut self, members: Vec<MemberAnswer<T>>) -> Vec<T> {
        let mut answers = Vec::new();
        for member in members {
            match member.answer {
                Ok(counts) => answers.push(counts),
                Err(reason) => drop(self.leftovers.missing_nodes.insert(member.name, reason)),
            }
        }
        answers
    }

    /// What the namespace's next user would get from an earlier one.
    pub fn into_inheritance(mut self) -> Leftovers {
        self.leftovers.kept.retain(|kept| kept.kind != DELETED_FEEDS);
        if !self.had_user || self.is_purged {
            // An operator has prepared them for the next user.
            self.leftovers.removable.retain(|kind, _| kind != LIMITS && kind != QUOTAS);
        }
        self.leftovers
    }

    fn removable(&mut self, kind: &str, count: u64) {
        if count > 0 {
            self.leftovers.removable.insert(kind.to_owned(), count);
        }
    }

    fn kept(&mut self, kind: &str, count: Option<u64>, expires: &str) {
        if count != Some(0) {
            self.leftovers.kept.push(Kept { kind: kind.to_owned(), count, expires: expires.to_owned() });
        }
    }
}
