//! Chooses the version of Python: the kind's, a declared one, or one that suits the pinned packages.

use protocol::toolchain::Tool;

use super::{
    compatibility::{self, Bound},
    dependencies::Dependencies,
    pipenv, poetry,
    project::{PYPROJECT, Project},
};
use crate::{
    BuildPlan, IfUnmet, PlanSettings, ToolchainNeed, VersionRange, model::DeclaredRuntime, programs::EnvironmentFile,
    version::components, version_files,
};

/// The launchers need Python 3.8.
const OLDEST_MINOR: u64 = 8;
/// Ranges are compared by trying the versions up to these.
const MAX_MINOR: u64 = 30;
const MAX_PATCH: u64 = 30;

struct Declaration {
    range: VersionRange,
    file: String,
}

pub(super) fn of_kind() -> ToolchainNeed {
    need(VersionRange::Any, "the code is Python".to_owned())
}

pub(super) fn choose(
    project: &Project<'_>,
    dependencies: &Dependencies,
    settings: &PlanSettings,
    plan: &mut BuildPlan,
) -> ToolchainNeed {
    let BuildPlan { warnings, deviations, .. } = plan;
    let (pinned, mut required) = (pinned(project, warnings), required(project, warnings));
    if let Some(&[3, minor, ..]) = settings.kind_version().map(components).as_deref() {
        let unmet = pinned.iter().chain(&required).find(|declared| !allows(&declared.range, minor));
        warnings.extend(unmet.map(|declared| format!("{declared}, but the kind is python:3.{minor}; change --kind")));
        return need(VersionRange::Any, format!("the kind is python:3.{minor}"));
    }
    let mut ignore = |declared: &Declaration, obstacle: String| {
        warnings.push(format!("{declared}, which is ignored, because {obstacle}"));
        deviations
            .push(format!("{declared}, but {obstacle}; correct it, or choose a version as in --kind python:3.13"));
    };
    if let Some(declared) = &required
        && let Some(obstacle) = obstacle(declared, None, None)
    {
        ignore(declared, obstacle);
        required = None;
    }
    let (oldest, newest) = compatibility::python_bounds(dependencies);
    if let Some(pinned) = pinned {
        match obstacle(&pinned, required.as_ref(), oldest.as_ref()) {
            Some(obstacle) => ignore(&pinned, obstacle),
            None => return binding(need(pinned.range.clone(), pinned.to_string())),
        }
    }
    narrowed(required, oldest, newest)
}

/// The version of Python that the project asks for.
pub(super) fn declared(project: &Project<'_>) -> Option<DeclaredRuntime> {
    let found = pinned(project, &mut Vec::new()).or_else(|| required(project, &mut Vec::new()))?;
    Some(DeclaredRuntime { reason: found.to_string(), range: found.range })
}

/// Why the project cannot run on the `declared` version. A node reports versions that do not exist.
fn obstacle(declared: &Declaration, required: Option<&Declaration>, oldest: Option<&Bound>) -> Option<String> {
    let minors: Vec<u64> = (0..=MAX_MINOR).filter(|minor| allows(&declared.range, *minor)).collect();
    let is_python_2 = (0..=MAX_PATCH).any(|patch| declared.range.matches(&format!("2.7.{patch}")));
    let newest = minors.last().copied().or(is_python_2.then_some(0))?;
    if newest < OLDEST_MINOR {
        return Some(format!("the oldest supported version is 3.{OLDEST_MINOR}"));
    }
    let contradicting = required.filter(|required| !minors.iter().any(|minor| allows(&required.range, *minor)));
    contradicting
        .map(Declaration::to_string)
        .or_else(|| Some(oldest.filter(|bound| bound.minor > newest)?.reason.clone()))
}

/// The `required` range, within each bound that leaves a version of it.
fn narrowed(required: Option<Declaration>, oldest: Option<Bound>, newest: Option<Bound>) -> ToolchainNeed {
    let (mut specifiers, mut reasons): (Vec<_>, Vec<_>) =
        required.iter().map(|it| (it.range.to_string(), it.to_string())).unzip();
    let mut minors: Vec<u64> = (OLDEST_MINOR..=MAX_MINOR).collect();
    minors.retain(|minor| required.iter().all(|declared| allows(&declared.range, *minor)));
    let lower = oldest.map(|bound| (bound.minor..=MAX_MINOR, format!(">=3.{}", bound.minor), bound.reason));
    let upper = newest.map(|bound| {
        let minor = bound.minor.clamp(OLDEST_MINOR, MAX_MINOR);
        (0..=minor, format!("<3.{}", minor + 1), bound.reason)
    });
    for (kept, specifier, reason) in lower.into_iter().chain(upper) {
        let count = minors.iter().filter(|minor| kept.contains(minor)).count();
        if count > 0 && count < minors.len() {
            minors.retain(|minor| kept.contains(minor));
            specifiers.push(specifier);
            reasons.push(reason);
        }
    }
    if reasons.is_empty() {
        return of_kind();
    }
    let need = need(VersionRange::Pep440(specifiers.join(",")), reasons.join(", and "));
    // The bounds of packages are estimates.
    if required.is_some() && specifiers.len() == 1 { binding(need) } else { need }
}

/// The one version that the project names.
fn pinned(project: &Project<'_>, warnings: &mut Vec<String>) -> Option<Declaration> {
    let first_line = |file: String| {
        let text = project.tree.read(&file)?;
        let mut lines = text.split(['\n', '\r']).filter_map(|line| line.split('#').next()).map(str::trim);
        Some((lines.find(|line| !line.is_empty())?.to_owned(), file))
    };
    let files = [".python-version", "runtime.txt"].into_iter().flat_map(|name| [project.path(name), name.to_owned()]);
    let mut declared: Vec<(String, String)> = files.filter_map(first_line).collect();
    declared.dedup();
    declared
        .extend(version_files::declared(project.tree, Tool::Python).map(|found| (found.text, found.file.to_owned())));
    declared.extend(pipenv::python_version(project));
    let EnvironmentFile { python, path, .. } = EnvironmentFile::read(project.tree);
    declared.extend(python.map(|text| (text, path)));

    for (text, file) in declared {
        let number = pattern!(r"(?i)^(?:c?python[-@= ]*)?([0-9][0-9.x*]*)(?:$|[\s/])").captures(&text);
        match number.and_then(|found| VersionRange::prefix(&found[1])).or_else(|| VersionRange::pep440(&text)) {
            Some(range) if range.to_string() == "3" => {}
            Some(range) => return Some(Declaration { range, file }),
            None => {
                warnings.push(format!("`{text:.40}` in {file} is ignored; name a version of CPython, such as 3.13"))
            }
        }
    }
    None
}

/// The range in pyproject.toml, or in that of the uv workspace.
fn required(project: &Project<'_>, warnings: &mut Vec<String>) -> Option<Declaration> {
    let declared = project.pyproject["project"]["requires-python"]
        .as_str()
        .or(project.tool("poetry")["dependencies"]["python"].as_str());
    let (text, file) = declared.map(|text| (text.to_owned(), project.path(PYPROJECT))).or_else(|| {
        // The key is in the first lines.
        let head = whisp_base::text::scan(&project.tree.head(&project.path("uv.lock"), 256)?);
        let line = head.lines().find(|line| line.starts_with("requires-python"))?;
        Some((
            toml::from_str::<toml::Table>(line).ok()?.get("requires-python")?.as_str()?.to_owned(),
            project.path("uv.lock"),
        ))
    })?;
    // Who writes `==3.12` does not mean 3.12.0.
    let specifiers = pattern!(r"^(==3\.[0-9]+)$").replace(&poetry::specifiers(&text).join(","), "$1.*").into_owned();
    let range = VersionRange::pep440(&specifiers);
    if range.is_none() {
        warnings.push(format!("the Python version `{text:.40}` in {file} is ignored; write a range such as >=3.11"));
    }
    range.filter(|range| *range != VersionRange::Any).map(|range| Declaration { range, file })
}

fn allows(range: &VersionRange, minor: u64) -> bool {
    (0..=MAX_PATCH).any(|patch| range.matches(&format!("3.{minor}.{patch}")))
}

fn need(range: VersionRange, reason: String) -> ToolchainNeed {
    ToolchainNeed { tool: Tool::Python, range, at_runtime: true, if_unmet: IfUnmet::Warn, reason }
}

fn binding(need: ToolchainNeed) -> ToolchainNeed {
    ToolchainNeed { if_unmet: IfUnmet::SameSeries, ..need }
}

impl std::fmt::Display for Declaration {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} asks for Python {}", self.file, self.range)
    }
}
