//! Reads conda's `environment.yml`. Nothing in the file is an error, because it may describe only its author's machine.

use serde_json::Value;

use super::{EXPECTED, MAX_PROGRAMS, name_of, parse_spec, project_dir};
use crate::{FileTree, PlanRefusal, paths::join};

const NAMES: [&str; 2] = ["environment.yml", "environment.yaml"];
const USUAL_CHANNELS: [&str; 3] = ["conda-forge", "defaults", "nodefaults"];
const KNOWN_KEYS: [&str; 4] = ["name", "prefix", "channels", "dependencies"];

/// Empty if the project has no usable file.
#[derive(Default)]
pub(crate) struct EnvironmentFile {
    pub path: String,
    /// Without Python and pip.
    pub packages: Vec<String>,
    /// Such as `3.12` or `>=3.10`.
    pub python: Option<String>,
    /// Lines of a requirements file.
    pub pip: Vec<String>,
    pub warnings: Vec<String>,
}

impl EnvironmentFile {
    pub fn read(tree: &FileTree) -> Self {
        let dir = project_dir(tree);
        let mut paths = NAMES.into_iter().map(|name| join(&dir, name)).filter(|path| tree.has(path));
        let Some(path) = paths.next() else { return Self::default() };
        let unusable = |refusal| Self { warnings: vec![format!("{refusal}; the file is ignored")], ..Self::default() };
        let mut file = Self::parse(tree, &path).unwrap_or_else(unusable);
        file.warnings.extend(paths.map(|other| format!("{other} is not used, because {path} takes precedence")));
        file
    }

    fn parse(tree: &FileTree, path: &str) -> Result<Self, PlanRefusal> {
        let document = tree.yaml(path)?;
        let Some(entries) = document["dependencies"].as_array() else { refuse!("{path} has no list `dependencies`") };
        if entries.len() > MAX_PROGRAMS {
            refuse!(
                "{path} has more than {MAX_PROGRAMS} dependencies (`conda env export --from-history` writes fewer)"
            );
        }
        let mut file = Self { path: path.to_owned(), ..Self::default() };
        for (number, entry) in (1..).zip(entries) {
            if !entry.is_null() && file.add(entry).is_none() {
                // The entry may be a URL with a token.
                file.warnings.push(format!("dependency {number} of {path} is ignored; expected {EXPECTED}"));
            }
        }
        let mut channels = document["channels"].as_array().into_iter().flatten().filter_map(Value::as_str);
        if channels.any(|channel| !USUAL_CHANNELS.contains(&channel)) {
            file.warnings.push(format!("the `channels` of {path} are ignored; all packages come from conda-forge"));
        }
        let keys = document.as_object().into_iter().flat_map(|keys| keys.keys());
        let unknown = keys.filter(|key| !KNOWN_KEYS.contains(&key.as_str())).take(5);
        file.warnings.extend(unknown.map(|key| format!("`{key:.40}` in {path} is not read")));
        Ok(file)
    }

    /// `None` if `entry` is neither a package nor the list for pip.
    fn add(&mut self, entry: &Value) -> Option<()> {
        if let Some(lines) = entry["pip"].as_array() {
            let lines: Option<Vec<&str>> = lines.iter().map(Value::as_str).collect();
            self.pip.extend(lines?.into_iter().map(str::to_owned));
            return Some(());
        }
        let spec = parse_spec(entry.as_str()?.trim_start_matches("conda-forge::"))?;
        // An export names the exact builds for its author's system.
        let spec = pattern!(r"^([^=]+==?[^=,|]+)=[^=*]+$").replace(&spec, "$1").into_owned();
        match spec.split_at(name_of(&spec).len()) {
            ("pip", _) | ("python", "") => {}
            ("python", versions) => {
                let series = pattern!(r"^=+([0-9]+(?:\.[0-9]+)?).*").replace(versions, "$1");
                self.python = Some(series.into_owned());
            }
            _ => self.packages.push(spec.clone()),
        }
        Some(())
    }
}
