//! Makes an update change only what it names.
//!
//! A `PUT` replaces all parameters, and all annotations except an action's. `whisp` therefore reads the stored ones, and
//! writes the result on the condition that the entity has not changed in between. `wsk` sends only the given ones.

use std::{thread, time::Duration};

use protocol::entity::{Parameter, Parameters};
use serde::Deserialize;

use super::{
    entity::{Definition, Entity, Target, Write},
    removal,
    values::Pair,
};
use crate::{Collection, Error, Method, Name, Reply, Route, platform};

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
    pub parameters: Parameters,
    #[serde(skip)]
    pub entity: Entity,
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

    pub(super) fn changes_parameters(&self, definition: &Definition) -> bool {
        !self.is_empty() || definition.parameters.is_some() && !platform::is_wsk()
    }

    /// Applies [`removal::check`] to the parameters and annotations that an update of `target` removes.
    pub(super) fn check(&self, target: &Target, definition: &Definition) -> Result<(), Error> {
        let deleted = if platform::is_wsk() { &[] } else { definition.del_annotations.as_slice() };
        if self.unset_param.is_empty() && deleted.is_empty() {
            return Ok(());
        }
        let stored = Stored::read(target).map_err(target.unable("update"))?.unwrap_or_default();
        let own: Vec<&str> = stored.parameters.0.iter().map(|it| &*it.key).collect();
        let given: Vec<&str> = definition.parameters.iter().flat_map(|given| &given.0).map(|it| &*it.key).collect();
        removal::check("own parameter or variable", &self.unset_param, &own, &given)?;
        let given = definition.annotations.as_deref().unwrap_or_default();
        removal::check("annotation", deleted, &keys(&stored.entity.annotations), &keys(given))
    }

    /// Writes `definition`, which has only what the user has given, to a package or trigger.
    pub(super) fn put(&self, target: &Target, write: Write, mut definition: Definition) -> Result<Reply, Error> {
        let merges_parameters = self.changes_parameters(&definition);
        let merges_annotations =
            !definition.del_annotations.is_empty() || definition.annotations.is_some() && !platform::is_wsk();
        if write == Write::Create || !merges_parameters && !merges_annotations {
            return target.put(write, &definition);
        }
        let given = definition.parameters.clone().unwrap_or_default();
        let given_annotations = definition.annotations.take_if(|_| merges_annotations).unwrap_or_default();
        let deleted = std::mem::take(&mut definition.del_annotations);
        let reply = on_stored(target, |route, stored| {
            if merges_parameters {
                definition.parameters = Some(self.merge(&stored.parameters, &given));
            }
            if merges_annotations {
                definition.annotations =
                    Some(merge_annotations(&stored.entity.annotations, &given_annotations, &deleted));
            }
            target.client.put(&route, &definition)
        });
        reply.map_err(target.unable(write.verb()))
    }

    /// A variable stays one when `--param` changes its value.
    pub(super) fn merge(&self, stored: &Parameters, given: &Parameters) -> Parameters {
        let kept = || stored.0.iter().filter(|old| self.spares(&old.key, Some(given)));
        let is_variable = |new: &Parameter| new.init || kept().any(|old| old.init && old.key == new.key);
        kept().cloned().chain(given.0.iter().map(|new| Parameter { init: is_variable(new), ..new.clone() })).collect()
    }
}

/// Calls `send` with the stored entity, which is empty if there is none, and with the route of a `PUT` that succeeds only
/// while it is unchanged. Repeats that after each change by somebody else.
pub(super) fn on_stored(
    target: &Target,
    mut send: impl FnMut(Route, &Stored) -> Result<Reply, Error>,
) -> Result<Reply, Error> {
    let absent = Stored::default();
    let (mut stored, mut attempt) = (Stored::read(target)?, 1);
    loop {
        // Without `overwrite`, the write fails if somebody else has just created the entity.
        let route = target.name.route(target.collection).query("overwrite", stored.is_some());
        let condition = stored.as_ref().and_then(Stored::precondition);
        let route = condition.iter().fold(route, |route, it| route.query("ifMatch", it));
        let conflict = match send(route, stored.as_ref().unwrap_or(&absent)) {
            Err(error) if error.status() == Some(409) && attempt < MAX_ATTEMPTS => error,
            outcome => return outcome,
        };
        thread::sleep(Duration::from_millis(rand::random_range(0..=25 * attempt)));
        (stored, attempt) = (Stored::read(target)?, attempt + 1);
        if stored.as_ref().and_then(Stored::precondition) == condition {
            return Err(conflict);
        }
    }
}

pub(super) fn keys(pairs: &[Pair]) -> Vec<&str> {
    pairs.iter().map(|pair| pair.key.as_str()).collect()
}

pub(super) fn merge_annotations(stored: &[Pair], given: &[Pair], deleted: &[String]) -> Vec<Pair> {
    let is_kept = |old: &&Pair| !deleted.contains(&old.key) && given.iter().all(|new| new.key != old.key);
    let copy = |pair: &Pair| Pair { key: pair.key.clone(), value: pair.value.clone(), init: pair.init };
    stored.iter().filter(is_kept).chain(given).map(copy).collect()
}

impl Stored {
    /// `None` if the entity does not exist.
    fn read(target: &Target) -> Result<Option<Self>, Error> {
        let route = target.name.route(target.collection).query("code", false).query("inherited", false);
        let reply = match target.client.send(Method::GET, &route, None).and_then(Reply::success) {
            Err(error) if error.is_not_found() => return Ok(None),
            found => found?,
        };
        let mut stored = Self { entity: reply.json()?, ..reply.json()? };
        // A sequence shows its components in place of parameters.
        if stored.entity.exec.components.is_some() {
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
            None => (self.entity.binding["namespace"].as_str()?, self.entity.binding["name"].as_str()?),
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
