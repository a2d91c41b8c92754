//! Keeps the cluster's certificates in use on this node: those that any node got from ACME, and for all other names
//! those that this node issues from the cluster's CA.

use std::{collections::BTreeMap, time::Duration};

use protocol::Revision;
use whisp_cluster::data_key::DataKey;

use crate::{
    Source, TlsError,
    acme::{documents::DomainState, schedule::Schedule},
    apps::{self, OnDemand},
    authority::Authority,
    certificate::{Certificate, now},
    cluster::{Cluster, MAX_SLEEP, RETRY_DELAY},
    names::{self, NameOrigin},
    served::ManagedSet,
};

/// One wrong DNS record fails the order of every label, so further problems are only counted.
const MAX_PROBLEMS: usize = 20;

pub(crate) struct Managed {
    cluster: Cluster,
    /// The revisions of the ACME documents whose certificates are in use, so that only changed ones are parsed.
    revisions: BTreeMap<String, Revision>,
}

impl Managed {
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster, revisions: BTreeMap::new() }
    }

    pub async fn run(&mut self) {
        loop {
            let delay = self.refresh().await;
            self.cluster.wait(delay).await;
        }
    }

    /// Brings the served certificates up to date, and returns the delay until the next refresh.
    pub async fn refresh(&mut self) -> Duration {
        let previous = self.cluster.served.managed.read().clone();
        let (next, delay) = match self.next(&previous).await {
            Ok(next) => (next, MAX_SLEEP),
            Err(error) => {
                let problem = format!("cannot update the certificates from ACME and the cluster's CA: {error}");
                if !previous.problems.contains(&problem) {
                    tracing::warn!("{problem}");
                }
                (ManagedSet { problems: vec![problem], ..previous }, RETRY_DELAY)
            }
        };
        *self.cluster.served.managed.write() = next;
        delay
    }

    async fn next(&mut self, previous: &ManagedSet) -> Result<ManagedSet, TlsError> {
        let Cluster { config, groups, key, served, .. } = &self.cluster;
        let authority = Authority::load_or_create(groups, key).await?;
        let own = OwnCertificates { authority, key, now: now() };
        let mut next = ManagedSet { node: Some(own.get(previous.node.as_ref(), &config.names)?), ..Default::default() };
        match served.apps_domain.as_deref().map(apps::wildcard) {
            Some(Some(wildcard)) if served.is_covered_by_operator(&wildcard) => {}
            Some(Some(wildcard)) => next.apps = Some(own.get(previous.apps.as_ref(), &[wildcard])?),
            Some(None) => {
                let new = || OnDemand::new(own.authority.clone(), key.clone());
                next.on_demand = Some(previous.on_demand.clone().unwrap_or_else(new));
            }
            None => {}
        }
        let (names, states) = match &config.acme {
            Some(acme) => {
                let schedule = Schedule::read(&self.cluster, acme).await?;
                report_orders(&schedule, &mut next);
                (schedule.names, schedule.states)
            }
            None => (names::wanted(&self.cluster).await?, BTreeMap::new()),
        };
        let mut revisions = BTreeMap::new();
        for (domain, origin) in names {
            let (state, in_use) = (states.get(&domain), previous.by_domain.get(&domain));
            let mut ordered = None;
            if let Some(state) = state {
                let is_unchanged = self.revisions.get(&domain) == Some(&state.revision);
                ordered = if is_unchanged { in_use.cloned() } else { load(&state.value, &domain, key, &mut next) };
                if ordered.is_some() {
                    revisions.insert(domain.clone(), state.revision);
                }
            }
            if ordered.is_none() && matches!(origin, NameOrigin::Label { .. }) {
                // The certificate for all apps stands in.
                continue;
            }
            let certificate = ordered.map_or_else(|| own.get(in_use, std::slice::from_ref(&domain)), Ok)?;
            next.by_domain.insert(domain, certificate);
        }
        self.revisions = revisions;
        Ok(next)
    }
}

fn report_orders(schedule: &Schedule<'_>, set: &mut ManagedSet) {
    let now = now();
    for name in schedule.names.keys() {
        let Some(problem) = schedule.problem(name, now) else { continue };
        if !schedule.is_in_progress(name, now) {
            set.delays.insert(name.clone(), problem.clone());
        }
        set.problems.push(problem);
    }
    let more = set.problems.len().saturating_sub(MAX_PROBLEMS);
    if more > 0 {
        set.problems.truncate(MAX_PROBLEMS);
        set.problems.push(format!("the ACME orders for {more} more names have failed or are waiting"));
    }
}

/// The ACME certificate of `domain`, if it has a usable one.
fn load(state: &DomainState, domain: &str, key: &DataKey, set: &mut ManagedSet) -> Option<Certificate> {
    let loaded = state.issued.as_ref()?.certificate(key);
    loaded.map_err(|error| set.problems.push(format!("cannot use the ACME certificate of {domain}: {error}"))).ok()
}

struct OwnCertificates<'a> {
    authority: Authority,
    key: &'a DataKey,
    now: i64,
}

impl OwnCertificates<'_> {
    /// Keeps `in_use` if it is from the cluster's CA and not due for renewal; otherwise issues a certificate.
    fn get(&self, in_use: Option<&Certificate>, names: &[String]) -> Result<Certificate, TlsError> {
        match in_use {
            Some(it) if it.source == Source::ClusterCa && it.is_fresh(self.now) => Ok(it.clone()),
            _ => self.authority.issue(self.key, names, self.now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::tests::authority;

    #[test]
    fn a_certificate_from_the_clusters_ca_is_replaced_when_due() {
        let (key, names) = (DataKey::of(&[1; 32]), ["n1".to_owned()]);
        let get = |now, in_use: Option<&Certificate>| {
            OwnCertificates { authority: authority(&key), key: &key, now }.get(in_use, &names).unwrap()
        };
        let first = get(10_000_000, None);
        assert_eq!(get(first.renew_at() - 1, Some(&first)).not_after, first.not_after);
        assert!(get(first.renew_at(), Some(&first)).not_after > first.not_after);
        // The clock was ahead and has been corrected.
        assert_eq!(get(9_000_000, Some(&first)).validity_fault(9_000_000), None);
    }
}
