//! Reports an app that would lose its data, or run without something that its project declares.

use whisp_client::Error;
use whisp_plan::sqlite::Variables;

use super::plan::Planner;
use crate::{
    EntityKind,
    app::{completeness::Surroundings, environment::known_value},
    bundle::Bundle,
    host::Stored,
    manifest::{as_text, with_keys},
    marker::{MARKER, Marker},
    project::{Entity, secrets_in, split_package},
};

impl Planner<'_> {
    /// `stored` is the outcome of [`Self::stored_action`].
    pub(super) fn check_complete(
        &mut self,
        app: &Entity,
        bundle: &Bundle,
        stored: Option<&(Stored, Stored)>,
    ) -> Result<(), Error> {
        let has_schedule = app.app().is_some_and(|app| !app.schedules.is_empty())
            || stored.is_some() && bundle.has_stored_schedule(self.host, &app.name)?;
        let variables = &self.resulting_variables(app, stored);
        if let Err(cause) = bundle.check_complete(&Surroundings { variables, is_new: stored.is_none(), has_schedule }) {
            self.problems.push(app.at.problem(with_keys(&cause)));
        }
        Ok(())
    }

    /// Those of the app's package, those that no manifest gave it, and those that the manifest declares.
    fn resulting_variables(&self, app: &Entity, stored: Option<&(Stored, Stored)>) -> Variables {
        let declared = |owner: &Entity| -> Variables {
            owner.parameters.iter().map(|(name, it)| (name.clone(), Some(as_text(it.value.clone())))).collect()
        };
        let of = |owner: &Stored| -> Variables {
            owner.parameters.iter().map(|it| (it.key.clone(), known_value(it))).collect()
        };
        let is_its_package =
            |other: &&Entity| other.kind() == EntityKind::Package && other.name == split_package(&app.name).0;
        let mut variables = match self.project.entities.iter().find(is_its_package) {
            Some(package) => declared(package),
            None => stored.map(|(_, package)| of(package)).unwrap_or_default(),
        };
        if let Some((action, _)) = stored {
            let annotations = action.annotation_map();
            let marker = Marker::read(annotations.get(MARKER));
            let secrets = secrets_in(&annotations).map(|name| (name.to_owned(), None));
            variables.extend(of(action).into_iter().chain(secrets).filter(|(name, _)| !marker.owns_variable(name)));
        }
        variables.extend(declared(app));
        variables.extend(secrets_in(&app.annotations).map(|name| (name.to_owned(), None)));
        variables
    }
}
