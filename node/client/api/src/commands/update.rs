//! Makes an update change only what it names.
//!
//! A `PUT` replaces all parameters, and all annotations of a package or trigger. `whisp` therefore reads the stored ones,
//! and writes the result on the condition that the entity has not changed in between. `wsk` sends only the given ones.

use std::{thread, time::Duration};

use protocol::entity::{Parameter, Parameters};
use serde::Deserialize;
use serde_json::Value;

use super::{
    entity::{Definition, Exec, Target, Write},
    values::Pair,
};
use crate::{Collection, Error, Name, Reply, Route, output, platform};

/// How often an update is merged and sent while others change the entity.
const MAX_ATTEMPTS: u64 = 20;

/// The flags that remove stored parameters.
#[derive(Debug, Default, clap::Args)]
pub struct Removals {
    /// Remove a parameter or variable
    #[arg(long, visible_alias = "unset-env", value_name = "KEY")]
    pub(super) unset_param: Vec<String>,
    /// Remove all parameters and variables that this command does not set
    #[arg(long)]
    pub(super) replace_params: bool,
}

/// An entity with its parameters as the host sent them, which for an encrypted one is a ciphertext that it accepts again.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Stored {
    version: String,
    updated: Option<u64>,
    exec: Exec,
    binding: Value,
    pub parameters: Parameters,
    annotations: Vec<Pair>,
}

impl Removals {
    pub(super) fn is_empty(&self) -> bool {
        self.unset_param.is_empty() && !self.replace_params
    }

    /// Whether the stored parameter `key` survives an update that sets those in `given`.
    pub(super) fn spares(&self, key: &str, given: Option<&Parameters>) -> bool {
        let replaces = self.replace_params || given.is_some() && self.is_plain_wsk();
        !replaces && self.unset_param.iter().all(|unset| unset != key)
    }

    fn is_plain_wsk(&self) -> bool {
        platform::is_wsk() && self.is_empty()
    }

    /// Writes `definition`, which has only what the user has given, to `target` through `send`.
    pub(super) fn put(
        &self,
        target: &Target,
        write: Write,
        mut definition: Definition,
        mut send: impl FnMut(Route, &Definition) -> Result<Reply, Error>,
    ) -> Result<Reply, Error> {
        let route = |overwrite: bool| target.name.route(target.collection).query("overwrite", overwrite);
        let merges_parameters = !self.is_empty() || definition.parameters.is_some() && !platform::is_wsk();
        // The host merges those of an action.
        let merges_annotations = target.collection != Collection::Actions
            && (!definition.del_annotations.is_empty() || definition.annotations.is_some() && !platform::is_wsk());
        if write == Write::Create || !merges_parameters && !merges_annotations {
            return send(route(write == Write::Update), &definition);
        }
        let given = definition.parameters.clone().unwrap_or_default();
        let given_annotations = if merges_annotations { definition.annotations.take() } else { None };
        let deleted = if merges_annotations { std::mem::take(&mut definition.del_annotations) } else { Vec::new() };
        let absent = Stored::default();
        let (mut stored, mut attempt) = (Stored::read(target)?, 1);
        loop {
            let Stored { parameters, annotations, .. } = stored.as_ref().unwrap_or(&absent);
            if merges_parameters {
                definition.parameters = Some(self.merge(parameters, &given));
            }
            if merges_annotations {
                let given = given_annotations.as_deref().unwrap_or_default();
                definition.annotations = Some(merge_annotations(annotations, given, &deleted));
            }
            // Without `overwrite`, the write fails if somebody else has just created the entity.
            let condition = stored.as_ref().and_then(Stored::precondition);
            let route = condition.iter().fold(route(stored.is_some()), |route, it| route.query("ifMatch", it));
            let conflict = match send(route, &definition) {
                Err(error) if error.status() == Some(409) && attempt < MAX_ATTEMPTS => error,
                outcome => return outcome.inspect(|_| self.warn_of_absent(target, parameters)),
            };
            thread::sleep(Duration::from_millis(rand::random_range(0..=25 * attempt)));
            (stored, attempt) = (Stored::read(target)?, attempt + 1);
            if stored.as_ref().and_then(Stored::precondition) == condition {
                return Err(conflict);
            }
        }
    }

    /// [`Self::put`] for a package or trigger.
    pub(super) fn put_plain(&self, target: &Target, write: Write, definition: Definition) -> Result<Reply, Error> {
        self.put(target, write, definition, |route, body| target.client.put(&route, body))
            .map_err(target.unable(write.verb()))
    }

    /// A variable stays one when `--param` changes its value.
    fn merge(&self, stored: &Parameters, given: &Parameters) -> Parameters {
        let kept = || stored.0.iter().filter(|old| self.spares(&old.key, Some(given)));
        let is_variable = |new: &Parameter| new.init || kept().any(|old| old.init && old.key == new.key);
        kept().cloned().chain(given.0.iter().map(|new| Parameter { init: is_variable(new), ..new.clone() })).collect()
    }

    fn warn_of_absent(&self, target: &Target, stored: &Parameters) {
        for key in self.unset_param.iter().filter(|key| stored.get(key).is_none()) {
            let noun = target.collection.singular();
            output::warning(format_args!("the {noun} has no parameter or variable {key} of its own to remove"));
        }
    }
}

fn merge_annotations(stored: &[Pair], given: &[Pair], deleted: &[String]) -> Vec<Pair> {
    let is_kept = |old: &&Pair| !deleted.contains(&old.key) && given.iter().all(|new| new.key != old.key);
    let copy = |pair: &Pair| Pair { key: pair.key.clone(), value: pair.value.clone(), init: pair.init };
    stored.iter().filter(is_kept).chain(given).map(copy).collect()
}

impl Stored {
    /// `None` if the entity does not exist.
    fn read(target: &Target) -> Result<Option<Self>, Error> {
        let route = target.name.route(target.collection).query("code", false).query("inherited", false);
        let mut stored: Self = match target.client.get_as(&route) {
            Err(error) if error.is_not_found() => return Ok(None),
            found => found?,
        };
        // A sequence shows its components in place of parameters.
        if stored.exec.components.is_some() {
            stored.parameters = Parameters::default();
        }
        // A host without roles, such as OpenWhisk, ignores `inherited`.
        if let Some(parent) = stored.parent(&target.name)
            && target.client.namespace_and_role()?.1.is_none()
        {
            let parent: Self = target.client.get_as(&parent.route(Collection::Packages))?;
            stored.parameters.0.retain(|parameter| !parent.parameters.0.contains(parameter));
        }
        Ok(Some(stored))
    }

    /// The package from which the entity `name` inherits parameters.
    fn parent(&self, name: &Name) -> Option<Name> {
        let (namespace, package) = match &name.package {
            Some(package) => (name.namespace.as_str(), package.as_str()),
            None => (self.binding["namespace"].as_str()?, self.binding["name"].as_str()?),
        };
        Some(Name { namespace: namespace.to_owned(), package: None, entity: package.to_owned() })
    }

    fn precondition(&self) -> Option<String> {
        Some(format!("{}@{}", self.version, self.updated?))
    }
}

/// The parameters for a [`Definition`], which leaves them out if there are none.
pub(super) fn given(pairs: Vec<Pair>) -> Option<Parameters> {
    let parameter = |pair: Pair| Parameter { init: pair.init, ..Parameter::new(pair.key, &*pair.value) };
    (!pairs.is_empty()).then(|| pairs.into_iter().map(parameter).collect())
}
