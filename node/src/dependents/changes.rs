//! The check of the changes that one command makes in a namespace.

use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::{
    EntityName, FullyQualifiedName,
    waiting::{self, WaitingSelection, WorkGroup},
};
use whisp_base::task::{self, boxed};
use whisp_cluster::raft::Groups;
use whisp_entities::{Entities, EntityError, secrets::SecretName};
use whisp_feeds::Feeds;
use whisp_gateway::Gateway;
use whisp_invoke::Invoker;
use whisp_public_api::bodies::dependents::{Change, Dependent, Dependents, DependentsQuery, Effect, Kind, Reason};

use super::{
    assessment::Assessment,
    counted, in_time,
    inventory::{Form, Inventory, relative},
    of_feed,
    work::{Work, WorkReader},
};

/// How many feeds, histories and secrets are read at a time.
const CONCURRENT_READS: usize = 8;

pub(crate) struct ChangeCheck<'a> {
    pub namespace: &'a EntityName,
    pub groups: &'a Groups,
    pub entities: &'a Entities,
    pub invoker: &'a Invoker,
    pub feeds: &'a Feeds,
    pub gateway: &'a Gateway,
}

impl ChangeCheck<'_> {
    /// Sees every write and all work that was acknowledged before the call.
    #[boxed]
    pub async fn run(&self, query: &DependentsQuery) -> Result<Dependents, EntityError> {
        in_time(self.find(query)).await.map(Dependents::new)
    }

    async fn find(&self, query: &DependentsQuery) -> Result<Vec<Dependent>, EntityError> {
        self.entities.up_to_date().await?;
        let inventory = self.inventory().await?;
        let assessment = Assessment::new(&inventory, query);
        let work = if assessment.removes_actions() { self.work().all().await? } else { Work::default() };
        let mut found = assessment.dependents(&work);
        let reads: Vec<_> = query.changes.iter().map(|change| self.of_parts(change, &inventory)).collect();
        let of_parts: Vec<Option<Dependent>> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
        found.extend(of_parts.into_iter().flatten());
        Ok(found)
    }

    fn work(&self) -> WorkReader<'_> {
        WorkReader { groups: self.groups, invoker: self.invoker, namespace: self.namespace }
    }

    async fn inventory(&self) -> Result<Inventory, EntityError> {
        let (meta, namespace) = (self.groups.store().meta(), self.namespace.clone());
        let read = task::blocking(move || Inventory::read(&meta, &namespace)).await;
        let mut inventory = read.map_err(|error| EntityError::Unavailable(error.to_string()))??;
        for api in self.gateway.apis(self.namespace) {
            let backends = api.definition.operations.iter().filter_map(|operation| operation.backend.as_ref());
            let actions = backends.filter_map(|backend| relative(self.namespace, &backend.action)).collect();
            inventory.apis.push((api.definition.base_path.to_string(), actions));
        }
        Ok(inventory)
    }

    /// What depends on the feed, the versions or the secret that `change` removes.
    async fn of_parts(&self, change: &Change, inventory: &Inventory) -> Result<Option<Dependent>, EntityError> {
        let name = FullyQualifiedName::parse(&format!("{}/{}", self.namespace, change.name));
        let stored = inventory.form(&change.name).map(Form::kind).filter(|kind| *kind == change.kind);
        match (name, stored, change.effect) {
            (_, _, Effect::Delete) if change.kind == Kind::Secret => self.of_secret(&change.name).await,
            (Ok(name), Some(Kind::Trigger), Effect::Delete | Effect::Recreate) => {
                of_feed(self.feeds, &name, change.effect).await
            }
            (Ok(name), Some(Kind::Action), Effect::DeleteVersions) => self.of_versions(name, change).await,
            _ => Ok(None),
        }
    }

    async fn of_secret(&self, name: &str) -> Result<Option<Dependent>, EntityError> {
        let Ok(secret) = SecretName::new(name) else { return Ok(None) };
        let users = self.entities.users_of_secret(self.namespace.clone(), secret).await?;
        let text = format!("it is used by {}, which would fail", users.join(", "));
        let loss = Dependent::loss(Kind::Secret, name, Reason::References, text).with_remedy("remove it there first");
        Ok((!users.is_empty()).then_some(loss))
    }

    /// Only work whose caller chose a version needs it.
    async fn of_versions(&self, action: FullyQualifiedName, change: &Change) -> Result<Option<Dependent>, EntityError> {
        let (full_name, mut deleted) = (action.to_string(), self.entities.versions(action).await?);
        // Clearing a history also deletes the versions that only waiting calls retain.
        let clears_holds = change.version.is_none() && self.groups.has_level(waiting::LEVEL);
        let survivor = deleted.first().filter(|_| clears_holds).map(|current| current.revision);
        deleted.retain(|version| {
            let is_named = |text: &String| *text == version.version || *text == format!("r{}", version.revision);
            !version.current && change.version.as_ref().is_none_or(is_named)
        });
        if deleted.is_empty() && !clears_holds {
            return Ok(None);
        }
        let is_deleted = |revision: u64| match survivor {
            Some(current) => revision != current,
            None => deleted.iter().any(|version| version.revision == revision),
        };
        let is_doomed = |group: &WorkGroup| {
            matches!(group, WorkGroup::Accepted { pinned: Some((name, revision)), .. }
                if *name == full_name && is_deleted(*revision))
        };
        let mut count: u64 = 0;
        for selection in [WaitingSelection::Delayed, WaitingSelection::Unfinished] {
            let Some(counts) = self.work().tally(selection).await? else { return self.of_any_version(change).await };
            count += counts.iter().filter(|(group, _)| is_doomed(group)).map(|(_, count)| count).sum::<u64>();
        }
        let text = format!("{} of a deleted version would fail", counted(count, "delayed or waiting call"));
        let remedy = format!("see `whisp activation delayed {}` and `whisp activation active`", change.name);
        let loss = Dependent::loss(Kind::Action, &change.name, Reason::WaitingCalls, text);
        Ok((count > 0).then(|| loss.with_count(count).with_remedy(remedy)))
    }

    /// For a cluster that cannot tell yet which versions its work needs.
    async fn of_any_version(&self, change: &Change) -> Result<Option<Dependent>, EntityError> {
        Ok(self.work().delayed().await?.get(&change.name).map(|count| {
            let text = format!("{} may need a deleted version", counted(*count, "delayed call"));
            Dependent::loss(Kind::Action, &change.name, Reason::Unchecked, text)
                .with_remedy("the check is exact after `whisp cluster finalize`")
        }))
    }
}
