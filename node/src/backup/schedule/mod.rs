//! Scheduled backups. Every node with a `[backups]` section runs this loop, and a compare-and-swap in `meta` picks one of
//! them for each backup.

mod destination;
mod metrics;
mod names;
mod state;

use std::{sync::Arc, time::Duration};

use anyhow::Context;
use jiff::Timestamp;
use prometheus_client::registry::Registry;
use protocol::{Revision, document::Document};
use tokio::{runtime::Handle, time::Instant};
use whisp_admin_api::BackupSelection;
use whisp_base::{background::loops, clock, task};

pub use self::state::{problem, status};
use self::{
    destination::{Destination, Upload},
    metrics::Outcomes,
    names::Names,
    state::{Candidate, KEY, State, Taken},
};
use super::{Source, take::Stream};
use crate::{
    backup_encryption::Encryptor,
    config::{NodeConfig, backups::Backups},
};

/// Bytes that are buffered and then written at once. S3 allows 10,000 such parts.
const PART_BYTES: usize = 16 << 20;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between log messages about a lasting problem.
const WARN_INTERVAL: Duration = Duration::from_secs(3600);

/// Starts taking backups on `runtime` until the node stops, if they are configured.
pub fn start(source: &Source, node: &Arc<NodeConfig>, runtime: &Handle, registry: &mut Registry) {
    let Some(config) = node.backups.clone() else { return };
    let outcomes = metrics::register(registry, source.groups.clone(), config.max_age());
    let names = Names::of(&source.groups.settings().cluster_id);
    let scheduler = Scheduler { source: source.clone(), node: Arc::clone(node), config, names, outcomes };
    task::spawn_on(runtime, async move {
        let stopped = scheduler.source.groups.stopped();
        tokio::select! {
            // A backup that the shutdown interrupts has not failed.
            biased;
            () = stopped.cancelled() => {}
            () = loops::BACKUPS.supervise(|| scheduler.run()) => {}
        }
    });
}

struct Scheduler {
    source: Source,
    node: Arc<NodeConfig>,
    config: Backups,
    names: Names,
    outcomes: Outcomes,
}

/// This node's right to take the next backup.
struct Claim {
    revision: Revision,
    state: State,
    began_ms: u64,
    /// The name of the previous backup, if that was interrupted.
    interrupted: Option<String>,
}

impl Scheduler {
    async fn run(&self) {
        let (mut is_new, mut next_warning) = (true, Instant::now());
        loop {
            match self.claim(&mut is_new).await {
                Ok(Some(claim)) => self.attempt(claim).await,
                Ok(None) => {}
                // Usually there is no quorum. If that lasts, the backup becomes too old.
                Err(error) => tracing::debug!(%error, "failed to claim the next backup; retrying"),
            }
            if Instant::now() >= next_warning
                && let Some(problem) = super::problem(&self.source.groups, &self.node)
            {
                tracing::warn!(next_step = problem.next_step, "{}", problem.summary);
                next_warning = Instant::now() + WARN_INTERVAL;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Clears `is_new` once this process has claimed a backup, or has seen that none is needed.
    async fn claim(&self, is_new: &mut bool) -> anyhow::Result<Option<Claim>> {
        // The directory may be on a disk that vanishes with a compute node.
        if !self.node.labels.role.stores_data() {
            return Ok(None);
        }
        let groups = &self.source.groups;
        let Some(session) = groups.session() else {
            return Ok(None);
        };
        // Sessions are read second, so that they include that of the attempt.
        let (revision, state) = State::read(groups)?;
        let sessions = groups.store().meta().sessions()?;
        let open_sessions: Vec<_> = sessions.iter().filter(|newest| newest.open).map(|newest| newest.session).collect();
        let candidate =
            Candidate { node: groups.node(), config: &self.config, is_new: *is_new, open_sessions: &open_sessions };
        let began_ms = clock::unix_ms();
        // A claim under a closed session would exclude nobody.
        if !open_sessions.contains(&session) {
            return Ok(None);
        }
        if !state.is_due(&candidate, began_ms) {
            *is_new = false;
            return Ok(None);
        }
        let interrupted = state.unfinished_ms().map(|began_ms| self.names.at(began_ms));
        let state = state.begun(session, began_ms);
        let revision = groups.write_if(vec![State::unchanged(KEY, revision)], vec![state.put(KEY)]).await?;
        *is_new &= revision.is_none();
        Ok(revision.map(|revision| Claim { revision, state, began_ms, interrupted }))
    }

    async fn attempt(&self, Claim { revision, state, began_ms, interrupted }: Claim) {
        let (name, node) = (self.names.at(began_ms), &self.node.node_name);
        let location = format!("{}{name}", self.config.destination);
        tracing::info!(location, "backup started");
        let state = match self.back_up(&name, began_ms, interrupted.as_deref()).await {
            Ok((bytes, cleanup)) => {
                tracing::info!(location, bytes, "backup completed");
                self.outcomes.succeeded.inc();
                let failure = cleanup.err().map(|error| {
                    tracing::error!(error = format!("{error:#}"), "failed to delete old backups");
                    format!("node {node} failed to delete old ones: {error:#}")
                });
                state.succeeded(Taken { began_ms, bytes, fingerprint: self.config.fingerprint() }, failure.as_deref())
            }
            Err(error) => {
                tracing::error!(location, error = format!("{error:#}"), "backup failed");
                self.outcomes.failed.inc();
                state.failed(&format!("the last attempt failed on node {node}: {error:#}"), clock::unix_ms())
            }
        };
        // The condition fails if another node has taken over, or an earlier try has committed.
        let unchanged = || vec![State::unchanged(KEY, Some(revision))];
        while let Err(error) = self.source.groups.write_if(unchanged(), vec![state.put(KEY)]).await {
            tracing::debug!(%error, "failed to store the outcome of a backup; retrying");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Writes the backup `name`, and only then deletes older ones. Returns its size and the outcome of the deletions.
    async fn back_up(
        &self,
        name: &str,
        began_ms: u64,
        interrupted: Option<&str>,
    ) -> anyhow::Result<(u64, anyhow::Result<()>)> {
        let place = &self.config.destination;
        let destination = Destination::open(place, self.node.min_free_disk).await?;
        let keep = self.config.keep;
        // First, because the remains of an interrupted backup may take the space that this one needs.
        let discarded = if keep > 0 { destination.discard_unfinished(&self.names, interrupted).await } else { Ok(()) };
        let mut upload = destination.begin(name).await.with_context(|| format!("cannot write to {place}"))?;
        let written = self.write(&mut upload, began_ms).await;
        if written.is_err()
            && let Err(error) = upload.abort().await
        {
            tracing::warn!(error = format!("{error:#}"), "failed to delete an incomplete backup");
        }
        let bytes = written?;
        let pruned = if keep > 0 { self.prune(&destination, name).await } else { Ok(()) };
        Ok((bytes, pruned.and(discarded)))
    }

    async fn write(&self, upload: &mut Upload, began_ms: u64) -> anyhow::Result<u64> {
        let unwritable = || format!("cannot write to {}", self.config.destination);
        let mut encryptor = Encryptor::new(&self.config.recipients)?;
        let selection = BackupSelection { without_shards: Vec::new(), toolchains: self.config.toolchains };
        let Stream { mut bytes, outcome } = self.source.stream(selection, began_ms).await?;
        let mut size = 0;
        while let Some(plaintext) = bytes.recv().await {
            encryptor = task::blocking(move || encryptor.write(&plaintext).map(|()| encryptor)).await??;
            while let Some(part) = encryptor.take(PART_BYTES) {
                size += part.len() as u64;
                upload.write(part).await.with_context(unwritable)?;
            }
        }
        outcome.await.context("the node is stopping")??;
        let mut rest = encryptor.finish()?;
        size += rest.len() as u64;
        while !rest.is_empty() {
            upload.write(rest.split_to(rest.len().min(PART_BYTES))).await.with_context(unwritable)?;
        }
        upload.complete().await.with_context(unwritable)?;
        Ok(size)
    }

    async fn prune(&self, destination: &Destination, newest: &str) -> anyhow::Result<()> {
        for name in self.names.expired(destination.list(&self.names).await?, newest, self.config.keep) {
            destination.delete(&name).await.with_context(|| name.clone())?;
            tracing::info!(name, "deleted an old backup");
        }
        Ok(())
    }
}

/// A time out of range reads as the epoch.
pub fn time(ms: u64) -> Timestamp {
    Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default()
}
