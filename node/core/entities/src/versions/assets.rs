//! The versions of an app whose pages a browser may still have open, and whose hashed assets therefore stay available.

use std::time::Duration;

use protocol::{
    FullyQualifiedName, Revision,
    app::App,
    entity::{Action, history::History},
};

use super::archived;
use crate::{Source, resolved::ResolvedAction, rollouts::RolloutLog};

/// How long a version's assets outlive its service.
const RETENTION: Duration = Duration::from_secs(24 * 3600);
/// The replaced versions that a request for a missing asset searches.
const MAX_RETIRED: usize = 10;

/// The archive of one version of an app.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssetSource {
    pub revision: Revision,
    pub sha256: [u8; 32],
    /// The directory that the nodes serve.
    pub static_dir: Option<String>,
    /// `None` while the version is in service.
    retired_ms: Option<u64>,
}

impl AssetSource {
    /// `None` unless `version` is an app with an archive.
    pub fn of(version: &Action, revision: Revision) -> Option<Self> {
        let static_dir = App::of(version).ok()??.files.map(|files| files.dir);
        let code = version.exec.code().filter(|code| code.binary)?;
        Some(Self { revision, sha256: code.sha256, static_dir, retired_ms: None })
    }

    fn has_same_files(&self, other: &Self) -> bool {
        self.sha256 == other.sha256 && self.static_dir == other.static_dir
    }
}

impl ResolvedAction {
    /// Where to look for a hashed asset that this version lacks: the other side of a canary, and then the replaced
    /// versions, newest first.
    pub fn asset_sources(&self, now_ms: u64) -> impl Iterator<Item = &AssetSource> {
        self.asset_sources.iter().filter(move |source| source.retired_ms.is_none_or(|at| is_retained(at, now_ms)))
    }

    /// Gives the newest version of an app, and the stable one of its canary, their [`Self::asset_sources`].
    pub(super) fn set_asset_sources(&mut self, retired: Vec<AssetSource>) {
        let source_of = |version: &Self| AssetSource::of(&version.action, version.revision);
        let newest = source_of(self).filter(|_| self.canary_weight() != Some(0));
        let stable = self.stable_version().and_then(|stable| source_of(stable));
        let all: Vec<_> = newest.into_iter().chain(stable).chain(retired).collect();
        let assign = |version: &mut Self| {
            let Some(own) = source_of(version) else { return };
            version.asset_sources = all.iter().filter(|source| !source.has_same_files(&own)).cloned().collect();
        };
        assign(self);
        if let Some(stable) = self.stable_version_mut() {
            assign(stable);
        }
    }
}

/// The distinct archives of the kept versions that left service recently.
pub(super) fn read_retired(
    source: &impl Source,
    name: &FullyQualifiedName,
    history: &History,
    log: &RolloutLog,
    now_ms: u64,
) -> Vec<AssetSource> {
    let mut retired: Vec<AssetSource> = Vec::new();
    for &id in &history.versions {
        let Some(retired_ms) = log.retired_ms(id.revision).filter(|at| is_retained(*at, now_ms)) else { continue };
        let found = match archived(source, name, id) {
            Ok((version, _)) => AssetSource::of(&version, id.revision),
            // A concurrent write may have deleted it. In any case, it must not take the app down.
            Err(error) => {
                tracing::debug!(%error, "skipped the assets of an earlier version");
                None
            }
        };
        let distinct = found.filter(|found| !retired.iter().any(|newer| newer.has_same_files(found)));
        retired.extend(distinct.map(|found| AssetSource { retired_ms: Some(retired_ms), ..found }));
        if retired.len() == MAX_RETIRED {
            break;
        }
    }
    retired
}

fn is_retained(retired_ms: u64, now_ms: u64) -> bool {
    Duration::from_millis(now_ms.saturating_sub(retired_ms)) < RETENTION
}
