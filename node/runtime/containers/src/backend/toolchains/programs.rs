//! Turns the programs that a project lists into one more toolchain.
//!
//! Python packages work only with the interpreter that was solved with them. If a Python project's programs have one, their
//! toolchain therefore replaces the project's Python.

use protocol::toolchain::{CondaPackage, PinnedToolchain, Tool, matches_package};
use whisp_plan::programs::{self, Programs, name_of};

use super::{
    HeldToolchain, Progress, ResolvedToolchains,
    ToolchainError::{self, Unavailable, Unmet},
    Toolchains,
    store::check_pin,
    versions::{dotted, series},
};

/// The default of `toolchains.allowed_programs`.
pub(super) const DEFAULT_ALLOWED: &str = "ffmpeg sox imagemagick libvips ghostscript poppler qpdf pandoc tesseract gdal \
    git jq r-base pytorch pytorch-cpu torchvision torchaudio numpy scipy pandas scikit-learn pillow";

/// Of the allowed programs that a refusal lists.
const MAX_LISTED: usize = 30;

#[derive(Debug, Clone, Copy)]
pub(crate) struct ProgramsRequest<'a> {
    pub programs: &'a Programs,
    /// The toolchains of the version that this build replaces.
    pub previous: &'a [PinnedToolchain],
    /// Whether containers need them too.
    pub at_runtime: bool,
}

/// The search for the packages of one list.
struct Search<'a> {
    toolchains: &'a Toolchains,
    request: ProgramsRequest<'a>,
    /// Sorted, and not empty.
    specs: Vec<String>,
    /// The series of the project's Python.
    python: Option<String>,
    progress: Progress<'a>,
}

impl Toolchains {
    /// Installs a project's programs, and adds them to its `resolved` toolchains.
    ///
    /// # Errors
    /// If a required one cannot be had, the replaced version had programs, or another attempt may succeed.
    pub(crate) async fn add_programs(
        &self,
        request: ProgramsRequest<'_>,
        resolved: &mut ResolvedToolchains,
        progress: Progress<'_>,
    ) -> Result<(), ToolchainError> {
        let allowed = keep_allowed(request.programs, &self.allowed_programs, &mut resolved.warnings).map_err(Unmet)?;
        if allowed.is_empty() {
            return Ok(());
        }
        let mut specs = [&allowed.required[..], &allowed.optional].concat();
        specs.sort();
        specs.dedup();
        let python = resolved.set.get(Tool::Python).map(|python| python_series(&python.pin.version));
        let search = Search { toolchains: self, request, specs, python, progress };
        let had_programs = request.previous.iter().any(|pin| !pin.programs.is_empty());
        match search.run().await {
            Ok(toolchain) => {
                progress(&format!("Using {} from conda-forge", versions_in(&toolchain.pin)));
                resolved.set.replace(toolchain);
            }
            Err(Unmet(cause)) if had_programs => {
                return Err(Unmet(format!("Cannot install {}. {cause}", search.specs.join(", "))));
            }
            Err(Unmet(cause)) => resolved.warnings.extend(allowed.do_without(&cause).map_err(Unmet)?),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

impl Search<'_> {
    async fn run(&self) -> Result<HeldToolchain, ToolchainError> {
        let packages = match self.packages_among(self.request.previous) {
            Some(packages) => packages,
            None => {
                let solved = self.solve().await;
                solved.or_else(|error| self.packages_among(&self.toolchains.store.in_use()).ok_or(error))?
            }
        };
        self.toolchains.install_with_progress(&self.pin(packages), self.progress).await
    }

    /// Those of a toolchain that was solved for the same list and the same Python.
    fn packages_among(&self, pins: &[PinnedToolchain]) -> Option<Vec<CondaPackage>> {
        let fits = |pin: &&PinnedToolchain| {
            let pythons = python_in(&pin.packages).zip(self.python.as_ref());
            let has_same_python =
                pythons.is_none_or(|(own, wanted)| pin.tool == Tool::Python && python_series(own) == *wanted);
            pin.programs == self.specs && has_same_python && check_pin(pin).is_ok()
        };
        pins.iter().find(fits).map(|pin| pin.packages.clone())
    }

    async fn solve(&self) -> Result<Vec<CondaPackage>, ToolchainError> {
        let Some(channel) = &self.toolchains.channel else {
            return Err(Unmet("Downloads are off (toolchains.download).".to_owned()));
        };
        let solved = channel.solve_programs(self.specs.clone(), self.python.clone(), self.progress).await;
        let listed = self.specs.join(", ");
        let solved = solved.map_err(|reason| Unavailable(format!("Cannot look up {listed}: {reason}.")))?;
        let python = self.python.as_ref().map(|series| format!(" and Python {series}")).unwrap_or_default();
        solved.map_err(|reason| Unmet(format!("No packages fit this host{python}: {}.", reason.trim_end_matches('.'))))
    }

    fn pin(&self, packages: Vec<CondaPackage>) -> PinnedToolchain {
        let (tool, version) = match python_in(&packages).filter(|_| self.python.is_some()) {
            Some(version) => (Tool::Python, version.to_owned()),
            None => (Tool::Programs, name_of(&self.specs[0]).to_owned()),
        };
        PinnedToolchain { tool, version, at_runtime: self.request.at_runtime, packages, programs: self.specs.clone() }
    }
}

/// Those of `listed` that the operator's `patterns` allow. The others are an error, or are added to `warnings`.
fn keep_allowed(listed: &Programs, patterns: &[String], warnings: &mut Vec<String>) -> Result<Programs, String> {
    // The plan comes from a sandbox.
    programs::check(&listed.required).and_then(|()| programs::check(&listed.optional))?;
    let is_allowed = |spec: &String| patterns.iter().any(|pattern| matches_package(pattern, name_of(spec)));
    let (mut allowed, mut refused) = (Programs::default(), Programs::default());
    (allowed.required, refused.required) = listed.required.iter().cloned().partition(is_allowed);
    (allowed.optional, refused.optional) = listed.optional.iter().cloned().partition(is_allowed);
    let offer = match patterns.len() {
        0 => "nothing".to_owned(),
        1..=MAX_LISTED => format!("only {}", patterns.join(", ")),
        _ => "only other packages".to_owned(),
    };
    warnings.extend(refused.do_without(&format!("The operator's setting toolchains.allowed_programs lists {offer}."))?);
    Ok(allowed)
}

fn python_in(packages: &[CondaPackage]) -> Option<&str> {
    packages.iter().find_map(|package| package.version_of("python"))
}

fn python_series(version: &str) -> String {
    dotted(&series(Tool::Python, version))
}

/// Such as `pytorch 2.8.0, python 3.13.1`.
fn versions_in(pin: &PinnedToolchain) -> String {
    let names = pin.programs.iter().map(|spec| name_of(spec)).chain((pin.tool == Tool::Python).then_some("python"));
    let with_version = |name: &str| {
        let version = pin.packages.iter().find_map(|package| package.version_of(name))?;
        Some(format!("{name} {version}"))
    };
    names.filter_map(with_version).collect::<Vec<_>>().join(", ")
}
