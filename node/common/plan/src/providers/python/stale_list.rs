//! Decides between a requirements.txt and a lockfile beside it.
//!
//! The lockfile wins if it installs all that the list names. A list that adds to it wins if it has the locked versions.
//! Otherwise either file may be the outdated one.

use std::collections::{BTreeMap, BTreeSet};

use pep440_rs::{Operator, Version, VersionSpecifiers};
use serde_json::Value;

use super::{
    dependencies::{Manifest, name_of, normalize},
    lockfile::Lockfile,
    pip::{self, Listed, REQUIREMENTS},
    pipenv, poetry,
    project::{Project, fields, items, strings},
};
use crate::{PlanRefusal, paths::resolve, version::parse};

/// What a lockfile has, by normalized name.
#[derive(Default)]
struct Locked {
    versions: BTreeMap<String, Vec<Version>>,
    /// What the project itself requires in production.
    direct: BTreeSet<String>,
    /// Those, and what they require.
    installed: BTreeSet<String>,
    /// The packages in the folder, by their path in the tree.
    local: BTreeMap<String, String>,
}

/// How a line of the list relates to the locked versions of its package.
#[derive(PartialEq, Eq)]
enum Agreement {
    Pins,
    Allows,
    PinsOlder,
    Contradicts,
}

/// Whether the lockfile `name` is installed instead of requirements.txt. Refuses if neither can stand for both.
pub(super) fn yields_to(project: &Project<'_>, name: &str, manifest: Manifest) -> Result<bool, PlanRefusal> {
    let locked = match manifest {
        Manifest::Pipenv => Locked::of_pipenv(project)?,
        _ => Locked::of_pyproject(project, name)?,
    };
    // Such a lockfile has only the tools for development.
    if locked.direct.is_empty() {
        return Ok(false);
    }
    let listed = pip::listed(project)?;
    let Some(addition) = locked.first_addition(project, &listed) else { return Ok(true) };
    if locked.is_exported_in(&listed) {
        return Ok(false);
    }
    let (list, lockfile) = (project.path(REQUIREMENTS), project.path(name));
    refuse!(
        "{list} and {lockfile} disagree, and either may be outdated: {list} has {addition}, which {lockfile} does not \
         install; delete one of them, or lock that too and export {list} again"
    )
}

impl Locked {
    fn of_pyproject(project: &Project<'_>, name: &str) -> Result<Self, PlanRefusal> {
        let declared = strings(&project.pyproject["project"]["dependencies"]).filter_map(name_of);
        let mut found = Self { direct: declared.chain(poetry::production_names(project)).collect(), ..Self::default() };
        if found.direct.is_empty() && project.tool("uv")["workspace"].is_null() {
            return Ok(found);
        }
        let lockfile = Lockfile::read(project.tree, &project.path(name))?;
        if found.direct.is_empty() {
            found.direct.extend(strings(&lockfile.document["manifest"]["members"]).map(normalize));
        }
        let packages = lockfile.packages();
        for (name, entries) in &packages {
            entries.iter().for_each(|entry| found.add(project, name, entry));
        }
        let mut pending: Vec<String> = found.direct.iter().cloned().collect();
        while let Some(name) = pending.pop() {
            if let Some(entries) = packages.get(&name)
                && found.installed.insert(name)
            {
                pending.extend(entries.iter().flat_map(|entry| dependencies_of(entry)));
            }
        }
        Ok(found)
    }

    fn of_pipenv(project: &Project<'_>) -> Result<Self, PlanRefusal> {
        let (pipfile, lockfile) = (pipenv::pipfile(project)?, pipenv::lockfile(project)?);
        let names = |table: &Value| fields(table).map(|(name, _)| normalize(name)).collect::<BTreeSet<_>>();
        let direct = names(if pipfile.is_null() { &lockfile["default"] } else { &pipfile["packages"] });
        let mut found = Self { direct, installed: names(&lockfile["default"]), ..Self::default() };
        fields(&lockfile["default"]).for_each(|(name, entry)| found.add(project, &normalize(name), entry));
        Ok(found)
    }

    fn add(&mut self, project: &Project<'_>, name: &str, entry: &Value) {
        let version = entry["version"].as_str().and_then(|text| parse::<Version>(text.trim_start_matches('=')));
        self.versions.entry(name.to_owned()).or_default().extend(version);
        let source = &entry["source"];
        let locations = [&entry["path"], &source["editable"], &source["directory"], &source["url"]];
        let path = locations.into_iter().find_map(Value::as_str).filter(|path| !path.contains("://"));
        self.local.extend(path.and_then(|path| resolve(&project.dir, path)).map(|path| (path, name.to_owned())));
    }

    /// The first thing in the list that the lockfile does not stand for. No URL is quoted, because it may have a password.
    fn first_addition(&self, project: &Project<'_>, listed: &Listed) -> Option<String> {
        let is_public_index = |line: &&String| pattern!(r"^(?:-i|--index-url)[ =]+https://pypi\.org/").is_match(line);
        for line in listed.list.remote.iter().filter(|line| !is_public_index(line)) {
            let Some(name) = name_of(line) else { return Some("an option or a URL".to_owned()) };
            let is_plain = pattern!(r"^[\w.-]+\s*(?:$|[(<>=!~;]|--)").is_match(line);
            let is_refuted = self.agreement(&name, line) == Agreement::Contradicts || listed.raised.contains(line);
            if !is_plain || is_refuted || !self.installed.contains(&name) {
                return Some(format!("`{}`", line.split(['@', ';']).next()?.split(" --").next()?.trim()));
            }
        }
        let is_locked = |line: &&String| {
            let path = resolve(&project.dir, line.trim_start_matches("-e ").trim());
            path.is_some_and(|path| path == project.dir || self.local.contains_key(&path))
        };
        let has_other_path = listed.has_unknown_path || listed.list.local.iter().any(|line| !is_locked(&line));
        has_other_path.then(|| "a path".to_owned())
    }

    /// Whether the list has all that the project requires, and the locked version of each package that both have.
    fn is_exported_in(&self, listed: &Listed) -> bool {
        let lines = || listed.list.remote.iter().filter_map(|line| Some((name_of(line)?, line)));
        let is_pinned = |(name, line): (String, &String)| {
            let is_free = !self.installed.contains(&name) || line.contains("://") || listed.raised.contains(line);
            is_free || self.agreement(&name, line) == Agreement::Pins
        };
        let names: BTreeSet<String> = lines().map(|(name, _)| name).chain(self.local.values().cloned()).collect();
        self.direct.is_subset(&names) && lines().all(is_pinned)
    }

    fn agreement(&self, name: &str, line: &str) -> Agreement {
        let written = pattern!(r"^[\w.-]+\s*(?:\[[^\]]*\])?\s*\(?([<>=!~][^;)]*?)\)?\s*(?:;|\s--|$)").captures(line);
        let Some(written) = written else { return Agreement::Allows };
        let Some(specifiers) = parse::<VersionSpecifiers>(&written[1]) else { return Agreement::Contradicts };
        let pin = specifiers.iter().find(|it| matches!(it.operator(), Operator::Equal | Operator::ExactEqual));
        let locked = self.versions.get(name).map_or(&[][..], Vec::as_slice);
        match (locked.iter().any(|version| specifiers.contains(version)), pin) {
            (true, Some(_)) => Agreement::Pins,
            (true, None) => Agreement::Allows,
            (false, Some(pin)) if locked.iter().any(|version| version > pin.version()) => Agreement::PinsOlder,
            (false, _) => Agreement::Contradicts,
        }
    }
}

/// What an entry of a lockfile requires: uv has a list of tables, PDM a list of requirements, and Poetry a table.
fn dependencies_of(entry: &Value) -> Vec<String> {
    let required = &entry["dependencies"];
    let listed = items(required).filter_map(|item| name_of(item.as_str().or(item["name"].as_str())?));
    listed.chain(fields(required).map(|(name, _)| normalize(name))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::tree;

    const PYPROJECT: (&str, &str) = ("pyproject.toml", "[project]\nname = 'a'\ndependencies = ['flask']");

    /// Each locks flask 3.0, its dependency click 8.1, and pytest 8.0 for development.
    fn projects() -> [[(&'static str, String); 2]; 4] {
        let lock = |dependencies: &str| {
            format!(
                "package = [{{ name = 'Flask', version = '3.0', dependencies = {dependencies} }}, \
                 {{ name = 'click', version = '8.1' }}, {{ name = 'pytest', version = '8.0' }}]"
            )
        };
        let standard = || (PYPROJECT.0, PYPROJECT.1.to_owned());
        let poetry = (PYPROJECT.0, "[tool.poetry.dependencies]\npython = '^3.9'\nflask = '*'".to_owned());
        let pipenv = r#"{"default": {"flask": {"version": "==3.0"}, "click": {"version": "==8.1"}},
                         "develop": {"pytest": {"version": "==8.0"}}}"#;
        [
            [standard(), ("uv.lock", lock("[{ name = 'click' }]"))],
            [standard(), ("pdm.lock", lock("['click>=8']"))],
            [poetry, ("poetry.lock", lock("{ click = '>=8' }"))],
            [("Pipfile", "[packages]\nflask = '*'".to_owned()), ("Pipfile.lock", pipenv.to_owned())],
        ]
    }

    fn chosen(files: &[(&str, &str)]) -> Result<&'static str, String> {
        let tree = tree(files);
        let choice = Manifest::choose(&Project::of_action(&tree).unwrap());
        choice.map(|found| found.unwrap().0).map_err(|refusal| refusal.message)
    }

    #[test]
    fn a_lockfile_beats_a_stale_list_and_a_doubt_is_refused() {
        for [(manifest, declared), (lockfile, locked)] in projects() {
            let choose = |list| chosen(&[(manifest, &declared), (lockfile, &locked), (REQUIREMENTS, list)]);
            for list in ["", "flask", "flask==2.0\nclick==7.0", "click>=8", "-e .\nflask==3.0.0 --hash=sha256:aa"] {
                assert_eq!(choose(list), Ok(lockfile), "{list}");
            }
            for list in ["flask==3.0\ngunicorn", "--extra-index-url https://a.test\nflask[async]==3.0"] {
                assert_eq!(choose(list), Ok(REQUIREMENTS), "{lockfile}: {list}");
            }
            for (list, addition) in [
                ("flask==3.1", "`flask==3.1`"),
                ("flask<3", "`flask<3`"),
                ("flask==2.0\ngunicorn", "`gunicorn`"),
                ("flask\npytest", "`pytest`"),
                ("gunicorn", "`gunicorn`"),
                ("flask[async]", "`flask[async]`"),
                ("-i https://me:hunter22@a.test\nflask", "an option or a URL"),
            ] {
                let refusal = choose(list).unwrap_err();
                let names_both = refusal.starts_with(&format!("{REQUIREMENTS} and {lockfile} disagree"));
                assert!(names_both && refusal.contains(&format!("has {addition}, ")), "{refusal}");
            }
        }
    }

    #[test]
    fn a_lockfile_of_tools_leaves_the_list_in_force() {
        let (list, lock) = ((REQUIREMENTS, "flask"), ("uv.lock", ""));
        assert_eq!(chosen(&[list, lock]), Ok(REQUIREMENTS));
        assert_eq!(chosen(&[list, lock, (PYPROJECT.0, "[dependency-groups]\ndev = ['ruff']")]), Ok(REQUIREMENTS));
    }
}
