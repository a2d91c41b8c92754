//! Notices a deployment of code that a rollback has taken out of service.

use serde_json::Value;
use whisp_client::Error;
use whisp_public_api::bodies::versions::VersionSummary;

use crate::host::{self, Host};

/// Each is downloaded, because a built version's hash is not that of its source.
const MAX_COMPARED: usize = 3;

/// A warning if `exec` would undo the latest rollback of the function or app `name`.
pub(crate) fn warning(host: &Host, name: &str, exec: &Value) -> Option<String> {
    match reinstated(host, name, exec) {
        Ok(version) => Some(format!("this deploys the code of {name} {} again, which was rolled back", version?)),
        Err(error) => Some(format!("cannot tell whether this code of {name} was rolled back: {error}")),
    }
}

fn reinstated(host: &Host, name: &str, exec: &Value) -> Result<Option<String>, Error> {
    let name = host.own(name);
    let has_same_code = |version: &VersionSummary| -> Result<bool, Error> {
        let route = host::route("actions", &name).query("version", format!("r{}", version.revision));
        let stored = host.get(&route)?.found();
        Ok(stored.is_some_and(|stored| ["code", "image"].iter().all(|member| stored.exec[member] == exec[member])))
    };
    let versions = host.versions(&name)?;
    for version in abandoned(&versions).unwrap_or_default().iter().take(MAX_COMPARED) {
        if has_same_code(version)? {
            // The rollback may have undone only a variable or a setting.
            return Ok((!has_same_code(&versions[0])?).then(|| version.version.clone()));
        }
    }
    Ok(None)
}

/// The versions that were skipped if the code in service came from a rollback. `versions` begins with the current one.
fn abandoned(versions: &[VersionSummary]) -> Option<&[VersionSummary]> {
    let current = versions.first()?;
    if current.rollout.is_none() {
        // A function's history does not name rollbacks, but shows that its code has returned.
        let is_current = |version: &VersionSummary| version.code_sha256 == current.code_sha256;
        let earlier = &versions[versions.iter().position(|version| !is_current(version))?..];
        return Some(&earlier[..earlier.iter().position(is_current)?]);
    }
    let sets_code = |version: &VersionSummary| {
        version.rollout.as_ref().is_some_and(|it| matches!(it.operation.as_str(), "deploy" | "rollback"))
    };
    let (latest, earlier) = versions[versions.iter().position(sets_code)?..].split_first()?;
    let source = latest.rollout.as_ref()?.source.as_ref()?;
    Some(&earlier[..earlier.iter().position(|version| version.version == *source)?])
}
