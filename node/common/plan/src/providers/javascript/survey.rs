//! What the client needs to know of a JavaScript project in order to upload a part of it.

use serde_json::Value;

pub use super::variable_files::{LoadedVariables, loaded_variables};
use super::{
    EXTENSIONS, action, install,
    manager::{LOCKFILES, YARN_SETTINGS},
    node_version,
    project::{self, PNPM_WORKSPACE, Package},
    source::find_module,
};
use crate::{FileTree, PlanRefusal, paths::has_extension, version_files};

pub fn is_declarable(function: &str) -> bool {
    super::typescript::is_declarable(function)
}

pub fn is_source(path: &str) -> bool {
    has_extension(path, EXTENSIONS)
}

/// The `package.json` at the top, if there is one.
pub fn manifest(tree: &FileTree) -> Result<Option<Value>, PlanRefusal> {
    Ok(Some(Package::read(tree, ".")?.manifest).filter(|manifest| !manifest.is_null()))
}

/// A file in JSON with comments, or null if there is none.
pub fn jsonc(tree: &FileTree, file: &str) -> Result<Value, PlanRefusal> {
    project::jsonc(tree, file)
}

/// The name and the directory of each member of the workspace at the top.
pub fn workspace_members(tree: &FileTree) -> Result<Vec<(String, String)>, PlanRefusal> {
    let members = project::members_of(tree, &Package::read(tree, ".")?, &tree.yaml(PNPM_WORKSPACE)?)?;
    Ok(members.iter().map(|member| (member.name().to_owned(), member.dir.clone())).collect())
}

/// The file that a function's folder starts from, given its `main`.
pub fn entry_file(tree: &FileTree, main: Option<&str>) -> Option<String> {
    let manifest = Package::read(tree, ".").ok()?.manifest;
    action::entry_modules(&manifest, main.unwrap_or_default()).into_iter().find_map(|module| find_module(tree, module))
}

/// The files and directories at the top that an installation reads, apart from the manifests.
pub fn installation_files(tree: &FileTree) -> Vec<&'static str> {
    let lockfiles = LOCKFILES.map(|(_, file)| file);
    let all = [&install::SETTINGS[..], &lockfiles, &node_version::NODE_FILES, &version_files::FILES, &["patches"]];
    all.concat().into_iter().filter(|path| tree.exists(path)).collect()
}

/// Whether the package manager refuses a lockfile that has members which are absent.
pub fn needs_all_members(tree: &FileTree) -> bool {
    let is_berry =
        tree.head("yarn.lock", 1024).is_some_and(|head| whisp_base::text::scan(&head).contains("__metadata:"));
    is_berry || tree.has_any(&[YARN_SETTINGS, "bun.lock", "bun.lockb"])
}
