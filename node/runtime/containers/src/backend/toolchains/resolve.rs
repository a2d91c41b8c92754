//! Chooses a toolchain for each need of a plan: the host's, the operator's, the previous version's, or the channel's.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use protocol::toolchain::{PinnedToolchain, Tool};
use whisp_plan::{IfUnmet, ToolchainNeed, VersionRange};

use super::{
    HeldToolchain, Progress,
    ToolchainError::{self, Unavailable, Unmet},
    ToolchainSet, Toolchains,
    channel::Channel,
    host::HostToolchain,
    installer::total_size,
    store::{check_pin, id_of},
    tools::{facts, title_of},
    versions::{self, dotted, series},
};

/// The channel's index is read again after a day, or after an hour if it lacks the wanted version.
const INDEX_MAX_AGES: [Duration; 2] = [Duration::from_secs(24 * 3600), Duration::from_secs(3600)];
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);
/// Series that a refusal lists.
const LISTED_SERIES: usize = 8;
const OUTAGE_ADVICE: &str = "Try again later. If the node cannot reach the channel at all, the operator can set \
                             toolchains.channel to a mirror, or toolchains.download = false.";

#[derive(Debug, Clone, Copy)]
pub struct ToolchainRequest<'a> {
    pub needs: &'a [ToolchainNeed],
    /// The action's resolved kind, whose interpreter is preferred.
    pub kind: &'a str,
    /// The toolchains of the version that this build replaces.
    pub previous: &'a [PinnedToolchain],
    /// Set for a container's first start, which downloads no toolchain.
    pub host_only: bool,
}

#[derive(Debug)]
pub struct ResolvedToolchains {
    pub set: ToolchainSet,
    pub warnings: Vec<String>,
}

/// The search for one need's toolchain.
struct Search<'a> {
    toolchains: &'a Toolchains,
    request: ToolchainRequest<'a>,
    need: &'a ToolchainNeed,
    on_host: Vec<&'a HostToolchain>,
    progress: Progress<'a>,
}

impl Toolchains {
    /// Chooses and installs the toolchains of a build.
    ///
    /// # Errors
    /// If a need that the build cannot do without is not met.
    pub async fn resolve(
        &self,
        request: ToolchainRequest<'_>,
        progress: Progress<'_>,
    ) -> Result<ResolvedToolchains, ToolchainError> {
        let (mut held, mut warnings) = (Vec::new(), Vec::new());
        for need in request.needs {
            let on_host = self.host.candidates(need.tool, request.kind).await;
            let need = &narrow_to_kind(need, request.kind, &on_host);
            let search = Search { toolchains: self, request, need, on_host, progress };
            let Some(mut toolchain) = search.run(&mut warnings).await? else { continue };
            toolchain.pin.at_runtime = need.at_runtime;
            let origin = if toolchain.pin.packages.is_empty() { "the host" } else { "conda-forge" };
            progress(&format!("Using {} {} from {origin}", facts(need.tool).title, toolchain.pin.version));
            held.push(toolchain);
        }
        Ok(ResolvedToolchains { set: ToolchainSet::new(held), warnings })
    }

    /// Installs a version in `range`, whatever the host has. One that the node or its cluster has needs no channel.
    pub(super) async fn obtain(&self, tool: Tool, range: VersionRange) -> Result<HeldToolchain, ToolchainError> {
        let need = ToolchainNeed { tool, range, at_runtime: true, if_unmet: IfUnmet::Refuse, reason: String::new() };
        let previous = self.known(tool, &need.range);
        let request = ToolchainRequest { needs: &[], kind: "", previous: &previous, host_only: false };
        let search = Search { toolchains: self, request, need: &need, on_host: Vec::new(), progress: &|_| {} };
        search.find(&need.range).await
    }

    /// The fitting toolchains that this node or its cluster has, the preferred one first.
    pub(super) fn known(&self, tool: Tool, range: &VersionRange) -> Vec<PinnedToolchain> {
        let installed = self.store.installations().into_iter().map(|installation| installation.pin.clone());
        let mut known: Vec<_> = installed.chain(self.store.in_use()).filter(|pin| fits(tool, range, pin)).collect();
        known.sort_by_cached_key(|pin| versions::rank(pin.tool, &pin.version));
        known
    }

    pub(super) async fn install_with_progress(
        &self,
        pin: &PinnedToolchain,
        progress: Progress<'_>,
    ) -> Result<HeldToolchain, ToolchainError> {
        let name = title_of(pin);
        if !self.is_installed(pin) {
            progress(&format!("Installing {name} ({} MB)", total_size(&pin.packages).div_ceil(1 << 20)));
        }
        let mut installing = pin!(self.install(pin));
        loop {
            match tokio::time::timeout(PROGRESS_INTERVAL, &mut installing).await {
                Ok(outcome) => return outcome,
                Err(_) => progress(&format!("Still installing {name}")),
            }
        }
    }

    pub(super) fn channel_for(&self, tool: Tool) -> Result<&Channel, ToolchainError> {
        match &self.channel {
            _ if facts(tool).package.is_none() => Err(Unmet("It cannot be downloaded.".to_owned())),
            Some(channel) => Ok(channel),
            None => Err(Unmet("Downloads of toolchains are off.".to_owned())),
        }
    }
}

impl Search<'_> {
    async fn run(&self, warnings: &mut Vec<String>) -> Result<Option<HeldToolchain>, ToolchainError> {
        let ToolchainNeed { tool, range, if_unmet, .. } = self.need;
        let title = facts(*tool).title;
        let error = match self.find(range).await {
            Ok(found) => return Ok(Some(found)),
            Err(error) => error,
        };
        if *if_unmet == IfUnmet::Skip {
            (self.progress)(&format!("Building without {title}. {error}"));
            return Ok(None);
        }
        // A runtime without its compiler or package manager is enough for some builds.
        if let Some(partial) = self.on_host.iter().find(|found| range.matches(found.version())) {
            let (lacks, advice) = (partial.lacks.unwrap_or_default(), self.toolchains.advice(*tool));
            (self.progress)(&format!("The host's {title} has no `{lacks}`. {error} {advice}"));
            return Ok(Some(hold(partial)));
        }
        // After an outage the version may well exist, and another one must not go live in its place.
        if matches!(if_unmet, IfUnmet::Warn | IfUnmet::SameSeries)
            && matches!(error, Unmet(_))
            && let Some(closest) = self.find_closest().await.map_err(|outage| self.refusal(&outage))?
        {
            warnings.push(format!("{}, but it gets {}. {error}", self.describe_need(), closest.pin.version));
            return Ok(Some(closest));
        }
        Err(self.refusal(&error))
    }

    async fn find(&self, range: &VersionRange) -> Result<HeldToolchain, ToolchainError> {
        let is_suitable = |version: &str| range.matches(version) && !self.is_downgrade(range, version);
        if let Some(found) = self.on_host.iter().find(|found| found.lacks.is_none() && is_suitable(found.version())) {
            return Ok(hold(found));
        }
        let replacement = self.toolchains.replacements.get(self.request.kind).filter(|_| self.request.host_only);
        if let Some(replacement) = replacement.filter(|held| self.fits(range, &held.pin)) {
            return Ok(replacement);
        }
        if self.request.host_only && facts(self.need.tool).package.is_some() {
            return Err(Unmet("Only a build downloads toolchains.".to_owned()));
        }
        let known = self.toolchains.known(self.need.tool, range);
        let chosen = match self.established(range, &known) {
            Some(pin) => Ok(pin),
            None => self.choose_in_channel(range, &known).await,
        };
        let outcome = match &chosen {
            Ok(pin) => self.toolchains.install_with_progress(pin, self.progress).await,
            Err(error) => Err(error.clone()),
        };
        let Err(error) = outcome else { return outcome };
        // The channel may be unreachable, or the packages of an earlier choice may be lost.
        let failed = chosen.as_ref().ok().map(id_of);
        let mut other = known.into_iter().find(|pin| Some(id_of(pin)) != failed && is_suitable(&pin.version));
        if other.is_none() && failed.is_some() {
            other = self.choose_in_channel(range, &[]).await.ok().filter(|pin| Some(id_of(pin)) != failed);
        }
        let Some(other) = other else { return Err(error) };
        if matches!(error, Unavailable(_)) {
            (self.progress)(&error.to_string());
        }
        self.toolchains.install_with_progress(&other, self.progress).await
    }

    /// Whether `version` has an older series than the previous version's downloaded runtime, which is still in `range`.
    /// A project that asks for nothing follows its kind instead.
    fn is_downgrade(&self, range: &VersionRange, version: &str) -> bool {
        let mut previous = self.request.previous.iter().filter(|pin| pin.at_runtime && self.fits(range, pin));
        self.need.range != VersionRange::Any
            && previous.any(|pin| series(pin.tool, version) < series(pin.tool, &pin.version))
    }

    /// The same series if possible. Otherwise, unless the project has pinned its version, the kind's interpreter.
    async fn find_closest(&self) -> Result<Option<HeldToolchain>, ToolchainError> {
        let takes_any = self.need.if_unmet == IfUnmet::Warn;
        for range in [versions::widen(self.need.tool, &self.need.range), takes_any.then_some(VersionRange::Any)] {
            let Some(range) = range.filter(|range| *range != self.need.range) else { continue };
            match self.find(&range).await {
                Err(Unmet(_)) => {}
                outcome => return outcome.map(Some),
            }
        }
        Ok(self.on_host.first().copied().filter(|_| takes_any).map(hold))
    }

    fn fits(&self, range: &VersionRange, pin: &PinnedToolchain) -> bool {
        fits(self.need.tool, range, pin)
    }

    /// The previous version's toolchain, unless the operator installed an update of it; else one of the operator's.
    fn established(&self, range: &VersionRange, known: &[PinnedToolchain]) -> Option<PinnedToolchain> {
        let mut kept = known.iter().filter(|pin| self.toolchains.store.is_kept(&id_of(pin)));
        let Some(previous) = self.request.previous.iter().find(|pin| self.fits(range, pin)) else {
            return kept.next().cloned();
        };
        let updates = kept.filter(|pin| series(pin.tool, &pin.version) == series(pin.tool, &previous.version));
        updates.chain([previous]).min_by_key(|pin| versions::rank(pin.tool, &pin.version)).cloned()
    }

    /// Reuses a `known` toolchain only within the preferred series, so that another tenant's old version does not
    /// become the choice for an open range.
    async fn choose_in_channel(
        &self,
        range: &VersionRange,
        known: &[PinnedToolchain],
    ) -> Result<PinnedToolchain, ToolchainError> {
        let tool = self.need.tool;
        let channel = self.toolchains.channel_for(tool)?;
        if self.need.if_unmet == IfUnmet::Skip && channel.failed_recently() {
            return Err(Unavailable("The last request to the channel failed.".to_owned()));
        }
        let versions = matching_versions(channel, tool, range, &INDEX_MAX_AGES, self.progress).await?;
        match known.iter().find(|pin| series(tool, &pin.version) == series(tool, &versions[0])) {
            Some(pin) => Ok(pin.clone()),
            None => solve(channel, tool, versions).await,
        }
    }

    fn describe_need(&self) -> String {
        let ToolchainNeed { tool, range, reason, .. } = self.need;
        let range = if *range == VersionRange::Any { String::new() } else { format!(" {range}") };
        format!("The build needs {}{range} because {reason}", facts(*tool).title)
    }

    fn refusal(&self, cause: &ToolchainError) -> ToolchainError {
        let versions: Vec<_> = self.on_host.iter().map(|found| found.version()).collect();
        let present = if versions.is_empty() { "none".to_owned() } else { versions.join(", ") };
        let message = format!("{}, and this node has {present}. {cause}", self.describe_need());
        match cause {
            Unmet(_) if self.need.if_unmet == IfUnmet::SameSeries => {
                Unmet(format!("{message} Declare another version. {}", self.toolchains.advice(self.need.tool)))
            }
            Unmet(_) => Unmet(format!("{message} {}", self.toolchains.advice(self.need.tool))),
            Unavailable(_) => Unavailable(format!("{message} {OUTAGE_ADVICE}")),
        }
    }
}

/// A project that declares nothing gets the version of its kind, also if only another node has that interpreter.
fn narrow_to_kind(need: &ToolchainNeed, kind: &str, on_host: &[&HostToolchain]) -> ToolchainNeed {
    let is_open = need.range == VersionRange::Any && matches!(need.tool, Tool::NodeJs | Tool::Python);
    let own = on_host.iter().find(|found| found.kind() == Some(kind));
    let named = kind.split_once(':').filter(|(family, _)| *family == need.tool.as_str());
    match named.and_then(|(_, version)| VersionRange::prefix(version)) {
        Some(range) if is_open && own.is_none_or(|own| own.lacks.is_some()) => {
            let if_unmet = if own.is_some() { need.if_unmet } else { IfUnmet::Refuse };
            ToolchainNeed { range, if_unmet, reason: format!("the kind is {kind}"), ..need.clone() }
        }
        _ => need.clone(),
    }
}

fn fits(tool: Tool, range: &VersionRange, pin: &PinnedToolchain) -> bool {
    pin.tool == tool && pin.programs.is_empty() && range.matches(&pin.version) && check_pin(pin).is_ok()
}

fn hold(found: &HostToolchain) -> HeldToolchain {
    let version = found.version().to_owned();
    found.hold(PinnedToolchain {
        tool: found.tool,
        version,
        at_runtime: false,
        packages: Vec::new(),
        programs: Vec::new(),
    })
}

/// At least one version in `range`, the preferred one first. Tries an index of each of `max_ages` in turn.
pub(super) async fn matching_versions(
    channel: &Channel,
    tool: Tool,
    range: &VersionRange,
    max_ages: &[Duration],
    progress: Progress<'_>,
) -> Result<Vec<String>, ToolchainError> {
    let mut all = Vec::new();
    for max_age in max_ages {
        all = channel.versions(tool, *max_age, progress).await.map_err(download_failed)?;
        if all.iter().any(|version| range.matches(version)) {
            all.retain(|version| range.matches(version));
            return Ok(all);
        }
    }
    let all: BTreeSet<_> = all.iter().map(|version| series(tool, version)).collect();
    let newest: Vec<_> = all.iter().rev().take(LISTED_SERIES).map(|series| dotted(series)).collect();
    let offer = if newest.is_empty() { String::new() } else { format!("; it has releases of {}", newest.join(", ")) };
    Err(Unmet(format!("The channel has no such version{offer}.")))
}

pub(super) async fn solve(
    channel: &Channel,
    tool: Tool,
    versions: Vec<String>,
) -> Result<PinnedToolchain, ToolchainError> {
    let solved = channel.solve(tool, versions).await.map_err(download_failed)?;
    solved.map_err(|reason| Unmet(format!("The channel's packages do not fit this host ({reason}).")))
}

fn download_failed(reason: String) -> ToolchainError {
    Unavailable(format!("The download failed: {reason}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_that_the_host_lacks_is_not_replaced_by_another_version() {
        let (range, if_unmet) = (VersionRange::Any, IfUnmet::Warn);
        let open = ToolchainNeed { tool: Tool::Python, range, at_runtime: true, if_unmet, reason: String::new() };
        let narrowed = narrow_to_kind(&open, "python:3.12", &[]);
        assert_eq!((narrowed.range.to_string().as_str(), narrowed.if_unmet), ("3.12", IfUnmet::Refuse));
        assert_eq!(narrow_to_kind(&open, "nodejs:20", &[]), open);
        assert_eq!(narrow_to_kind(&narrowed, "python:3.9", &[]), narrowed, "a declaration wins");
    }
}
