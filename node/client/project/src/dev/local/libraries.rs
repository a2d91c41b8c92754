//! The stock libraries. They take long to install, so they are kept in the user's cache instead of the node's data.

use std::{collections::BTreeSet, env, path::PathBuf};

use super::node::whisp;
use crate::{Error, Project};

/// The directory of the libraries, if any have been installed.
pub(super) fn installed() -> Option<PathBuf> {
    Some(cache()?.join("runtimes")).filter(|directory| directory.is_dir())
}

/// Installs the libraries of the languages that `project` uses.
pub(super) fn install(project: &Project) -> Result<(), Error> {
    let has_libraries = |kind: &&str| kind.starts_with("nodejs") || kind.starts_with("python");
    let kinds: BTreeSet<&str> = project.actions().map(|action| action.kind).filter(has_libraries).collect();
    if kinds.is_empty() {
        return Ok(());
    }
    let failed = |why: String| Error::Failed(format!("cannot install the stock libraries: {why}"));
    let cache = cache().ok_or_else(|| failed("there is no cache directory; set HOME or XDG_CACHE_HOME".to_owned()))?;
    let install = || whisp()?.args(["runtimes", "install", "--data-dir"]).arg(cache).args(kinds).status();
    match install().map_err(|error| failed(error.to_string()))? {
        status if status.success() => Ok(()),
        _ => Err(failed("see the errors above, or leave out --install-libraries".to_owned())),
    }
}

fn cache() -> Option<PathBuf> {
    let absolute = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = absolute("XDG_CACHE_HOME").or_else(|| Some(absolute("HOME")?.join(".cache")))?;
    Some(base.join("whisp/dev"))
}
