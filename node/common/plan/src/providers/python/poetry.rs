//! Translates `[tool.poetry.dependencies]` to standard requirements.

use serde_json::Value;

use super::{
    dependencies::{RequirementList, name_of, normalize},
    project::{Project, fields, strings},
};
use crate::{PlanRefusal, version::components};

const PRODUCTION_GROUPS: [&str; 3] = ["main", "prod", "production"];

/// The normalized names of the packages that Poetry's tables require in production.
pub(super) fn production_names(project: &Project<'_>) -> Vec<String> {
    let poetry = project.tool("poetry");
    let groups = PRODUCTION_GROUPS.into_iter().flat_map(|group| fields(&poetry["group"][group]["dependencies"]));
    let entries = fields(&poetry["dependencies"]).chain(groups);
    let required = entries.filter(|(name, entry)| *name != "python" && entry["optional"] != true);
    required.map(|(name, _)| normalize(name)).collect()
}

pub(super) fn add_dependencies(
    project: &Project<'_>,
    is_locked: bool,
    list: &mut RequirementList,
) -> Result<(), PlanRefusal> {
    let (poetry, has_standard_list) = (project.tool("poetry"), !list.remote.is_empty());
    let groups = PRODUCTION_GROUPS.into_iter().flat_map(|group| fields(&poetry["group"][group]["dependencies"]));
    // Beside a standard list, the table only says where packages come from.
    let has_location = |entry: &Value| ["path", "git", "url"].into_iter().any(|key| entry[key].is_string());
    let main = fields(&poetry["dependencies"]).filter(|(_, entry)| !has_standard_list || has_location(entry));
    for (name, value) in main.chain(groups).filter(|(name, _)| *name != "python") {
        let alternatives = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        for entry in alternatives.iter().filter(|entry| entry["optional"] != true) {
            match entry["path"].as_str() {
                Some(path) => {
                    list.remote.retain(|line| name_of(line) != Some(normalize(name)));
                    list.add_path(project, &format!("{path}{}", extras(entry)), entry["develop"] == true)?;
                }
                None => {
                    list.remote.push(format!("{name}{}{}{}", extras(entry), origin(entry, is_locked), marker(entry)))
                }
            }
        }
    }
    Ok(())
}

/// What follows a requirement's name.
fn origin(entry: &Value, is_locked: bool) -> String {
    if let Some(url) = git_url(entry).as_deref().or(entry["url"].as_str()) {
        return format!(" @ {url}");
    }
    match entry.as_str().or(entry["version"].as_str()).unwrap_or_default() {
        // The lockfile has chosen one of the alternatives.
        constraint if is_locked && constraint.contains('|') => String::new(),
        constraint => specifiers(constraint).join(","),
    }
}

/// Pipenv has the same keys.
pub(super) fn extras(entry: &Value) -> String {
    let names: Vec<&str> = strings(&entry["extras"]).collect();
    if names.is_empty() { String::new() } else { format!("[{}]", names.join(",")) }
}

pub(super) fn git_url(entry: &Value) -> Option<String> {
    let given = entry["git"].as_str()?.trim_start_matches("git+");
    let url = if given.contains("://") { given.to_owned() } else { format!("ssh://{}", given.replacen(':', "/", 1)) };
    let reference = ["rev", "ref", "tag", "branch"].into_iter().find_map(|key| entry[key].as_str());
    let reference = reference.map(|name| format!("@{name}")).unwrap_or_default();
    let directory = entry["subdirectory"].as_str().map(|path| format!("#subdirectory={path}")).unwrap_or_default();
    Some(format!("git+{url}{reference}{directory}"))
}

fn marker(entry: &Value) -> String {
    let python = specifiers(entry["python"].as_str().unwrap_or_default()).into_iter().map(|specifier| {
        let (operator, version) = specifier.split_at(specifier.find(|c: char| c.is_ascii_digit()).unwrap_or(0));
        let variable = if components(version).len() > 2 { "python_full_version" } else { "python_version" };
        format!("{variable} {operator} '{version}'")
    });
    let platform = entry["platform"].as_str().map(|name| format!("sys_platform == '{name}'"));
    let conditions: Vec<String> =
        python.chain(platform).chain(entry["markers"].as_str().map(|text| format!("({text})"))).collect();
    if conditions.is_empty() { String::new() } else { format!(" ; {}", conditions.join(" and ")) }
}

/// A constraint such as `^1.2` in the syntax of PEP 440. That has no alternatives, so the last one counts.
pub(super) fn specifiers(constraint: &str) -> Vec<String> {
    let alternative = constraint.rsplit('|').next().unwrap_or_default();
    let mut specifiers = Vec::new();
    for found in pattern!(r"([\^~<>=!]*)\s*v?([\w*][^\s,\^~<>=]*)").captures_iter(alternative) {
        let (operator, version) = (&found[1], found[2].replace(".x", ".*"));
        let numbers = components(&version);
        let last = numbers.len().saturating_sub(1);
        let fixed = match operator {
            "^" => Some(numbers.iter().position(|number| *number != 0).unwrap_or(last)),
            "~" => Some(last.min(1)),
            _ => None,
        };
        match fixed.filter(|_| !numbers.is_empty()) {
            Some(position) => {
                let bound = numbers[..position].iter().copied().chain([numbers[position].saturating_add(1)]);
                specifiers.push(format!(">={}", version.trim_end_matches(".*")));
                specifiers.push(format!("<{}", bound.map(|number| number.to_string()).collect::<Vec<_>>().join(".")));
            }
            None if version == "*" => {}
            None if matches!(operator, "" | "=") => specifiers.push(format!("=={version}")),
            None => specifiers.push(format!("{operator}{version}")),
        }
    }
    specifiers
}
