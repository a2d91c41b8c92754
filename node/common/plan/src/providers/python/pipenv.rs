//! Translates Pipfile.lock, or else the Pipfile, to standard requirements.

use serde_json::Value;

use super::{
    dependencies::{Dependencies, RequirementList, normalize},
    poetry::{extras, git_url},
    project::{Project, fields, items, strings},
};
use crate::PlanRefusal;

const PIPFILE: &str = "Pipfile";
const LOCKFILE: &str = "Pipfile.lock";
const MARKER_KEYS: [&str; 5] = ["sys_platform", "os_name", "platform_system", "platform_machine", "python_version"];

pub(super) fn read(project: &Project<'_>) -> Result<Dependencies, PlanRefusal> {
    let (pipfile, lockfile) = (pipfile(project)?, lockfile(project)?);
    let is_locked = project.has(LOCKFILE);
    let locked: Vec<String> = fields(&lockfile["default"]).map(|(name, _)| normalize(name)).collect();
    let unlocked: Vec<_> =
        fields(&pipfile["packages"]).filter(|(name, _)| !locked.contains(&normalize(name))).collect();

    let is_complete = is_locked && unlocked.is_empty();
    let mut list = RequirementList { needs_uv: is_locked, is_complete, ..RequirementList::default() };
    let sources = items(if is_locked { &lockfile["_meta"]["sources"] } else { &pipfile["source"] });
    let is_private = |url: &&str| !pattern!(r"^https?://pypi\.(?:python\.)?org/").is_match(url);
    for url in sources.filter_map(|source| source["url"].as_str()).filter(is_private) {
        // uv then takes no package from the public index that this one has.
        list.needs_uv = true;
        list.remote.push(format!("--extra-index-url {}", pattern!(r"\$(\w+)").replace_all(url, "$${${1}}")));
    }
    for (name, entry) in fields(&lockfile["default"]).chain(unlocked.iter().copied()) {
        match entry["path"].as_str().or(entry["file"].as_str()).filter(|path| !path.contains("://")) {
            Some(path) => list.add_path(project, &format!("{path}{}", extras(entry)), entry["editable"] == true)?,
            None => list.remote.push(requirement(name, entry)),
        }
    }

    let mut found = list.into_dependencies(project, &project.path(if is_locked { LOCKFILE } else { PIPFILE }));
    // Pipenv locks for one interpreter, so these versions hold whatever their markers say.
    for (name, entry) in fields(&lockfile["default"]) {
        found
            .versions
            .insert(normalize(name), entry["version"].as_str().map(|pin| pin.trim_start_matches('=').to_owned()));
    }
    let stale = unlocked.first().filter(|_| is_locked);
    found.warnings.extend(stale.map(|(name, _)| format!("{LOCKFILE} lacks `{name}`; run `pipenv lock`")));
    Ok(found)
}

/// The version of Python under `[requires]`, with its file. The minor version is what Pipenv's users choose.
pub(super) fn python_version(project: &Project<'_>) -> Option<(String, String)> {
    let of = |requires: &Value, file: &str| {
        let version = requires["python_version"].as_str().or(requires["python_full_version"].as_str())?;
        Some((version.to_owned(), project.path(file)))
    };
    of(&pipfile(project).ok()?["requires"], PIPFILE)
        .or_else(|| of(&lockfile(project).ok()?["_meta"]["requires"], LOCKFILE))
}

fn requirement(name: &str, entry: &Value) -> String {
    let origin = match git_url(entry).as_deref().or(entry["file"].as_str()).or(entry["path"].as_str()) {
        Some(url) => format!(" @ {url}"),
        None => match entry.as_str().or(entry["version"].as_str()).unwrap_or_default() {
            "*" => String::new(),
            version if version.starts_with(|c: char| c.is_ascii_digit()) => format!("=={version}"),
            specifiers => specifiers.to_owned(),
        },
    };
    let keyed = MARKER_KEYS.into_iter().filter_map(|key| Some(format!("{key} {}", entry[key].as_str()?)));
    let conditions: Vec<String> = keyed.chain(entry["markers"].as_str().map(|text| format!("({text})"))).collect();
    let marker = if conditions.is_empty() { String::new() } else { format!(" ; {}", conditions.join(" and ")) };
    let hashes: String = strings(&entry["hashes"]).flat_map(|hash| [" --hash=", hash]).collect();
    format!("{name}{}{origin}{marker}{hashes}", extras(entry))
}

pub(super) fn pipfile(project: &Project<'_>) -> Result<Value, PlanRefusal> {
    Ok(project.tree.toml(&project.path(PIPFILE))?.unwrap_or_default())
}

pub(super) fn lockfile(project: &Project<'_>) -> Result<Value, PlanRefusal> {
    let path = project.path(LOCKFILE);
    let Some(text) = project.tree.lockfile(&path)? else { return Ok(Value::Null) };
    serde_json::from_str(&text)
        .map_err(|error| PlanRefusal::from(format!("{path} is not valid JSON: {error}; run `pipenv lock`")))
}
