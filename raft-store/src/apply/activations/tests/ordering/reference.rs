//! A reference for ordering keys: one list of all unfinished work, which every decision searches.

use std::collections::BTreeMap;

use super::{super::super::retries::due_ms, *};
use crate::key_spaces::{DeadLetterOrdering, OrderEntries, OrderList, OrderListKey, OrderLists};

#[derive(Debug, Default)]
pub struct Reference {
    /// In the order of acceptance.
    pub unfinished: Vec<Item>,
    pub dead_letters: Vec<Item>,
}

#[derive(Debug, Clone)]
pub struct Item {
    /// The current step or attempt.
    pub id: ActivationId,
    pub first_attempt: ActivationId,
    pub flow: Option<ActivationId>,
    pub scope: Option<Scope>,
    pub max_retries: Option<u32>,
    pub retries: u32,
    pub phase: Phase,
}

/// What ordered work changes: some rows of a table, or without rows all of it.
#[derive(Debug, Clone, Copy)]
pub struct Scope {
    pub action: &'static str,
    pub table: &'static str,
    pub rows: &'static [&'static str],
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Phase {
    Blocked,
    Backoff,
    Unowned,
    Owned(SessionId),
    Started(SessionId),
}

impl Reference {
    /// Why the first of `fires` that does not fit is refused, and its position.
    pub fn refusal(&self, fires: &[Vec<Item>]) -> Option<(OrderingRefusalReason, u32)> {
        let mut earlier: Vec<Scope> = self.unfinished.iter().filter_map(|item| item.scope).collect();
        for (position, fire) in (0..).zip(fires) {
            let scopes = || fire.iter().filter_map(|item| item.scope);
            if let Some(reason) = scopes().find_map(|scope| scope.refusal(&earlier)) {
                return Some((reason, position));
            }
            earlier.extend(scopes());
        }
        None
    }

    /// Ends the attempt at `position` as failed. Returns whether it is retried, under the id that `shard` has chosen.
    pub fn fail(&mut self, position: usize, shard: &Shard) -> bool {
        let item = &mut self.unfinished[position];
        let Some(max_retries) = item.max_retries else { return false };
        if item.retries == max_retries {
            self.dead_letters.push(item.clone());
            return false;
        }
        item.id = next_attempt(shard, item.id);
        item.retries += 1;
        item.phase = Phase::Backoff;
        true
    }

    /// Gives `owner` the blocked work that shares no key with earlier work, and returns its ids.
    pub fn unblock(&mut self, owner: Option<SessionId>) -> Vec<ActivationId> {
        let (mut busy, mut unblocked) = (Vec::new(), Vec::new());
        for item in &mut self.unfinished {
            let keys = item.keys();
            if item.phase == Phase::Blocked && !keys.iter().any(|key| busy.contains(key)) {
                item.phase = owner.map_or(Phase::Unowned, Phase::Owned);
                unblocked.push(item.id);
            }
            busy.extend(keys);
        }
        unblocked
    }

    pub fn assert_matches(&self, shard: &Shard) {
        let phases: BTreeMap<_, _> = self.unfinished.iter().map(|item| (item.id, item.phase)).collect();
        assert_eq!(stored_phases(shard), phases);
        assert_eq!(BTreeMap::from_iter(stored::<OrderLists>(shard)), self.lists());
        let count_ordered = |items: &[Item]| items.iter().filter(|item| item.scope.is_some()).count();
        assert_eq!(stored::<OrderEntries>(shard).len(), count_ordered(&self.unfinished));
        assert_eq!(stored::<DeadLetterOrdering>(shard).len(), count_ordered(&self.dead_letters));
        assert_eq!(shard.backlog() as usize, self.unfinished.len());
    }

    fn lists(&self) -> BTreeMap<OrderListKey, OrderList> {
        let mut lists = BTreeMap::new();
        for item in &self.unfinished {
            for key in item.keys() {
                let list = lists.entry(key).or_insert(OrderList { head: item.id, tail: item.id, len: 0 });
                list.tail = item.id;
                list.len += 1;
            }
        }
        lists
    }
}

impl Item {
    pub fn to_work(&self) -> NewWork {
        let ordering = self.scope.map(|scope| terms(scope.action, OrderingKeys::in_group(scope.table, scope.rows)));
        new_work(self.id, ordering, self.max_retries)
    }

    pub fn holder(&self) -> Option<SessionId> {
        match self.phase {
            Phase::Owned(session) | Phase::Started(session) => Some(session),
            Phase::Blocked | Phase::Backoff | Phase::Unowned => None,
        }
    }

    fn keys(&self) -> Vec<OrderListKey> {
        self.scope.map(Scope::keys).unwrap_or_default()
    }
}

impl Scope {
    fn keys(self) -> Vec<OrderListKey> {
        let of_rows = self.rows.iter().map(|row| format!("{}/{row}", self.table));
        let of_table = self.rows.is_empty().then(|| self.table.to_owned());
        of_rows.chain(of_table).map(|key| (namespace(), self.action.to_owned(), key)).collect()
    }

    fn refusal(self, earlier: &[Self]) -> Option<OrderingRefusalReason> {
        for key in self.keys() {
            let count = earlier.iter().filter(|other| other.keys().contains(&key)).count() as u32;
            if count >= KEY_LIMIT {
                return Some(OrderingRefusalReason::KeyFull { count, allowed: KEY_LIMIT });
            }
        }
        let mut of_table = earlier.iter().filter(|other| (other.action, other.table) == (self.action, self.table));
        of_table.any(|other| other.rows.is_empty() != self.rows.is_empty()).then_some(OrderingRefusalReason::GroupBusy)
    }
}

fn stored_phases(shard: &Shard) -> BTreeMap<ActivationId, Phase> {
    let mut phases = BTreeMap::new();
    for (id, work) in stored::<UnfinishedSpace>(shard) {
        let phase = match (work.started, work.owner) {
            (Some(session), _) => Phase::Started(session),
            (None, Some(owner)) => Phase::Owned(owner),
            (None, None) if work.is_blocked => Phase::Blocked,
            (None, None) if due_ms(&shard.state, &id).unwrap().is_some() => Phase::Backoff,
            (None, None) => Phase::Unowned,
        };
        phases.insert(id, phase);
    }
    phases
}
