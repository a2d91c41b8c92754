//! Chooses the versions of Node.js and Bun.

use nodejs_semver::Range;
use protocol::{app::Form, toolchain::Tool};

use super::{EXTENSIONS, LANGUAGE, manager::ManagerKind, project::Project};
use crate::{BuildPlan, IfUnmet, PlanRefusal, PlanSettings, ToolchainNeed, VersionRange, frameworks, version_files};

/// The names of the releases with long-term support, from version 4 in steps of two.
const LTS_NAMES: [&str; 11] =
    ["argon", "boron", "carbon", "dubnium", "erbium", "fermium", "gallium", "hydrogen", "iron", "jod", "krypton"];
const NEWEST_LTS: usize = 2 + 2 * LTS_NAMES.len();
/// The oldest versions that run the build's helpers, and the launchers of handlers.
const OLDEST_FOR_SERVERS: u64 = 16;
const OLDEST_FOR_HANDLERS: u64 = 18;
/// The last version of the default kind.
const USUAL_VERSION: &str = "20.999.0";
/// Packages that fail on Node.js 20 from a major version on, for lockfiles that do not say so.
const NEED_NODE_22: [(&str, u64); 4] =
    [("astro", 6), ("better-sqlite3", 13), ("@angular/core", 22), ("@react-router/dev", 8)];

struct Requirement {
    range: VersionRange,
    /// Such as ".nvmrc asks for 22".
    reason: String,
}

pub(super) fn add_node(project: &Project, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
    let mut declared = declarations(project, Tool::NodeJs, "node", &[".nvmrc", ".node-version"], &mut plan.warnings)?;
    let kind = settings.kind_version().and_then(VersionRange::prefix);
    let is_fixed = kind.is_some() || plan.app.is_none();
    let oldest =
        if matches!(plan.form(), Some(Form::Fetch | Form::Lambda)) { OLDEST_FOR_HANDLERS } else { OLDEST_FOR_SERVERS };
    let supported = VersionRange::Npm(format!(">={oldest}"));
    for Requirement { reason, .. } in
        declared.extract_if(.., |found| !is_fixed && intersection(&found.range, &supported).is_none())
    {
        plan.warnings.push(format!("{reason}, but the oldest supported Node.js is {oldest}, so a current one is used"));
    }
    let mut chosen = match kind {
        Some(range) => Requirement { reason: format!("the kind is {LANGUAGE}:{range}"), range },
        None if is_fixed || declared.is_empty() => {
            Requirement { range: VersionRange::Any, reason: "the project is JavaScript".to_owned() }
        }
        None => declared.remove(0),
    };
    let declared_count = declared.len();
    for (index, other) in declared.into_iter().chain(implied(project, plan)).enumerate() {
        match intersection(&chosen.range, &other.range) {
            None => plan
                .warnings
                .push(format!("{}, but Node.js {} is used, because {}", other.reason, chosen.range, chosen.reason)),
            Some(_) if is_fixed || index < declared_count || !chosen.range.matches(USUAL_VERSION) => {}
            Some(_) if chosen.range == VersionRange::Any => chosen = other,
            Some(range) => chosen = Requirement { range, reason: format!("{}, and {}", chosen.reason, other.reason) },
        }
    }
    let Requirement { range, reason } = chosen;
    let at_runtime = plan.form() != Some(Form::Static);
    plan.toolchains.push(ToolchainNeed { tool: Tool::NodeJs, range, at_runtime, if_unmet: IfUnmet::Warn, reason });
    Ok(())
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
    Ok(ToolchainNeed { tool: Tool::Bun, range, at_runtime: false, if_unmet: IfUnmet::Warn, reason })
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
        ("lts" | "lts/*", _) => Some(VersionRange::Prefix(NEWEST_LTS.to_string())),
        ("node" | "latest" | "stable" | "current", _) if tool == Tool::NodeJs => {
            Some(VersionRange::Npm(format!(">={NEWEST_LTS}")))
        }
        ("latest" | "system", _) => Some(VersionRange::Any),
        (text, _) => VersionRange::prefix(text).or_else(|| VersionRange::npm(text)),
    }
}

/// What the project needs without declaring it, if the default kind is too old for that.
fn implied(project: &Project, plan: &BuildPlan) -> Option<Requirement> {
    let needs = |what: &str, range: &str| {
        Some(Requirement { range: VersionRange::npm(range)?, reason: format!("{what} needs Node.js {range}") })
    };
    let manager = &project.manager;
    if manager.kind == ManagerKind::Pnpm && manager.major() >= Some(11) {
        return needs("pnpm", ">=22.13");
    }
    let is_essential = |name: &str| {
        let is_framework = name == "@angular/cli" || frameworks::of(LANGUAGE).any(|row| row.package == name);
        project.packages().any(|package| package.needs(name) || is_framework && package.uses(name))
    };
    let engines = manager.lockfile.iter().flat_map(|lockfile| &lockfile.engines).filter(|(name, _)| is_essential(name));
    let mut locked = engines.filter_map(|(name, range)| needs(name, range));
    if let Some(found) =
        locked.find(|found| !found.range.matches(USUAL_VERSION) && found.range.matches(&format!("{NEWEST_LTS}.999.0")))
    {
        return Some(found);
    }
    if let Some((name, _)) = NEED_NODE_22
        .iter()
        .find(|(name, major)| project.packages().any(|package| package.major_of(name) >= Some(*major)))
    {
        return needs(name, ">=22.12");
    }
    if pattern!(r"(?:^|\s)node (?:--\S*(?:types|env-file|warning)\S* )*\S+\.[cm]?ts$").is_match(plan.command()?) {
        return needs("running TypeScript", ">=22.18");
    }
    needs("node:sqlite", ">=22.13")
        .filter(|_| project.tree.sources(EXTENSIONS).iter().any(|(_, text)| text.contains("node:sqlite")))
}

pub(super) fn intersection(one: &VersionRange, other: &VersionRange) -> Option<VersionRange> {
    let [one, other] = [one, other].map(|range| Range::parse(range.to_string()).ok());
    Some(VersionRange::Npm(one?.intersect(&other?)?.to_string()))
}
