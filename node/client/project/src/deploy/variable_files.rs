//! Reports a function or an app that would lack variables which it loads from a file on this machine.

use protocol::annotations::SECRETS;
use whisp_client::source::variable_files::VariableFiles;

use super::plan::Planner;
use crate::{
    EntityKind,
    host::Stored,
    manifest::with_keys,
    marker::{MARKER, Marker},
    project::{Action, Entity, Spec, secrets_in, split_package},
};

pub(super) fn of_function(entity: &Entity) -> VariableFiles {
    match &entity.spec {
        Spec::Action(Action { source: Some(folder), code: Some(code), .. }) => VariableFiles::of_function(folder, code),
        _ => VariableFiles::default(),
    }
}

impl Planner<'_> {
    /// `stored` is the outcome of [`Self::stored_action`]. `is_kept` knows the variables that stay although the manifest
    /// lacks them.
    pub(super) fn check_variable_files(
        &mut self,
        entity: &Entity,
        files: &VariableFiles,
        stored: Option<&(Stored, Stored)>,
        is_kept: &dyn Fn(&str) -> bool,
    ) {
        let (project, is_app) = (self.project, entity.app().is_some());
        let is_its_package =
            |other: &&Entity| other.kind() == EntityKind::Package && other.name == split_package(&entity.name).0;
        // Every parameter of an app is a variable.
        let declares = |owner: &Entity, name: &str| owner.parameters.get(name).is_some_and(|it| it.init || is_app);
        let is_inherited = |name: &str| match project.entities.iter().find(is_its_package) {
            Some(package) => declares(package, name),
            None => stored.is_some_and(|(_, package)| package.parameters.iter().any(|it| it.key == name)),
        };
        // A function keeps the secrets that a flag has given it.
        let current = stored.map(|(action, _)| action.annotation_map()).unwrap_or_default();
        let is_managed = is_app
            || entity.annotations.contains_key(SECRETS)
            || Marker::read(current.get(MARKER)).annotations.iter().any(|key| key == SECRETS);
        let annotations = if is_managed { &entity.annotations } else { &current };
        let is_secret = |name: &str| secrets_in(annotations).any(|secret| secret == name);
        let owners = [entity.id(), ("packages", split_package(&entity.name).0.to_owned())];
        let is_manual =
            |name: &str| owners.iter().filter_map(|id| self.manual_changes.get(id)).any(|it| it.keeps_input(name));
        let is_set = |name: &str| {
            declares(entity, name) || is_secret(name) || is_inherited(name) || is_kept(name) || is_manual(name)
        };
        if let Err(cause) = files.check(&is_set) {
            self.problems.push(entity.at.problem(with_keys(&cause)));
        }
    }
}
