//! Decides which name is ordered next, and when, from one reading of the replicated state.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use protocol::{
    command::{Condition, MetaTxn},
    document::Document,
};
use whisp_cluster::documents::Versioned;

use super::{
    documents::{DomainState, Issued, at_ca, key_at_ca},
    limits::{Bucket, Limit, OrderOutcome},
};
use crate::{
    AcmeConfig, TlsError,
    certificate::format_time,
    cluster::Cluster,
    names::{self, NameOrigin},
};

/// The most documents that one write deletes.
const MAX_DELETIONS: usize = 100;

pub(crate) struct Schedule<'a> {
    acme: &'a AcmeConfig,
    certificates_per_week: u32,
    pub names: BTreeMap<String, NameOrigin>,
    /// Also of released names, so that claiming one again costs no order.
    pub states: BTreeMap<String, Versioned<DomainState>>,
    buckets: BTreeMap<String, Versioned<Bucket>>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum NextStep<'a> {
    Order(&'a str),
    WaitUntil(i64),
}

impl<'a> Schedule<'a> {
    pub async fn read(cluster: &Cluster, acme: &'a AcmeConfig) -> Result<Self, TlsError> {
        let names = names::wanted(cluster).await?;
        // The buckets are read before the states, so that no order seems to wait for the token that it holds.
        let buckets = at_ca(&cluster.groups, acme).await?;
        let states = at_ca(&cluster.groups, acme).await?;
        Ok(Self { acme, certificates_per_week: cluster.certificates_per_week, names, states, buckets })
    }

    pub(super) fn next_step(&self, now: i64) -> NextStep<'_> {
        let names = self.names.keys().filter(|name| names::is_certifiable(self.acme, name));
        let times: Vec<_> = names.map(|name| (name, self.earliest_order(name))).collect();
        let due = times.iter().filter(|(_, time)| *time <= now).map(|(name, _)| *name);
        match due.min_by_key(|name| self.rank(name, now)) {
            Some(name) => NextStep::Order(name),
            None => NextStep::WaitUntil(times.iter().map(|(_, time)| *time).min().unwrap_or(i64::MAX)),
        }
    }

    /// First attempts go before retries, renewals before new names, and namespaces that have used less before others.
    fn rank(&self, name: &str, now: i64) -> (bool, bool, i64, i64) {
        let has_failed = self.state(name).is_some_and(|state| state.failures > 0);
        let shares = self.limits(name).into_iter().filter(|limit| limit.namespace.is_some());
        let used = shares.map(|limit| (self.bucket(&limit).full_at - now).max(0)).sum();
        (has_failed, !self.is_renewal(name), used, self.due_at(name))
    }

    /// Why `name` gets no new certificate for now, if it needs one.
    pub fn problem(&self, name: &str, now: i64) -> Option<String> {
        let waits_for_limit = !self.is_in_progress(name, now) && !self.is_renewal(name);
        let obstacle = self.obstacle(name, now.max(self.due_at(name))).filter(|_| waits_for_limit);
        let failure = self.state(name).and_then(|state| state.problem(name, self.earliest_order(name)));
        failure.or(obstacle)
    }

    /// Why `name` cannot be ordered at `time`, even if it is due.
    pub(super) fn obstacle(&self, name: &str, time: i64) -> Option<String> {
        if !names::is_certifiable(self.acme, name) {
            return Some(format!("{name} is not a public name, so Let's Encrypt cannot certify it"));
        }
        let (available_at, limit) = self.tightest_limit(name).filter(|(available_at, _)| *available_at > time)?;
        let (limit, until) = (limit.describe(), format_time(available_at));
        Some(format!("the rate limit of {limit} allows no ACME order for {name} until {until}"))
    }

    pub fn is_in_progress(&self, name: &str, now: i64) -> bool {
        self.state(name).is_some_and(|state| state.is_leased && state.next_order > now)
    }

    /// The names whose next order is a renewal after `now`, each with its certificate and the time of that order.
    pub(super) fn planned_renewals(&self, now: i64) -> Vec<(&str, &Issued, i64)> {
        let states = self.names.keys().filter_map(|name| Some((name.as_str(), self.state(name)?)));
        let planned = states.filter(|(_, state)| !state.is_leased && state.failures == 0 && state.next_order > now);
        planned.filter_map(|(name, state)| Some((name, state.issued.as_ref()?, state.next_order))).collect()
    }

    /// The write that begins an order, and the state that it stores.
    pub(super) fn lease(&self, name: &str, now: i64) -> (MetaTxn, DomainState) {
        let state = self.state(name).cloned().unwrap_or_default().leased(now);
        let mut txn = MetaTxn::default();
        self.replace(&mut txn, &self.states, name, Some(&state));
        for limit in self.limits(name) {
            let bucket = limit.take(self.bucket(&limit), now);
            self.replace(&mut txn, &self.buckets, &limit.key(), Some(&bucket));
        }
        // This replica may have missed the release of the name.
        txn.conditions.extend(self.names.get(name).and_then(NameOrigin::key).cloned().map(Condition::Exists));
        (txn, state)
    }

    /// The write that returns the tokens of `limits` that an order has not used.
    pub(super) fn settle(&self, limits: &[Limit<'_>], outcome: OrderOutcome<'_>) -> MetaTxn {
        let mut txn = MetaTxn::default();
        for limit in limits {
            let bucket = limit.settle(self.bucket(limit), outcome);
            if bucket != self.bucket(limit) {
                self.replace(&mut txn, &self.buckets, &limit.key(), Some(&bucket));
            }
        }
        txn
    }

    /// The write that makes `name` due at `time`.
    pub(super) fn make_due(&self, name: &str, time: i64) -> MetaTxn {
        let state = DomainState { next_order: time, ..self.state(name).cloned().unwrap_or_default() };
        let mut txn = MetaTxn::default();
        self.replace(&mut txn, &self.states, name, Some(&state));
        txn
    }

    /// The write that deletes abandoned states and full buckets.
    pub(super) fn clean_up(&self, now: i64) -> MetaTxn {
        let mut txn = MetaTxn::default();
        let unwanted = self.states.iter().filter(|(name, _)| !self.names.contains_key(*name));
        for (name, _) in unwanted.filter(|(_, state)| state.value.is_abandoned(now)).take(MAX_DELETIONS / 2) {
            self.replace(&mut txn, &self.states, name, None);
        }
        for (key, _) in self.buckets.iter().filter(|(_, bucket)| bucket.value.full_at <= now).take(MAX_DELETIONS / 2) {
            self.replace(&mut txn, &self.buckets, key, None);
        }
        txn
    }

    /// The limits on the next order for `name`.
    pub(super) fn limits<'s>(&'s self, name: &'s str) -> Vec<Limit<'s>> {
        let mut limits = Limit::of_name(name);
        if !self.is_renewal(name) {
            let namespace = self.names.get(name).and_then(NameOrigin::namespace);
            limits.extend(Limit::shared(name, namespace, self.certificates_per_week));
        }
        limits
    }

    fn tightest_limit<'s>(&'s self, name: &'s str) -> Option<(i64, Limit<'s>)> {
        let limits = self.limits(name).into_iter().map(|limit| (limit.available_at(self.bucket(&limit)), limit));
        limits.max_by_key(|(available_at, _)| *available_at)
    }

    fn earliest_order(&self, name: &str) -> i64 {
        let available_at = self.tightest_limit(name).map_or(0, |(available_at, _)| available_at);
        self.due_at(name).max(available_at)
    }

    fn due_at(&self, name: &str) -> i64 {
        self.state(name).map_or(0, |state| state.next_order)
    }

    fn is_renewal(&self, name: &str) -> bool {
        self.state(name).is_some_and(|state| state.issued.is_some())
    }

    fn state(&self, name: &str) -> Option<&DomainState> {
        self.states.get(name).map(|state| &state.value)
    }

    fn bucket(&self, limit: &Limit<'_>) -> Bucket {
        self.buckets.get(&limit.key()).map(|bucket| bucket.value).unwrap_or_default()
    }

    /// Adds to `txn` the replacement or deletion of a document, on condition that it is still as in `read`.
    fn replace<D: Document>(
        &self,
        txn: &mut MetaTxn,
        read: &BTreeMap<String, Versioned<D>>,
        name: &str,
        new: Option<&D>,
    ) {
        let key = key_at_ca(self.acme, name);
        txn.conditions.push(D::unchanged(&key, read.get(name).map(|stored| stored.revision)));
        txn.ops.push(new.map_or_else(|| D::delete(&key), |new| new.put(&key)));
    }
}
