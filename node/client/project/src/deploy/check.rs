//! Validates a project against what the host offers and holds, before anything is written.

use std::collections::{BTreeSet, HashMap};

use protocol::{annotations::SECRETS, size::SizeText};
use serde::Deserialize;
use serde_json::Value;
use whisp_client::{
    Error, Route,
    build::{self, PLAN_ANNOTATION},
    scalars, secrets,
};
use whisp_public_api::packages::BuiltinPackage;

use super::{plan::Planner, runtimes::Runtimes};
use crate::EntityKind;
use crate::{
    host::{Lookup, Stored},
    problem::suggestion,
    project::{Action, Entity, Id, Reference, Spec, split_package},
    settings,
};

/// Where a reference leads once the project is deployed.
pub(super) enum Target<'a> {
    Declared(&'a Entity),
    Host(Lookup),
    /// The deployment deletes it.
    Removed,
}

impl Target<'_> {
    pub fn stored(self) -> Option<Stored> {
        match self {
            Self::Host(lookup) => lookup.found(),
            _ => None,
        }
    }
}

impl<'a> Planner<'a> {
    /// Adds to `self.problems`. `removed` is what the deployment will delete.
    pub(super) fn check(&mut self, removed: &BTreeSet<Id>, strict: bool) -> Result<(), Error> {
        let client = &self.host.client;
        let info = optional(client.host_info())?;
        let limits = optional(client.get(&Route::new(["namespaces", "_", "limits"])))?;
        self.runtimes = Runtimes::deserialize(&info["runtimes"]).unwrap_or_default();
        self.check_runtimes(&limits, strict);
        self.check_secrets(removed)?;
        let mut lengths = HashMap::new();
        for entity in &self.project.entities {
            self.check_size(entity, &limits);
            self.check_settings(entity, &limits);
            match &entity.spec {
                Spec::Action(action) => self.check_limits(action, &limits),
                Spec::Binding(provider) => self.check_provider(provider, removed)?,
                Spec::Sequence(components) => {
                    for component in components {
                        self.require("actions", component, removed)?;
                    }
                    // Nested sequences come first, and count with their own steps.
                    let steps = components.iter().map(|component| *lengths.get(&self.resolve(component)).unwrap_or(&1));
                    let length = steps.fold(0, u64::saturating_add);
                    lengths.insert(self.host.own(&entity.name), length);
                    if let Some(max) = info["limits"]["sequence_length"].as_u64().filter(|max| length > *max) {
                        let message = format!("the sequence has {length} steps, and the host allows {max}");
                        self.problems.push(entity.at.problem(message));
                    }
                }
                Spec::Trigger(Some(feed)) => drop(self.require("actions", &feed.action, removed)?),
                Spec::Rule { trigger, action, .. } => {
                    self.require("triggers", trigger, removed)?;
                    self.require("actions", action, removed)?;
                }
                Spec::Package { .. } | Spec::Trigger(None) | Spec::Route(_) | Spec::Api(_) => {}
            }
        }
        Ok(())
    }

    fn check_secrets(&mut self, removed: &BTreeSet<Id>) -> Result<(), Error> {
        let mut named = Vec::new();
        for entity in &self.project.entities {
            named.extend(build::secrets_in(entity.annotations.get(PLAN_ANNOTATION)).map(|name| (entity, name)));
            let names = entity
                .annotations
                .get(SECRETS)
                .filter(|_| matches!(entity.kind(), EntityKind::Action | EntityKind::Sequence));
            let names = names.and_then(Value::as_array).into_iter().flatten();
            for name in names.filter_map(Value::as_str) {
                named.push((entity, name));
                if entity.parameters.get(name).is_some_and(|input| input.init) {
                    let message = format!("the secret {name} replaces the variable {name} at run time");
                    self.warnings.push(entity.at.problem(message).to_string());
                }
            }
            if let Spec::Trigger(Some(feed)) = &entity.spec
                && let Some(action) = self.locate("actions", &feed.action, removed)?.stored()
                && let Some(package) = action.system_package().and_then(BuiltinPackage::named)
                && action.is_builtin_feed()
            {
                let inputs =
                    package.feed_credentials().filter_map(|key| feed.inputs.get(key).or(feed.inherited.get(key)));
                named.extend(inputs.filter_map(|input| input["secret"].as_str()).map(|name| (entity, name)));
            }
        }
        if !named.is_empty() {
            let existing = secrets::names(&self.host.client)?;
            let missing = named.into_iter().filter(|(_, name)| !existing.contains(*name));
            self.problems.extend(missing.map(|(entity, name)| entity.at.problem(secrets::describe_missing(name))));
        }
        Ok(())
    }

    fn check_settings(&mut self, entity: &Entity, limits: &Value) {
        let mut refusals = settings::refusals(entity);
        refusals.extend(settings::unlisted_conductor(entity, &self.project.entities));
        // OpenWhisk stores any annotation, and its limits lack this member.
        if limits.is_object() && limits.get("enforced").is_none() {
            self.warnings.extend(refusals.iter().map(ToString::to_string));
        } else {
            self.problems.extend(refusals);
        }
    }

    fn check_limits(&mut self, action: &Action, limits: &Value) {
        for limit in &action.limits {
            let bound = |side: &str| limits[format!("{side}{}", limit.kind.bound)].as_u64();
            let (min, max) = (bound("min").unwrap_or(0), bound("max").unwrap_or(u64::MAX));
            if !(min..=max).contains(&limit.value) {
                let (key, value, unit) = (limit.kind.key, limit.value, limit.kind.unit);
                let settings = limit.kind.settings(if value > max { "max" } else { "min" });
                let message =
                    format!("`{key}` is {value}{unit}, and the namespace allows {min} to {max}{unit} ({settings})");
                self.problems.push(limit.at.problem(message));
            }
        }
    }

    fn check_size(&mut self, entity: &Entity, limits: &Value) {
        let max = limits["maxParameterSize"].as_str().and_then(|text| text.parse::<SizeText>().ok());
        let Some(max) = max.map(|text| text.size().0) else { return };
        let size = |key: &String, value: &Value| (key.len() + scalars::to_string(value).len()) as u64;
        let inputs: u64 = entity.parameters.iter().map(|(key, input)| size(key, &input.value)).sum();
        let annotations: u64 = entity.annotations.iter().map(|(key, value)| size(key, value)).sum();
        for (what, bytes) in [("inputs", inputs), ("annotations", annotations)] {
            if bytes > max {
                let message = format!(
                    "the {what} have {bytes} bytes, and the namespace allows {max} \
                     (set by limits.parameter_size, or by its maxParameterSize)"
                );
                self.problems.push(entity.at.problem(message));
            }
        }
    }

    fn check_provider(&mut self, provider: &Reference, removed: &BTreeSet<Id>) -> Result<(), Error> {
        let is_binding = match self.require("packages", provider, removed)? {
            Target::Declared(entity) => matches!(entity.spec, Spec::Binding(_)),
            target => target.stored().is_some_and(|stored| stored.provider().is_some()),
        };
        if is_binding {
            self.problems
                .push(provider.at.problem(format!("`{provider}` is itself a binding; name its package instead")));
        }
        Ok(())
    }

    /// Like [`Self::locate`], and reports a reference that leads nowhere.
    fn require(
        &mut self,
        collection: &'static str,
        reference: &Reference,
        removed: &BTreeSet<Id>,
    ) -> Result<Target<'a>, Error> {
        let (target, noun) = (self.locate(collection, reference, removed)?, collection.trim_end_matches('s'));
        let message = match &target {
            Target::Removed => {
                format!("the {noun} `{reference}` would be deleted, as the manifest no longer declares it")
            }
            Target::Host(Lookup::Missing | Lookup::OtherKind) if reference.namespace.is_some() => {
                let similar = super::suggestion::of_host(&self.host.client, collection, reference);
                format!("the host has no {noun} `{reference}` that this namespace may use{similar}")
            }
            Target::Host(Lookup::Missing | Lookup::OtherKind) => {
                let names = self.declared.keys().filter(|id| id.0 == collection).map(|id| id.1.as_str());
                let mut similar = suggestion(&reference.name, names);
                if similar.is_empty() {
                    similar = super::suggestion::of_host(&self.host.client, collection, reference);
                }
                format!("neither the manifest nor the host has the {noun} `{reference}`{similar}")
            }
            _ => return Ok(target),
        };
        self.problems.push(reference.at.problem(message));
        Ok(target)
    }

    pub(super) fn locate(
        &mut self,
        collection: &'static str,
        reference: &Reference,
        removed: &BTreeSet<Id>,
    ) -> Result<Target<'a>, Error> {
        let mut name = self.resolve(reference);
        let package = ("packages", split_package(&reference.name).0.to_owned());
        if name.namespace == self.host.namespace && name.package.is_some() {
            if removed.contains(&package) {
                return Ok(Target::Removed);
            }
            if let Some(Spec::Binding(provider)) = self.declared.get(&package).map(|entity| &entity.spec) {
                let provider = self.resolve(provider);
                (name.namespace, name.package) = (provider.namespace, Some(provider.entity));
            }
        }
        let id = (collection, name.relative());
        if name.namespace == self.host.namespace {
            if let Some(entity) = self.declared.get(&id) {
                return Ok(Target::Declared(entity));
            }
            if removed.contains(&id) {
                return Ok(Target::Removed);
            }
        }
        self.lookup(collection, &name).map(Target::Host)
    }
}

/// A document that not every host serves, or null. A proxy may also answer `/` with something else.
fn optional(document: Result<Value, Error>) -> Result<Value, Error> {
    match document {
        Err(error) if matches!(error.root(), Error::Unreachable(_)) || error.status() == Some(503) => Err(error),
        other => Ok(other.unwrap_or_default()),
    }
}
