//! Records in each function and app that a deployment writes where it has come from, and what else that deployment changes.

use protocol::deployment::{DeploymentStamp, MAX_OTHER_CHANGES, MEMBER, OtherChange};
use serde_json::{Value, json};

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

/// Only steps get a stamp, so an unchanged function gets no new version. Returns the deployment's ID.
pub(super) fn add(project: &Project, steps: &mut [Step]) -> String {
    let stamp = DeploymentStamp { id: format!("{:016x}", rand::random::<u64>()), ..Default::default() };
    // An app's rollout names its commit.
    steps.iter_mut().filter(|step| step.is_app).for_each(|step| write(step, &stamp));
    add_to_functions(project, steps, &stamp);
    stamp.id
}

fn add_to_functions(project: &Project, steps: &mut [Step], stamp: &DeploymentStamp) {
    let is_function = |step: &Step| step.change.entity.collection() == "actions" && !step.is_app;
    if !steps.iter().any(is_function) {
        return;
    }
    let commit = commit::of(&project.directory);
    let author = commit.as_ref().and_then(|_| commit::author(&project.directory));
    let stamp = DeploymentStamp { commit, author, ..stamp.clone() };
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
        write(step, &stamp);
    }
}

fn write(step: &mut Step, stamp: &DeploymentStamp) {
    let is_app = step.is_app;
    let bodies = step.requests.iter_mut().filter_map(|request| match request {
        Request::App { release, .. } => Some(&mut release.as_mut()?.body),
        Request::Put(_, body) | Request::Build(_, body, _) if !is_app => Some(body),
        _ => None,
    });
    let mut stamped = None;
    for body in bodies {
        let mut annotations = body.get_mut("annotations").and_then(Value::as_array_mut).into_iter().flatten();
        if let Some(marker) = annotations.find(|annotation| annotation["key"] == MARKER) {
            marker["value"][MEMBER] = json!(stamp);
            stamped = Some(marker.clone());
        } else if let Some(marker) = &stamped {
            // The host removes the stamp with an update that does not repeat it, such as a sequence's second request.
            body["annotations"] = json!([marker]);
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
