//! The stored rollouts of an app: who made each version, and how it entered service or failed to.

use protocol::{
    ActivationId, FullyQualifiedName, Revision, codec,
    command::MetaTxn,
    document::{Document, Table},
    entity::{Action, SemVer, history::History},
};
use serde::{Deserialize, Serialize};
use whisp_public_api::bodies::rollouts::RolloutStatus;

use super::machine::RolloutState;
use crate::{EntityError, Source, versions::MAX_KEPT};

/// The newest rollouts stay for the clients that watch them, even if their versions are gone.
const RECENT: usize = 5;
const MAX_FAILED: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    /// Chosen by the client, so that it can find the rollout after a lost response.
    pub id: Option<String>,
    pub version: SemVer,
    /// The version's `updated_ms`. Its revision is not known before the transaction that stores both.
    pub started_ms: u64,
    pub operation: Operation,
    /// The version that serves in the meantime.
    pub previous: Option<SemVer>,
    /// The version that this one is a copy of.
    pub source: Option<SemVer>,
    /// Set if the version is to become a canary with this percentage.
    pub weight: Option<u8>,
    pub deployer: Option<String>,
    pub key: Option<String>,
    pub commit: Option<String>,
    pub release: Option<ReleaseTask>,
    pub state: RolloutState,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseTask {
    pub id: ActivationId,
    /// Only this cluster may run it. One that is restored from a backup cannot know whether it ran afterwards.
    pub cluster_id: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    Deploy,
    Rollback,
    Restart,
    Env,
    /// A `PUT` that did not ask for a rollout.
    Update,
}

impl Operation {
    fn name(self) -> &'static str {
        match self {
            Self::Deploy => "deploy",
            Self::Rollback => "rollback",
            Self::Restart => "restart",
            Self::Env => "env",
            Self::Update => "update",
        }
    }
}

impl Rollout {
    pub(crate) fn is_of(&self, action: &Action) -> bool {
        (self.version, self.started_ms) == (action.version, action.updated_ms)
    }

    /// As the API shows it.
    pub fn status(&self) -> RolloutStatus {
        let (start_ms, probe_status) = match self.state {
            RolloutState::Succeeded { start_ms, probe_status } => (start_ms, probe_status),
            _ => (None, None),
        };
        let (error, output) = match &self.state {
            RolloutState::Failed { cause, output } => (Some(cause.clone()), output.clone()),
            _ => (None, Vec::new()),
        };
        RolloutStatus {
            id: self.id.clone(),
            version: self.version.to_string(),
            operation: self.operation.name().to_owned(),
            state: self.state.phase(),
            started: self.started_ms,
            previous: self.previous.map(|version| version.to_string()),
            source: self.source.map(|version| version.to_string()),
            weight: self.weight,
            deployer: self.deployer.clone(),
            key: self.key.clone(),
            commit: self.commit.clone(),
            release_task: self.release.as_ref().map(|release| release.id.to_string()),
            start_ms,
            probe_status,
            error,
            output,
            wait_reason: None,
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct StoredRollouts {
    /// Newest first. Only the first can be unfinished, and its version is then the action's current one.
    pub rollouts: Vec<Rollout>,
    retirements: Vec<Retirement>,
}

/// When a kept version left service.
#[derive(Debug, Serialize, Deserialize)]
struct Retirement {
    revision: Revision,
    at_ms: u64,
}

impl Document for StoredRollouts {
    const TABLE: Table = Table::APP_ROLLOUTS;
}

/// An app's rollouts as they were read, and then changed in memory.
#[derive(Default)]
pub(crate) struct RolloutLog {
    pub(super) rollouts: Vec<Rollout>,
    retirements: Vec<Retirement>,
    read_at: Option<Revision>,
    has_grown: bool,
}

impl RolloutLog {
    pub(crate) fn read(source: &impl Source, name: &FullyQualifiedName) -> Result<Self, EntityError> {
        let Some(stored) = source.stored(&StoredRollouts::meta_key(&name.to_string()))? else {
            return Ok(Self::default());
        };
        let corrupted = |error: codec::DecodeError| EntityError::Corrupted(format!("rollouts of {name}: {error}"));
        let StoredRollouts { rollouts, retirements } = codec::decode(&stored.value).map_err(corrupted)?;
        Ok(Self { rollouts, retirements, read_at: Some(stored.revision), has_grown: false })
    }

    pub(crate) fn of(&self, version: &Action) -> Option<&Rollout> {
        self.rollouts.iter().find(|rollout| rollout.is_of(version))
    }

    pub(super) fn of_mut(&mut self, version: &Action) -> Option<&mut Rollout> {
        self.rollouts.iter_mut().find(|rollout| rollout.is_of(version))
    }

    pub(crate) fn failed(&self) -> impl Iterator<Item = &Rollout> {
        self.rollouts.iter().filter(|rollout| rollout.state.has_failed()).take(MAX_FAILED)
    }

    pub(super) fn unfinished(&self) -> Option<&Rollout> {
        self.rollouts.first().filter(|rollout| !rollout.state.has_ended())
    }

    /// Whether `version` must get no requests, because its rollout has not succeeded.
    pub(crate) fn withholds(&self, version: &Action) -> bool {
        self.of(version).is_some_and(|rollout| !matches!(rollout.state, RolloutState::Succeeded { .. }))
    }

    /// Refuses a write during a rollout.
    pub(crate) fn check_idle(&self) -> Result<(), EntityError> {
        self.unfinished().map_or(Ok(()), |rollout| Err(super::in_progress(rollout.version)))
    }

    /// The number of the newest version, if it has failed. Logs and statistics still name it.
    pub(crate) fn last_failed_number(&self) -> Option<SemVer> {
        self.rollouts.first().filter(|rollout| rollout.state.has_failed()).map(|rollout| rollout.version)
    }

    pub(super) fn push(&mut self, rollout: Rollout) {
        self.rollouts.insert(0, rollout);
        self.has_grown = true;
    }

    pub(crate) fn retired_ms(&self, revision: Revision) -> Option<u64> {
        self.retirements.iter().find(|it| it.revision == revision).map(|it| it.at_ms)
    }

    /// Notes that the versions which `served` until now have left service, unless one is the stable version of `history`.
    pub(crate) fn retire(&mut self, served: impl Iterator<Item = Revision>, history: &History, now_ms: u64) {
        self.retirements.extend(served.map(|revision| Retirement { revision, at_ms: now_ms }));
        let stable = history.canary.map(|canary| canary.stable.revision);
        let is_kept = |revision| history.versions.iter().any(|id| id.revision == revision);
        self.retirements.retain(|it| is_kept(it.revision) && Some(it.revision) != stable);
    }

    /// Makes `txn` end the retention of the replaced versions' assets.
    pub(crate) fn withdraw_retired(self, key: &str, txn: &mut MetaTxn) {
        txn.conditions.push(StoredRollouts::unchanged(key, self.read_at));
        if !self.retirements.is_empty() {
            txn.ops.push(StoredRollouts { rollouts: self.rollouts, retirements: Vec::new() }.put(key));
        }
    }

    /// Adds to `txn`, which stores `history` under `key`, the conditional write of this log.
    pub(crate) fn write(mut self, key: &str, history: &History, txn: &mut MetaTxn) {
        if self.has_grown {
            self.trim(history);
        }
        txn.conditions.push(StoredRollouts::unchanged(key, self.read_at));
        txn.ops.push(StoredRollouts { rollouts: self.rollouts, retirements: self.retirements }.put(key));
    }

    fn trim(&mut self, history: &History) {
        let older = self.rollouts.split_off(RECENT.min(self.rollouts.len()));
        for rollout in older {
            let is_kept = match rollout.state.has_failed() {
                true => self.failed().count() < MAX_FAILED,
                false => history.versions.iter().any(|id| id.version == rollout.version),
            };
            self.rollouts.extend(is_kept.then_some(rollout));
        }
        // Clients can give every version the same number.
        self.rollouts.truncate(RECENT + MAX_FAILED + usize::from(MAX_KEPT) + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_frozen() {
        whisp_testkit::frozen::assert_sample::<StoredRollouts>("rollouts");
        whisp_testkit::frozen::assert_sample::<Vec<RolloutState>>("rollout-states");
        whisp_testkit::frozen::assert_sample::<Vec<Operation>>("rollout-operations");
    }
}
