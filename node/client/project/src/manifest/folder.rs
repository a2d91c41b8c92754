//! Zips an action's folder, without what `exclude` matches and with what `include` adds.
//!
//! Both hold paths relative to the manifest. Source: apache/openwhisk-wskdeploy `utils/zip.go`.

use std::{
    collections::HashSet,
    path::{self, Path, PathBuf},
};

use glob::{MatchOptions, Pattern};
use whisp_client::{platform, source::Archive};
use whisp_plan::paths::IGNORES_CASE;

use super::{Reader, fields::Fields};
use crate::{problem::Location, yaml::Node};

const WILDCARDS: [char; 3] = ['*', '?', '['];
/// The number of entries that an archive can have.
const MAX_MATCHES: usize = 100_000;

impl Reader<'_> {
    /// `archive` has the files of `folder`.
    pub(super) fn folder(&mut self, fields: &Fields<'_>, folder: &Path, mut archive: Archive) -> Archive {
        let mut excluded = HashSet::new();
        for item in Self::items(fields.get("exclude")) {
            excluded.extend(self.exclusions(item, folder).iter().map(|name| comparable(name)));
        }
        archive.retain(|name, _| !Path::new(name).ancestors().any(|ancestor| excluded.contains(&comparable(ancestor))));
        for item in Self::items(fields.get("include")) {
            let source = Self::items(Some(item)).first().and_then(Node::text);
            let needed_by = source.filter(|source| !source.contains(WILDCARDS)).map(|_| "`include`");
            for (path, name) in self.inclusions(item) {
                if let Err(error) = archive.add_from_project(self.context.root, &path, &name, needed_by) {
                    self.error(&item.at, error.to_string());
                }
            }
        }
        archive
    }

    /// The names in the archive that `item` matches.
    fn exclusions(&mut self, item: &Node, folder: &Path) -> Vec<PathBuf> {
        let Some(pattern) = self.string(Some(item)) else { return Vec::new() };
        let real_folder = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
        let name = |path: PathBuf| {
            // Only the parent is resolved, because a link is excluded under its own name.
            let real = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
            let direct = path.strip_prefix(folder).ok().filter(|name| !name.iter().any(|segment| segment == ".."));
            direct.map(Path::to_owned).or_else(|| Some(real()?.strip_prefix(&real_folder).ok()?.to_owned()))
        };
        let matches = self.matches(&pattern, MatchOptions::new(), &item.at).unwrap_or_default();
        let names: Vec<PathBuf> = matches.into_iter().filter_map(name).collect();
        if names.is_empty() {
            let escaped = Pattern::escape(&platform::simplified(&real_folder).to_string_lossy());
            let inside = self.matches(&format!("{escaped}/{pattern}"), MatchOptions::new(), &item.at);
            let advice = "paths are relative to the manifest";
            if inside.is_some_and(|paths| !paths.is_empty()) && !platform::is_wsk() {
                self.error(
                    &item.at,
                    format!("`{pattern}` would not be excluded; {advice}, so begin it with the folder"),
                );
            } else {
                self.warn(&item.at, format!("`{pattern}` matches nothing in the folder; {advice}"));
            }
        }
        names
    }

    /// The files and folders that `item` adds, each with its name in the archive.
    pub(super) fn inclusions(&mut self, item: &Node) -> Vec<(PathBuf, String)> {
        let parts: Option<Vec<String>> = Self::items(Some(item)).iter().map(|part| self.string(Some(part))).collect();
        let (source, destination) = match parts.as_deref() {
            Some([source]) => (source, None),
            Some([source, destination]) => (source, Some(destination)),
            None | Some([]) => return Vec::new(),
            Some(_) => {
                self.error(&item.at, "expected `[SOURCE]` or `[SOURCE, DESTINATION]`");
                return Vec::new();
            }
        };
        let fixed: PathBuf =
            Path::new(source).iter().take_while(|part| !part.to_string_lossy().contains(WILDCARDS)).collect();
        let base: PathBuf = self.context.root.join(&fixed).components().collect();
        self.reading.paths.push(base.clone());
        // A wildcard must not pick up files such as `.env`.
        let options = MatchOptions { require_literal_leading_dot: true, ..MatchOptions::new() };
        let Some(matches) = self.matches(source, options, &item.at) else { return Vec::new() };
        if matches.is_empty() {
            self.error(&item.at, format!("nothing matches `{source}`; paths are relative to the manifest"));
        }
        let named = matches.into_iter().map(|path| {
            let below = path.strip_prefix(&base).unwrap_or(Path::new(""));
            let name = match (destination, path.file_name()) {
                (Some(folder), Some(file)) if path == base && path.is_file() && is_folder_name(folder) => {
                    Path::new(folder).join(file)
                }
                (Some(destination), _) => Path::new(destination).join(below),
                (None, _) => fixed.join(below),
            };
            (path, platform::slashed(&name))
        });
        named.collect()
    }

    fn matches(&mut self, pattern: &str, options: MatchOptions, at: &Location) -> Option<Vec<PathBuf>> {
        let literal: PathBuf = self.context.root.join(pattern).components().collect();
        if !pattern.contains(WILDCARDS) {
            return Some(Some(literal).filter(|path| path.symlink_metadata().is_ok()).into_iter().collect());
        }
        let root = PathBuf::from(Pattern::escape(&self.context.root.to_string_lossy()));
        let full: PathBuf = root.join(pattern).components().collect();
        let found: Result<Vec<PathBuf>, String> = match glob::glob_with(&full.to_string_lossy(), options) {
            Ok(paths) => paths.take(MAX_MATCHES + 1).map(|path| path.map_err(|error| error.to_string())).collect(),
            Err(error) => Err(error.msg.to_owned()),
        };
        match found {
            Ok(paths) if paths.len() <= MAX_MATCHES => return Some(paths),
            Ok(_) => self.error(at, format!("`{pattern}` matches more than {MAX_MATCHES} files")),
            Err(cause) => self.error(at, format!("cannot match `{pattern}`: {cause}")),
        }
        None
    }
}

/// The same for all spellings under which this system finds the file `name`.
fn comparable(name: &Path) -> PathBuf {
    let name = platform::slashed(name);
    PathBuf::from(if IGNORES_CASE { name.to_lowercase() } else { name })
}

fn is_folder_name(name: &str) -> bool {
    name.is_empty() || name == "." || name.ends_with(path::is_separator)
}
