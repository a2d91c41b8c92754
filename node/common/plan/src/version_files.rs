//! The files in which mise and asdf name the versions of several tools.

use protocol::toolchain::Tool;
use serde_json::Value;
use whisp_base::text;

use crate::{BuildPlan, FileTree, PlanRefusal, PlanSettings, VersionRange};

/// The first that names a tool wins.
pub(crate) const FILES: [&str; 6] =
    [".mise.toml", "mise.toml", "mise/config.toml", ".config/mise.toml", ".config/mise/config.toml", ASDF];
const ASDF: &str = ".tool-versions";
/// The files that name the version of one tool.
const SINGLE: [(Tool, &str); 4] = [
    (Tool::Python, ".python-version"),
    (Tool::Python, "runtime.txt"),
    (Tool::Go, ".go-version"),
    (Tool::Java, ".java-version"),
];
const MAX_CHECKED_BYTES: u64 = 1 << 20;

pub(crate) struct DeclaredVersion {
    /// As it is written, such as `22`, `lts` or `temurin-21`.
    pub text: String,
    pub file: &'static str,
}

/// It skips a file that is not valid, which [`name_unused`] reports.
pub(crate) fn declared(tree: &FileTree, tool: Tool) -> Option<DeclaredVersion> {
    FILES.into_iter().find_map(|file| {
        let (_, text) = tools(tree, file).ok()?.into_iter().find(|(name, _)| is_name_of(tool, name))?;
        Some(DeclaredVersion { text, file })
    })
}

/// # Errors
/// If a file that may name the version of a planned toolchain is garbled, so that another version would be used.
pub(crate) fn require_text(tree: &FileTree, plan: &BuildPlan) -> Result<(), PlanRefusal> {
    let names = |file_tool: Tool| plan.toolchains.iter().any(|need| need.tool == file_tool);
    let single = SINGLE.into_iter().filter(|(tool, _)| names(*tool)).map(|(_, file)| file);
    for file in single.chain((!plan.toolchains.is_empty()).then_some(ASDF)) {
        let bytes = tree.head(file, MAX_CHECKED_BYTES).unwrap_or_default();
        text::decode_list(&bytes).map_err(|error| format!("{file}: {error}"))?;
    }
    Ok(())
}

/// The first line of a file such as `.go-version`.
pub(crate) fn single(tree: &FileTree, file: &'static str) -> Option<DeclaredVersion> {
    let text = tree.read(file)?;
    let line = text.split(['\n', '\r']).map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#'))?;
    Some(DeclaredVersion { text: line.to_owned(), file })
}

/// The version of a compiler that `--kind` or else the project pins, with the reason. `parse` reads a version's text.
pub(crate) fn pinned(
    settings: &PlanSettings,
    declared: Option<DeclaredVersion>,
    parse: fn(&str) -> Option<VersionRange>,
    warnings: &mut Vec<String>,
) -> Result<Option<(VersionRange, String)>, PlanRefusal> {
    if let Some(text) = settings.kind_version() {
        let Some(range) = parse(text) else { refuse!("`{text}` in --kind is not a version number") };
        return Ok(Some((range, "--kind names it".to_owned())));
    }
    let Some(DeclaredVersion { text, file }) = declared else { return Ok(None) };
    let range = parse(&text);
    if range.is_none() && !["latest", "stable", "system", "lts"].contains(&text.as_str()) {
        warnings.push(format!("`{text}` in {file} is not the number of a release, so it is not applied"));
    }
    Ok(range.map(|range| (range, format!("{file} names {text}"))))
}

/// Warns of the tools and variables that the plan does not take from these files.
pub(crate) fn name_unused(tree: &FileTree, plan: &mut BuildPlan) {
    for file in FILES {
        let names = match tools(tree, file) {
            Ok(tools) => tools.into_iter().map(|(name, _)| name),
            Err(refusal) => {
                plan.warnings.push(format!("{refusal}; its versions are not applied"));
                continue;
            }
        };
        let is_used = |name: &String| plan.toolchains.iter().any(|need| is_name_of(need.tool, name));
        let mut unused: Vec<String> = names.filter(|name| !is_used(name)).collect();
        if file != ASDF && tree.toml(file).ok().flatten().is_some_and(|document| document["env"].is_object()) {
            unused.push("[env]".to_owned());
        }
        if !unused.is_empty() {
            plan.warnings.push(format!("these entries of {file} are not applied: {}", unused.join(", ")));
        }
    }
}

fn is_name_of(tool: Tool, name: &str) -> bool {
    let name = name.strip_prefix("core:").unwrap_or(name);
    name == tool.as_str() || matches!((tool, name), (Tool::NodeJs, "node") | (Tool::Go, "golang"))
}

/// The names in `file`, each with its first version.
fn tools(tree: &FileTree, file: &str) -> Result<Vec<(String, String)>, PlanRefusal> {
    if file == ASDF {
        let text = tree.read(file).unwrap_or_default();
        let tool = |line: &str| {
            let mut words = line.split('#').next()?.split_whitespace().map(str::to_owned);
            Some((words.next()?, words.next().unwrap_or_default()))
        };
        return Ok(text.split(['\n', '\r']).filter_map(tool).collect());
    }
    let document = tree.toml(file)?.unwrap_or_default();
    let tool = |(name, value): (&String, &Value)| {
        let first = value.get(0).unwrap_or(value);
        match first.get("version").unwrap_or(first) {
            Value::String(text) => Ok((name.clone(), text.trim_start_matches("prefix:").to_owned())),
            // As a number, 3.10 would be 3.1.
            _ => refuse!("the version of {name} in {file} must be in quotes"),
        }
    };
    document["tools"].as_object().into_iter().flatten().map(tool).collect()
}
