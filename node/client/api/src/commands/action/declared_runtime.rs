//! Refuses a function whose project asks for another version of its language than the host's default.

use std::path::Path;

use whisp_plan::{FileTree, model::DeclaredRuntime};

use crate::{Client, Error, platform};

/// `kind` is what the function at `path` is sent with.
pub(super) fn check(client: &Client, path: &Path, kind: &str) -> Result<(), Error> {
    let is_read = !platform::is_wsk() && path.is_dir();
    let Some(declared) = is_read.then(|| DeclaredRuntime::of(&FileTree::folder(path), kind)).flatten() else {
        return Ok(());
    };
    let info = client.host_info()?;
    let runtimes = info["runtimes"][kind.trim_end_matches(":default")].as_array().into_iter().flatten();
    let Some(default) = runtimes.filter(|it| it["default"] == true).find_map(|it| it["kind"].as_str()) else {
        return Ok(());
    };
    declared
        .check(default)
        .map_err(|cause| Error::Failed(format!("{cause}; name the version that it needs with --kind")))
}
