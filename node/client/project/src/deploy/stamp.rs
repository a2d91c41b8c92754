//! Records in each function that a deployment writes where it has come from, and what else that deployment changes.

use protocol::deployment::{DeploymentStamp, MAX_OTHER_CHANGES, MEMBER, OtherChange};
use serde_json::json;

use super::{
    Operation,
    step::{Request, Step},
};
use crate::{
    EntityKind, Project,
    app::commit,
    marker::MARKER,
    project::{Spec, split_package},
};

/// Only steps get a stamp, so an unchanged function gets no new version.
pub(super) fn add(project: &Project, steps: &mut [Step]) {
    let is_function = |step: &Step| step.change.entity.collection() == "actions" && !step.is_app;
    if !steps.iter().any(is_function) {
        return;
    }
    let commit = commit::of(&project.directory);
    let author = commit.as_ref().and_then(|_| commit::author(&project.directory));
    let stamp = DeploymentStamp { id: format!("{:016x}", rand::random::<u64>()), commit, author, ..Default::default() };
    let changes: Vec<OtherChange> = steps.iter().map(describe).collect();
    for (index, step) in steps.iter_mut().enumerate().filter(|(_, step)| is_function(step)) {
        let mut stamp = DeploymentStamp { change_count: changes.len(), ..stamp.clone() };
        // Other namespaces can read the annotations in a public package.
        if is_public(project, split_package(&step.change.name).0) {
            stamp.author = None;
        } else {
            let others = changes.iter().enumerate().filter(|(other, _)| *other != index);
            stamp.others = others.map(|(_, change)| change.clone()).take(MAX_OTHER_CHANGES).collect();
        }
        let bodies = step.requests.iter_mut().filter_map(|request| match request {
            Request::Put(_, body) | Request::Build(_, body, _) => body.get_mut("annotations")?.as_array_mut(),
            _ => None,
        });
        for marker in bodies.flatten().filter(|annotation| annotation["key"] == MARKER) {
            marker["value"][MEMBER] = json!(stamp);
        }
    }
}

fn describe(step: &Step) -> OtherChange {
    let is_written_action =
        step.change.entity == EntityKind::Action && !step.is_app && step.change.operation != Operation::Delete;
    OtherChange {
        text: step.change.line(step.noun()).to_string(),
        function: is_written_action.then(|| step.change.name.clone()),
    }
}

fn is_public(project: &Project, package: &str) -> bool {
    project
        .entities
        .iter()
        .any(|entity| entity.name == package && matches!(entity.spec, Spec::Package { public: true }))
}
