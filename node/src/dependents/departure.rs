//! The check of a user who is deleted or blocked. Their work does not start, even if the namespace has other users.

use protocol::{
    EntityName, FullyQualifiedName,
    call::Principal,
    waiting::{WaitingSelection, WorkGroup},
};
use whisp_base::task::{self, boxed};
use whisp_cluster::raft::Groups;
use whisp_entities::{
    EntityError,
    auth::{UserError, Users},
};
use whisp_feeds::{Departure, Feeds, StoppedFeeds};
use whisp_invoke::Invoker;
use whisp_public_api::bodies::dependents::{Dependent, Effect, Kind, Reason};

use super::{counted, in_time, of_feed, work::WorkReader};

pub(crate) struct DepartureCheck<'a> {
    pub subject: &'a str,
    pub departure: Departure,
    pub users: &'a Users,
    pub groups: &'a Groups,
    pub invoker: &'a Invoker,
    pub feeds: &'a Feeds,
}

impl DepartureCheck<'_> {
    /// What is lost if the user leaves `only` this namespace, or all. What cannot be read counts as a loss.
    ///
    /// # Errors
    /// If the user does not exist, or cannot be read.
    #[boxed]
    pub async fn run(&self, only: Option<&str>) -> Result<Vec<Dependent>, UserError> {
        let mut namespaces = Vec::new();
        for key in self.users.all_of(self.subject).await? {
            if only.is_none_or(|only| key.namespace.as_str() == only) {
                let is_last = self.users.has_user(&key.namespace, Some(self.subject)).await?.is_none();
                namespaces.push((key.namespace, is_last));
            }
        }
        let find = async {
            let mut found = Vec::new();
            for (namespace, is_last) in &namespaces {
                found.extend(self.of_work(namespace, *is_last).await?);
                found.extend(self.of_feeds(namespace).await?);
            }
            Ok(found)
        };
        Ok(in_time(find).await.unwrap_or_else(|error| {
            vec![self.loss(Reason::Unchecked, format!("the node could not tell which work depends on them: {error}"))]
        }))
    }

    fn loss(&self, reason: Reason, text: String) -> Dependent {
        Dependent::loss(Kind::User, self.subject, reason, text)
    }

    async fn of_work(&self, namespace: &EntityName, is_last: bool) -> Result<Vec<Dependent>, EntityError> {
        let reader = WorkReader { groups: self.groups, invoker: self.invoker, namespace };
        // The work of feeds and web actions belongs to the namespace.
        let is_dropped = |group: &WorkGroup| {
            is_last
                || matches!(group, WorkGroup::Accepted { subject, principal: Principal::Key(_), .. }
                    if subject == self.subject)
        };
        let mut found = Vec::new();
        for (selection, reason, noun, list) in [
            (WaitingSelection::Delayed, Reason::DelayedCalls, "delayed call", "delayed"),
            (WaitingSelection::Unfinished, Reason::WaitingCalls, "unfinished call", "active"),
        ] {
            let Some(counts) = reader.tally(selection).await? else { return self.of_anyones_work(reader).await };
            let count: u64 = counts.iter().filter(|(group, _)| is_dropped(group)).map(|(_, count)| count).sum();
            let text = format!("{} in {namespace} would be dropped", counted(count, noun));
            let remedy = format!("`whisp activation {list}` shows those of the namespace");
            found.extend((count > 0).then(|| self.loss(reason, text).with_count(count).with_remedy(remedy)));
        }
        Ok(found)
    }

    /// For a cluster that cannot tell yet whose the work is.
    async fn of_anyones_work(&self, reader: WorkReader<'_>) -> Result<Vec<Dependent>, EntityError> {
        let count = reader.delayed_count().await?;
        let text =
            format!("{} has {}, of which theirs would be dropped", reader.namespace, counted(count, "delayed call"));
        let loss = self.loss(Reason::Unchecked, text).with_remedy("the check is exact after `whisp cluster finalize`");
        Ok((count > 0).then_some(loss).into_iter().collect())
    }

    /// A blocked user's feeds keep their positions.
    async fn of_feeds(&self, namespace: &EntityName) -> Result<Vec<Dependent>, EntityError> {
        let Departure::Delete = self.departure else { return Ok(Vec::new()) };
        let (groups, namespace, subject) = (self.groups.clone(), namespace.clone(), self.subject.to_owned());
        let stopped = task::blocking(move || StoppedFeeds::by(Departure::Delete, &subject, &namespace, &groups)).await;
        let stopped = stopped.map_err(|error| EntityError::Unavailable(error.to_string()))??;
        let mut found = Vec::new();
        for name in &stopped.deleted {
            if let Ok(trigger) = FullyQualifiedName::parse(name) {
                found.extend(of_feed(self.feeds, &trigger, Effect::Delete).await?);
            }
        }
        Ok(found)
    }
}
