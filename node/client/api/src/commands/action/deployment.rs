//! What a function's history says about the deployments that have written it.

use protocol::deployment::{ANNOTATION, DeploymentStamp, OtherChange};
use serde_json::Value;
use whisp_public_api::bodies::versions::{RestoredVersion, VersionSummary};

use super::history::route;
use crate::{
    Collection, Name,
    commands::entity::{Entity, Target},
    output,
};

/// The cells `COMMIT` and `AUTHOR`.
pub(super) fn cells(version: &VersionSummary) -> [String; 2] {
    let DeploymentStamp { commit, author, .. } = version.deployment.clone().unwrap_or_default();
    let short = |commit: String| format!("{commit:.7}{}", if commit.ends_with("-dirty") { "-dirty" } else { "" });
    [commit.map(short), author]
        .map(|text| text.map_or_else(|| "-".to_owned(), |text| output::clean(&text).into_owned()))
}

/// The history before a rollback. The rollback itself reports a host that does not answer.
pub(super) fn history_of(target: &Target) -> Vec<VersionSummary> {
    target.client.get_as(&route(target, "versions")).unwrap_or_default()
}

/// Names what the deployments of the versions that a rollback has undone changed besides the function.
pub(super) fn warn_of_remaining_changes(target: &Target, history: &[VersionSummary], outcome: &RestoredVersion) {
    let Some(restored) = history.iter().position(|version| version.version == outcome.restored) else { return };
    let kept = history[restored].deployment.as_ref().map(|stamp| &stamp.id);
    let undone =
        history[..restored].iter().filter_map(|version| Some((&version.version, version.deployment.as_ref()?)));
    for (version, stamp) in undone.filter(|(_, stamp)| Some(&stamp.id) != kept) {
        let unnamed = stamp.change_count.saturating_sub(1 + stamp.others.len());
        let remaining = stamp.others.iter().filter(|change| !is_replaced(target, change, &stamp.id));
        let mut texts: Vec<String> = remaining.map(|change| change.text.clone()).collect();
        texts.extend((unnamed > 0).then(|| format!("{unnamed} more")));
        if !texts.is_empty() {
            output::warning(output::clean(&format!(
                "the deployment of version {version} has made other changes, which stay: {}. `whisp rollback` restores the \
                 functions of the last deployment, and deploying the earlier project undoes everything",
                texts.join("; ")
            )));
        }
    }
}

/// Whether `change` is of a function that no longer has the version of the deployment `id`.
fn is_replaced(target: &Target, change: &OtherChange, id: &str) -> bool {
    let Some(Ok(name)) = change.function.as_deref().map(Name::parse) else { return false };
    let name = Name { namespace: target.name.namespace.clone(), ..name };
    let Ok(action) = target.client.get_as::<Entity>(&name.route(Collection::Actions).query("code", false)) else {
        return false;
    };
    let stamp = action.annotation::<Value>(ANNOTATION).as_ref().and_then(DeploymentStamp::in_marker);
    stamp.is_none_or(|stamp| stamp.id != id)
}
