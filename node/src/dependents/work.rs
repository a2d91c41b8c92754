//! Reads the work of a namespace that has not ended, from its shard's leader and from the nodes that run it.

use std::collections::BTreeMap;

use protocol::{
    EntityName,
    cancel::{Active, ActiveQuery},
    delay::{DelayedQuery, DelayedSelection},
    peer::leader::{Found, Query},
    retry::{DeadLetterQuery, PageStart},
    waiting::{self, WaitingQuery, WaitingSelection, WorkGroup},
};
use whisp_cluster::raft::Groups;
use whisp_entities::{EntityError, resolve::invoked_name};
use whisp_invoke::{DelayedCalls, Invoker};

use super::inventory::{relative, relative_text};

/// The most entries of a list that a check reads. A longer list fails the check.
const MAX_LISTED: u32 = 100_000;
const MAX_DEAD_LETTERS: u32 = 2000;

/// Actions have the names under which they were called.
#[derive(Debug, Default)]
pub(crate) struct Work {
    pub delayed: BTreeMap<String, u64>,
    pub active: Vec<Active>,
    /// The action and the reducer of each running map.
    pub maps: Vec<Vec<String>>,
    pub dead_letters: BTreeMap<String, u64>,
}

#[derive(Clone, Copy)]
pub(crate) struct WorkReader<'a> {
    pub groups: &'a Groups,
    pub invoker: &'a Invoker,
    pub namespace: &'a EntityName,
}

impl WorkReader<'_> {
    pub async fn all(self) -> Result<Work, EntityError> {
        // A delayed call becomes active work, so in this order it cannot slip between the two reads.
        let (delayed, active) = (self.delayed().await?, self.active().await?);
        Ok(Work { delayed, active, maps: self.maps().await?, dead_letters: self.dead_letters().await? })
    }

    pub async fn active(self) -> Result<Vec<Active>, EntityError> {
        let query = ActiveQuery { namespace: self.namespace.clone(), id: None, name: None, limit: MAX_LISTED + 1 };
        let active = self.invoker.active(query).await?;
        if active.len() > MAX_LISTED as usize { Err(too_many("unfinished calls")) } else { Ok(active) }
    }

    pub async fn delayed_count(self) -> Result<u64, EntityError> {
        Ok(DelayedCalls(self.invoker).count(self.namespace, None).await?)
    }

    /// The sums of all pages. `None` until the cluster's upgrade is finalized, because the leader may not know the query.
    pub async fn tally(self, selection: WaitingSelection) -> Result<Option<BTreeMap<WorkGroup, u64>>, EntityError> {
        if !self.groups.has_level(waiting::LEVEL) {
            return Ok(None);
        }
        let (mut counts, mut after) = (BTreeMap::new(), None);
        loop {
            let query = WaitingQuery { namespace: self.namespace.clone(), selection, after };
            let Found::Waiting(page) = self.query(Query::Waiting(query)).await? else { return Err(unexpected()) };
            page.counts.into_iter().for_each(|(group, count)| *counts.entry(group).or_default() += count);
            after = page.next;
            if after.is_none() {
                return Ok(Some(counts));
            }
        }
    }

    pub async fn delayed(self) -> Result<BTreeMap<String, u64>, EntityError> {
        if let Some(counts) = self.tally(WaitingSelection::DelayedNames).await? {
            let named = |(group, count)| match group {
                WorkGroup::Named(name) => Some((name.to_string(), count)),
                WorkGroup::Accepted { .. } => None,
            };
            return Ok(counts.into_iter().filter_map(named).collect());
        }
        let (namespace, selection) = (self.namespace.clone(), DelayedSelection::All);
        let query = DelayedQuery { namespace, selection, skip: 0, limit: MAX_LISTED };
        let page = DelayedCalls(self.invoker).page(query).await?;
        if page.size.count > u64::from(MAX_LISTED) {
            return Err(too_many("delayed calls"));
        }
        Ok(occurrences(page.calls.iter().map(|(_, call)| call.name.to_string())))
    }

    async fn maps(self) -> Result<Vec<Vec<String>>, EntityError> {
        let mut maps = Vec::new();
        for id in self.groups.running_maps(self.namespace).await? {
            let Some(map) = self.groups.map(self.namespace, id).await? else { continue };
            let actions =
                [invoked_name(&map.held.action, map.held.binding.as_ref())].into_iter().chain(map.options.then);
            maps.push(actions.filter_map(|name| relative(self.namespace, &name)).collect());
        }
        Ok(maps)
    }

    /// They are only worth telling, so those beyond the limit are left out.
    async fn dead_letters(self) -> Result<BTreeMap<String, u64>, EntityError> {
        let (namespace, start) = (self.namespace.clone(), PageStart::First);
        let query = DeadLetterQuery { namespace, start, limit: MAX_DEAD_LETTERS, max_payload_bytes: 0 };
        let Found::DeadLetters(page) = self.query(Query::DeadLetters(query)).await? else { return Err(unexpected()) };
        Ok(occurrences(page.letters.iter().filter_map(|(letter, _)| relative_text(self.namespace, &letter.action))))
    }

    async fn query(self, query: Query) -> Result<Found, EntityError> {
        Ok(self.groups.query(self.groups.shard_of(self.namespace), query).await?)
    }
}

fn occurrences(names: impl Iterator<Item = String>) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    names.for_each(|name| *counts.entry(name).or_default() += 1);
    counts
}

fn too_many(what: &str) -> EntityError {
    EntityError::Unavailable(format!("the namespace has more than {MAX_LISTED} {what}"))
}

fn unexpected() -> EntityError {
    EntityError::Internal("unexpected reply to a query of waiting work".to_owned())
}
