//! A deployment removes only those of an app's variables and secrets that an earlier manifest gave it. Others, as from
//! `whisp app env set`, stay.

use std::collections::BTreeSet;

use protocol::annotations::SECRETS;
use serde_json::{Value, json};
use whisp_client::Error;

use crate::{
    host::{Host, Stored},
    marker::{MARKER, Marker},
    project::{Entity, secrets_in},
};

/// The names of the variables and secrets that the manifest gives `app`.
pub(super) fn declared(app: &Entity) -> BTreeSet<String> {
    app.parameters.keys().cloned().chain(secrets_in(&app.annotations).map(str::to_owned)).collect()
}

#[derive(Default)]
pub(super) struct KeptVariables {
    variables: Vec<String>,
    secrets: Vec<String>,
    /// Whether the manifest now declares one that it did not own, which the marker must record.
    pub is_any_adopted: bool,
}

impl KeptVariables {
    /// Finds them, and makes `app` and `stored` agree on them, so that they are no difference.
    pub fn reconcile(app: &mut Entity, stored: &mut Stored) -> Self {
        let (declared, annotations) = (declared(app), stored.annotation_map());
        let marker = Marker::read(annotations.get(MARKER));
        let is_kept = |name: &str| !declared.contains(name) && !marker.owns_variable(name);
        let variables = stored.parameters.extract_if(.., |it| is_kept(&it.key)).map(|it| it.key).collect();
        let secrets: Vec<String> = secrets_in(&annotations).filter(|name| is_kept(name)).map(str::to_owned).collect();
        if let Some(current) = annotations.get(SECRETS) {
            let wanted: BTreeSet<&str> =
                secrets_in(&app.annotations).chain(secrets.iter().map(String::as_str)).collect();
            let is_unchanged = wanted == secrets_in(&annotations).collect::<BTreeSet<_>>();
            let wanted = if is_unchanged { current.clone() } else { json!(wanted) };
            app.annotations.insert(SECRETS.to_owned(), wanted);
        }
        Self { variables, secrets, is_any_adopted: declared.iter().any(|name| !marker.owns_variable(name)) }
    }

    pub fn has(&self, name: &str) -> bool {
        self.variables.iter().chain(&self.secrets).any(|kept| kept == name)
    }

    pub fn warning(&self, app: &str) -> Option<String> {
        let names = [self.variables.as_slice(), &self.secrets].concat().join(" ");
        let remedy = format!("`whisp app env unset {app} {names}` removes them");
        (!names.is_empty()).then(|| format!("app {app} keeps variables that the manifest lacks; {remedy}"))
    }

    /// Adds the variables to the `body` of the app's `PUT`.
    pub fn add_to(&self, body: &mut Value, host: &Host, app: &str) -> Result<(), Error> {
        if let Some(parameters) = body["parameters"].as_array_mut() {
            parameters.extend(host.parameters_to_keep("actions", app, &self.variables)?);
        }
        Ok(())
    }
}
