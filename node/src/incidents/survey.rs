//! Opens incidents. A node finds its suspects without asking others, so a healthy cluster has no traffic for this.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use protocol::{
    EntityName,
    command::MetaKey,
    document::Table,
    incident::{Finding, IncidentKey, IncidentKind},
};
use tokio::time::{Instant, sleep};
use whisp_base::background::{self, Changes, PassError, WorkQueue, loops::INCIDENT_SURVEY};
use whisp_cluster::raft::Groups;
use whisp_entities::{EntityError, scales::Scale};

use super::{CONCURRENT_CHECKS, IncidentSources, observe, problems, rules::RuleWatch};
use crate::notifications::operators;

const INTERVAL: Duration = Duration::from_secs(3);
/// An outage is reported again, so that its incident has the latest cause.
const REPEAT_INTERVAL: Duration = Duration::from_secs(20);

pub(super) struct Survey {
    sources: IncidentSources,
    /// When each suspect is assessed next.
    suspects: BTreeMap<IncidentKey, Instant>,
    changed_rollouts: WorkQueue<IncidentKey>,
    rules: RuleWatch,
    /// A changed rollout or rule waits here until this node leads its shard, so a failover loses no failure.
    unreported: BTreeSet<IncidentKey>,
}

impl Survey {
    pub fn new(sources: IncidentSources) -> Self {
        let changed_rollouts = sources.groups.changed_keys(|key| match key {
            MetaKey::Document(Table::APP_ROLLOUTS, app) => IncidentKey::parse(IncidentKind::Rollout, app),
            _ => None,
        });
        let rules = RuleWatch::new(&sources.groups);
        Self { sources, suspects: BTreeMap::new(), changed_rollouts, rules, unreported: BTreeSet::new() }
    }

    pub async fn run(&mut self) {
        let mut next_full_pass = Instant::now();
        loop {
            sleep(INTERVAL).await;
            if Instant::now() >= next_full_pass {
                // This also forgets deleted apps.
                self.changed_rollouts.request_full_pass();
                self.rules.request_full_pass();
                next_full_pass = Instant::now() + background::FULL_PASS_INTERVAL;
            }
            self.pass().await;
        }
    }

    async fn pass(&mut self) {
        let sources = &self.sources;
        match self.changed_rollouts.take() {
            Changes::Keys(keys) => self.unreported.extend(keys),
            Changes::Unknown => {
                self.unreported.retain(|key| key.kind != IncidentKind::Rollout);
                self.unreported.extend(INCIDENT_SURVEY.retry(|| all_rollouts(&sources.groups)).await);
            }
        }
        self.unreported.extend(self.rules.take(&sources.groups, &sources.entities).await);
        let found = INCIDENT_SURVEY.retry(|| find_suspects(sources)).await;
        self.suspects.retain(|key, _| found.contains(key));

        let now = Instant::now();
        let outages = self.suspects.iter().filter(|(_, next)| **next <= now).map(|(key, _)| key);
        let changed = self.unreported.iter().filter(|key| leads(&sources.groups, &key.namespace));
        let checks: Vec<_> = outages.chain(changed).map(|key| report(sources, key.clone())).collect();
        let reported: Vec<_> = stream::iter(checks).buffer_unordered(CONCURRENT_CHECKS).collect().await;
        for key in reported.into_iter().flatten() {
            if !self.unreported.remove(&key) {
                self.suspects.insert(key, now + REPEAT_INTERVAL);
            }
        }
        // A new suspect waits for the next pass, because most are only starting.
        for key in found {
            self.suspects.entry(key).or_insert(now);
        }
    }
}

/// Returns `key` unless it must be tried again.
async fn report(sources: &IncidentSources, key: IncidentKey) -> Option<IncidentKey> {
    let run = async {
        let mut findings = sources.assess(&key).await?;
        findings.retain(Finding::is_failure);
        for finding in findings {
            observe(&sources.groups, &key, finding).await?;
        }
        Ok::<_, EntityError>(())
    };
    if let Err(error) = INCIDENT_SURVEY.isolate(&key, run).await? {
        tracing::debug!(subject = %key, %error, "failed to report an incident; retrying");
        return None;
    }
    Some(key)
}

async fn find_suspects(sources: &IncidentSources) -> Result<BTreeSet<IncidentKey>, PassError> {
    let groups = &sources.groups;
    let mut suspects = BTreeSet::from_iter(sources.feeds.stalled_here());
    let (servers, workers) = (sources.apps.down_here(), sources.apps.with_workers_down_here());
    let minimums = sources.min_warm.failing_here();
    let found = [(IncidentKind::App, servers), (IncidentKind::Worker, workers), (IncidentKind::MinWarm, minimums)];
    for (kind, names) in found.into_iter().filter(|(kind, _)| groups.has_level(kind.required_level())) {
        suspects.extend(names.iter().filter_map(|name| IncidentKey::parse(kind, &name.to_string())));
    }
    if !groups.shards().any(|shard| groups.leads(shard)) {
        return Ok(suspects);
    }

    // Every node knows the rest, so the leader of a subject's shard reports it.
    let mut shared = unplaced_workers(groups).await?;
    let targets = sources.notifier.assess_all().await?;
    if leads(groups, &operators()) && targets.iter().any(|(key, _)| key.namespace == operators()) {
        shared.extend(sources.problems()?.iter().map(problems::key_of));
    }
    shared.extend(targets.into_iter().filter(|(_, finding)| finding.is_failure()).map(|(key, _)| key));
    suspects.extend(shared.into_iter().filter(|key| leads(groups, &key.namespace)));
    Ok(suspects)
}

fn leads(groups: &Groups, namespace: &EntityName) -> bool {
    groups.leads(groups.shard_of(namespace))
}

async fn unplaced_workers(groups: &Groups) -> Result<Vec<IncidentKey>, PassError> {
    let groups = groups.clone();
    let read = move || -> Result<_, PassError> {
        let mut scales = groups.documents::<Scale>("")?;
        let sessions = groups.store().meta().sessions()?;
        let open: BTreeSet<_> =
            sessions.iter().filter(|newest| newest.open).map(|newest| Some(newest.session)).collect();
        scales.retain(|(_, scale)| scale.value.workers.values().flatten().any(|claim| !open.contains(claim)));
        Ok(scales.iter().filter_map(|(app, _)| IncidentKey::parse(IncidentKind::Worker, app)).collect())
    };
    background::blocking(read).await
}

async fn all_rollouts(groups: &Groups) -> Result<BTreeSet<IncidentKey>, PassError> {
    let meta = groups.store().meta();
    let read = move || -> Result<_, PassError> {
        let mut keys = BTreeSet::new();
        meta.visit_documents(Table::APP_ROLLOUTS, "", &mut |app, _| {
            keys.extend(IncidentKey::parse(IncidentKind::Rollout, &app));
            ControlFlow::Continue(())
        })?;
        Ok(keys)
    };
    background::blocking(read).await
}
