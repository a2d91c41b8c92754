//! The aliases of `tsconfig.json` and `jsconfig.json`.

use std::path::{Path, PathBuf};

use serde_json::{Map, Value};
use whisp_plan::{FileTree, javascript};

use super::{
    files,
    packages::{Installation, in_directory, split_specifier},
};
use crate::paths;

const NAMES: [&str; 2] = ["tsconfig.json", "jsconfig.json"];
/// Ends a cycle of `extends`.
const MAX_FILES: usize = 16;

#[derive(Default)]
pub(super) struct TsConfig {
    /// The nearest configuration, and those in the project that it extends.
    pub files: Vec<PathBuf>,
    base_url: Option<PathBuf>,
    /// With the directory of the file that has them.
    aliases: Option<(PathBuf, Map<String, Value>)>,
}

impl TsConfig {
    /// The configuration of the files in `dir`. It may extend a member of `workspace`.
    pub fn of(dir: &Path, workspace: Option<&Installation>) -> Result<Self, String> {
        let mut nearest = paths::enclosing(dir).into_iter().flat_map(|dir| NAMES.map(|name| dir.join(name)));
        let (mut config, mut waiting) = (Self::default(), Vec::from_iter(nearest.find(|file| file.is_file())));
        while let Some(file) = waiting.pop().filter(|_| config.files.len() < MAX_FILES) {
            let (dir, name) = (paths::parent(&file), file.file_name().unwrap_or_default().to_string_lossy());
            let document = javascript::jsonc(&FileTree::folder(dir), &name).map_err(|it| in_directory(dir, &it))?;
            let options = &document["compilerOptions"];
            config.base_url = config.base_url.or(options["baseUrl"].as_str().map(|url| paths::join(dir, url)));
            config.aliases = config.aliases.or(options["paths"].as_object().map(|it| (dir.to_owned(), it.clone())));
            let parents =
                document["extends"].as_array().map_or(std::slice::from_ref(&document["extends"]), Vec::as_slice);
            waiting.extend(parents.iter().filter_map(|parent| extended(dir, parent.as_str()?, workspace)));
            config.files.push(file);
        }
        Ok(config)
    }

    /// The file that an alias or `baseUrl` gives `specifier`.
    pub fn find(&self, specifier: &str) -> Option<PathBuf> {
        let aliased = self.aliases.iter().flat_map(|(dir, aliases)| {
            let base = self.base_url.as_deref().unwrap_or(dir);
            files::mapped(aliases, specifier).into_iter().map(move |target| paths::join(base, &target))
        });
        let below_base = self.base_url.iter().map(|base| paths::join(base, specifier));
        aliased.chain(below_base).find_map(|path| files::find(&path))
    }
}

/// esbuild does without a configuration that only an installed package has.
fn extended(dir: &Path, specifier: &str, workspace: Option<&Installation>) -> Option<PathBuf> {
    let (name, subpath) = split_specifier(specifier);
    let path = match specifier.starts_with('.') {
        true => paths::join(dir, specifier),
        false => paths::join(&workspace?.members.get(name)?.dir, &subpath),
    };
    [path.with_added_extension("json"), path.join(NAMES[0]), path].into_iter().rfind(|file| file.is_file())
}
