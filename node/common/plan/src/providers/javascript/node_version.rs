//! Chooses the versions of Node.js and Bun.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nodejs_semver::Range;
use protocol::{app::Form, toolchain::Tool};

use super::{
    EXTENSIONS, LANGUAGE,
    manager::ManagerKind,
    project::{Package, Project},
};
use crate::{
    BuildPlan, IfUnmet, PlanRefusal, PlanSettings, ToolchainNeed, VersionRange, frameworks, model::DeclaredRuntime,
    version_files,
};

pub(super) const NODE_FILES: [&str; 2] = [".nvmrc", ".node-version"];
/// The names of the releases with long-term support, from version 4 in steps of two.
const LTS_NAMES: [&str; 12] = [
    "argon", "boron", "carbon", "dubnium", "erbium", "fermium", "gallium", "hydrogen", "iron", "jod", "krypton",
    "lithium",
];
/// From this version on, one release gets long-term support each October.
const FIRST_YEARLY_LTS: u64 = 26;
/// 1 November 2026, since the Unix epoch.
const FIRST_YEARLY_LTS_DATE: Duration = Duration::from_secs(1_793_491_200);
const YEAR: Duration = Duration::from_secs(31_557_600);
/// The oldest versions that run the build's helpers, and the launchers of handlers.
const OLDEST_FOR_SERVERS: u64 = 16;
const OLDEST_FOR_HANDLERS: u64 = 18;
/// A package whose range ends below this version has usually just not updated it.
const OLDEST_UPPER_BOUND: u64 = 24;
/// What packages need from a major version on, the newest first, for projects whose lockfile does not say so.
const KNOWN_ENGINES: [(&str, u64, &str); 16] = [
    ("@angular/core", 22, "^22.22.3 || ^24.15 || >=26"),
    ("@angular/core", 20, "^20.19 || >=22.12"),
    ("@nestjs/core", 11, ">=20"),
    ("@react-router/dev", 8, ">=22.22"),
    ("@react-router/dev", 7, ">=20"),
    ("astro", 6, ">=22.12"),
    ("astro", 5, "^18.20.8 || ^20.3 || >=22"),
    ("better-sqlite3", 13, ">=22.12"),
    ("better-sqlite3", 12, ">=20"),
    ("fastify", 5, ">=20"),
    ("next", 16, ">=20.9"),
    ("nuxt", 4, "^22.22.3 || ^24.15 || >=26"),
    ("nuxt", 3, "^20.19 || >=22.12"),
    ("prisma", 7, "^20.19 || >=22.12"),
    ("tailwindcss", 4, ">=20"),
    ("vite", 7, "^20.19 || >=22.12"),
];

struct Requirement {
    range: VersionRange,
    /// Such as ".nvmrc asks for 22".
    reason: String,
}

impl Requirement {
    /// What both allow. `self` stays as it is if `other` excludes none or all of its versions.
    fn and(self, other: Self) -> Self {
        match intersection(&self.range, &other.range) {
            Some(_) if self.range == VersionRange::Any => other,
            Some(range) if !self.implies(&other) => {
                Self { range, reason: format!("{}, and {}", self.reason, other.reason) }
            }
            _ => self,
        }
    }

    fn implies(&self, other: &Self) -> bool {
        intersection(&self.range, &other.range) == intersection(&self.range, &self.range)
    }
}

pub(super) fn add_node(project: &Project, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
    let mut declared = declarations(project, Tool::NodeJs, "node", &NODE_FILES, &mut plan.warnings)?;
    let kind = settings.kind_version().and_then(VersionRange::prefix);
    let is_fixed = kind.is_some() || plan.app.is_none();
    let oldest =
        if matches!(plan.form(), Some(Form::Fetch | Form::Lambda)) { OLDEST_FOR_HANDLERS } else { OLDEST_FOR_SERVERS };
    let at_runtime = plan.form() != Some(Form::Static);
    let supported = VersionRange::Npm(format!(">={oldest}"));
    for Requirement { reason, .. } in
        declared.extract_if(.., |found| !is_fixed && intersection(&found.range, &supported).is_none())
    {
        plan.warnings.push(format!("{reason}, but the oldest supported Node.js is {oldest}, so a current one is used"));
        if at_runtime {
            plan.deviations.push(format!(
                "{reason}, but the oldest supported Node.js is {oldest}; correct it, or choose a version as in --kind nodejs:22"
            ));
        }
    }
    let is_pinned = if kind.is_some() { plan.app.is_some() } else { !is_fixed && !declared.is_empty() };
    let mut chosen = match kind {
        Some(range) => Requirement { reason: format!("the kind is {LANGUAGE}:{range}"), range },
        None if is_fixed || declared.is_empty() => {
            Requirement { range: VersionRange::Any, reason: "the project is JavaScript".to_owned() }
        }
        None => declared.remove(0),
    };
    let (declared_count, asked) = (declared.len(), chosen.range.clone());
    for (index, other) in declared.into_iter().chain(implied(project, plan)).enumerate() {
        match intersection(&chosen.range, &other.range) {
            None => plan
                .warnings
                .push(format!("{}, but Node.js {} is used, because {}", other.reason, chosen.range, chosen.reason)),
            Some(_) if index < declared_count || is_fixed && chosen.range == VersionRange::Any => {}
            Some(_) => chosen = chosen.and(other),
        }
    }
    let Requirement { range, reason } = chosen;
    // What packages add to an open range is only their authors' advice.
    let is_binding = is_pinned && asked != VersionRange::Any && (range == asked || !asked.matches("999"));
    let if_unmet = if is_binding && at_runtime { IfUnmet::SameSeries } else { IfUnmet::Warn };
    plan.toolchains.push(ToolchainNeed { tool: Tool::NodeJs, range, at_runtime, if_unmet, reason });
    Ok(())
}

/// The version of Node.js that the project asks for.
pub(super) fn declared(project: &Project) -> Option<DeclaredRuntime> {
    let all = declarations(project, Tool::NodeJs, "node", &NODE_FILES, &mut Vec::new()).ok()?;
    all.into_iter().next().map(|Requirement { range, reason }| DeclaredRuntime { range, reason })
}

/// Bun as a tool of the build.
pub(super) fn bun(project: &Project, warnings: &mut Vec<String>) -> Result<ToolchainNeed, PlanRefusal> {
    let pinned = project
        .manager
        .version
        .as_deref()
        .filter(|_| project.manager.kind == ManagerKind::Bun)
        .and_then(VersionRange::npm);
    let pinned = pinned.map(|range| Requirement { reason: format!("`packageManager` asks for {range}"), range });
    let declared = declarations(project, Tool::Bun, "bun", &[".bun-version"], warnings)?;
    let any = Requirement { range: VersionRange::Any, reason: "the project uses Bun".to_owned() };
    let Requirement { range, reason } = pinned.into_iter().chain(declared).next().unwrap_or(any);
    let if_unmet = if range == VersionRange::Any { IfUnmet::Warn } else { IfUnmet::SameSeries };
    Ok(ToolchainNeed { tool: Tool::Bun, range, at_runtime: false, if_unmet, reason })
}

/// What the project declares for `tool`, in order of precedence. `key` is its name in `package.json`.
fn declarations(
    project: &Project,
    tool: Tool,
    key: &str,
    files: &[&str],
    warnings: &mut Vec<String>,
) -> Result<Vec<Requirement>, PlanRefusal> {
    let mut texts = Vec::new();
    for file in files {
        let text = project.tree.configuration(file)?.unwrap_or_default();
        let line = text
            .split(['\r', '\n'])
            .filter_map(|line| line.split('#').next())
            .map(str::trim)
            .find(|line| !line.is_empty());
        texts.extend(line.map(|line| ((*file).to_owned(), line.to_owned())));
    }
    texts.extend(version_files::declared(&project.tree, tool).map(|found| (found.file.to_owned(), found.text)));
    for section in ["volta", "engines"] {
        if let Some(value) = project.root.manifest[section].get(key) {
            texts.push((format!("`{section}.{key}`"), value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
        }
    }
    let mut found = Vec::new();
    for (place, text) in texts {
        match parse(tool, &text) {
            Some(range) => found.push(Requirement { range, reason: format!("{place} asks for {text}") }),
            None => warnings.push(format!("{place} is ignored, because `{text:.40}` is not a version")),
        }
    }
    Ok(found)
}

fn parse(tool: Tool, text: &str) -> Option<VersionRange> {
    let text = text.to_ascii_lowercase();
    let named = LTS_NAMES.iter().position(|name| *name == text.trim_start_matches("lts/"));
    match (text.as_str(), named) {
        (_, Some(index)) => Some(VersionRange::Prefix((4 + 2 * index).to_string())),
        ("lts" | "lts/*", _) => Some(VersionRange::Prefix(current_lts().to_string())),
        ("node" | "latest" | "stable" | "current", _) if tool == Tool::NodeJs => {
            Some(VersionRange::Npm(format!(">={}", current_lts())))
        }
        ("latest" | "system", _) => Some(VersionRange::Any),
        (text, _) => VersionRange::prefix(text).or_else(|| VersionRange::npm(text)),
    }
}

#[allow(clippy::disallowed_methods, reason = "the meaning of `lts/*` depends on the date")]
fn current_lts() -> u64 {
    lts_at(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn lts_at(since_epoch: Duration) -> u64 {
    FIRST_YEARLY_LTS + since_epoch.saturating_sub(FIRST_YEARLY_LTS_DATE).as_secs() / YEAR.as_secs()
}

/// What the project needs without declaring it. The node compares that with the versions that it has.
fn implied(project: &Project, plan: &BuildPlan) -> Option<Requirement> {
    let needs = of_packages(project).into_iter().chain(of_features(project, plan));
    let requirements = needs.filter_map(|(what, text)| {
        let range = VersionRange::npm(text).filter(is_relevant)?;
        Some(Requirement { range, reason: format!("{what} needs Node.js {text}") })
    });
    requirements.reduce(|all, next| if next.implies(&all) { next } else { all.and(next) })
}

/// Whether a package's `range` excludes the oldest supported version, and allows a recent one.
fn is_relevant(range: &VersionRange) -> bool {
    let mut recent = OLDEST_UPPER_BOUND..=current_lts() + 1;
    !range.matches(&OLDEST_FOR_SERVERS.to_string()) && recent.any(|major| range.matches(&format!("{major}.999")))
}

/// The packages that the build or the app cannot do without, each with its range of Node.js.
fn of_packages(project: &Project) -> Vec<(&str, &str)> {
    let is_essential = |name: &str| {
        let is_framework = name == "@angular/cli" || frameworks::of(LANGUAGE).any(|row| row.package == name);
        project.packages().any(|package| package.needs(name) || is_framework && package.uses(name))
    };
    let locked = project.manager.lockfile.iter().flat_map(|lockfile| &lockfile.engines);
    let mut found: Vec<(&str, &str)> = locked.map(|(name, range)| (name.as_str(), range.as_str())).collect();
    found.retain(|(name, _)| is_essential(name));
    for (name, major, range) in KNOWN_ENGINES {
        let has_it = |package: &Package| {
            package.major_of(name) >= Some(major) || package.dependencies().any(|listed| listed == (name, "latest"))
        };
        if found.iter().all(|(other, _)| *other != name) && project.packages().any(has_it) {
            found.push((name, range));
        }
    }
    found
}

fn of_features<'a>(project: &'a Project, plan: &BuildPlan) -> Option<(&'a str, &'a str)> {
    let typescript = pattern!(r"(?:^|\s)node (?:--\S*(?:types|env-file|warning)\S* )*\S+\.[cm]?ts$");
    if plan.command().is_some_and(|command| typescript.is_match(command)) {
        return Some(("running TypeScript", ">=22.18"));
    }
    if project.manager.kind == ManagerKind::Pnpm && project.manager.major() >= Some(11) {
        return Some(("pnpm", ">=22.13"));
    }
    let uses_sqlite = || project.tree.sources(EXTENSIONS).iter().any(|(_, text)| text.contains("node:sqlite"));
    (plan.command().is_some() && uses_sqlite()).then_some(("node:sqlite", ">=22.13"))
}

pub(super) fn intersection(one: &VersionRange, other: &VersionRange) -> Option<VersionRange> {
    let [one, other] = [one, other].map(|range| Range::parse(range.to_string()).ok());
    VersionRange::npm(&one?.intersect(&other?)?.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_long_term_release_changes_each_autumn() {
        // 1970, 1 October 2027, 2 November 2027 and 1 January 2030.
        let dates = [0, 1_822_348_800, 1_825_113_600, 1_893_456_000];
        assert_eq!(dates.map(Duration::from_secs).map(lts_at), [26, 26, 27, 29]);
    }
}
