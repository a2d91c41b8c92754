//! Refuses a function whose project asks for another version of its language than the host's default.

use std::path::Path;

use whisp_plan::{FileTree, model::DeclaredRuntime};

use crate::{Client, Error, platform};

/// `kind` is what the function at `path` is sent with.
pub(super) fn check(client: &Client, path: &Path, kind: &str) -> Result<(), Error> {
    let Some(declared) = of(path, kind) else { return Ok(()) };
    let Some(default) = default_kind(client, kind)? else { return Ok(()) };
    declared
        .check(&default)
        .map_err(|cause| Error::Failed(format!("{cause}; name the version that it needs with --kind")))
}

/// The versions that the folder at `path` asks for, if `kind` is a language's default.
pub(super) fn of(path: &Path, kind: &str) -> Option<DeclaredRuntime> {
    (!platform::is_wsk() && path.is_dir()).then(|| DeclaredRuntime::of(&FileTree::folder(path), kind)).flatten()
}

/// What a `kind` such as `nodejs:default` stands for on the host.
pub(super) fn default_kind(client: &Client, kind: &str) -> Result<Option<String>, Error> {
    let info = client.host_info()?;
    let runtimes = info["runtimes"][kind.trim_end_matches(":default")].as_array().into_iter().flatten();
    Ok(runtimes.filter(|it| it["default"] == true).find_map(|it| it["kind"].as_str()).map(str::to_owned))
}
