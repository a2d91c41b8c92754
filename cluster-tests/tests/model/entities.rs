//! The model of actions, versions, secrets, the shared package and its binding: what a name resolves to.

use std::collections::BTreeMap;

use serde_json::json;

use crate::operation::{Arguments, Body, Definition, Index, Namespace, Target, Weight, arguments};

#[derive(Debug, Clone, Default)]
pub struct Entities {
    actions: BTreeMap<Target, Action>,
    pub is_shared: bool,
    /// The operation that last wrote the provider's package.
    pub package: Index,
    /// The operation that last wrote the binding.
    pub binding: Option<Index>,
    /// The operation that last set the secret of each namespace.
    pub secrets: BTreeMap<Namespace, Index>,
}

#[derive(Debug, Clone)]
pub struct Action {
    /// The candidate, during a canary.
    pub current: Version,
    pub canary: Option<Canary>,
    history: Vec<Version>,
    /// Every earlier version, which stays for the work that names it.
    replaced: Vec<Version>,
}

#[derive(Debug, Clone)]
pub struct Canary {
    pub stable: Version,
    pub weight: Weight,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Version {
    /// The operation that stored it. Unlike `number`, it is not reused after a deletion.
    pub revision: Index,
    /// The N of `0.0.N`.
    pub number: u32,
    /// The operation that deployed its code and parameters. It differs from `revision` after an abort.
    pub code: Index,
    pub definition: Definition,
}

/// The version that work was accepted for.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Choice {
    /// None yet: the canary's weight decides.
    Open,
    Drawn(Index),
    Pinned(Index),
    /// That of a conductor's first run, unless the action has been deleted since.
    Held(Index),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Unresolved {
    Missing,
    Unbound,
    Forbidden,
}

impl Choice {
    /// The choice of work that has just resolved to `version`.
    pub fn or_drawn(self, version: &Version) -> Self {
        if matches!(self, Self::Pinned(_) | Self::Held(_)) { self } else { Self::Drawn(version.revision) }
    }
}

impl Entities {
    pub fn action(&self, target: Target) -> Option<&Action> {
        self.actions.get(&target.stored())
    }

    /// The version that runs if work starts now.
    pub fn resolve(&self, target: Target, choice: Choice) -> Result<&Version, Unresolved> {
        if target == Target::Bound && self.binding.is_none() {
            return Err(Unresolved::Unbound);
        }
        if target.stored() == Target::Shared && !self.is_shared {
            return Err(Unresolved::Forbidden);
        }
        let action = self.action(target).ok_or(Unresolved::Missing)?;
        let exactly = |revision| action.versions().chain(&action.replaced).find(|version| version.revision == revision);
        match (choice, &action.canary) {
            (Choice::Pinned(revision), _) => exactly(revision).ok_or(Unresolved::Missing),
            (Choice::Held(revision), _) => {
                exactly(revision).map_or_else(|| self.resolve(target, Choice::Drawn(revision)), Ok)
            }
            (_, None) => Ok(&action.current),
            (_, Some(canary)) if canary.weight == Weight::Zero => Ok(&canary.stable),
            (Choice::Drawn(revision), Some(canary)) if revision != action.current.revision => Ok(&canary.stable),
            (_, Some(_)) => Ok(&action.current),
        }
    }

    /// [`Self::resolve`] for new work, which cannot name a version that has left the history.
    pub fn resolve_anew(&self, target: Target, choice: Choice) -> Result<&Version, Unresolved> {
        let version =
            self.resolve(target, if let Choice::Held(revision) = choice { Choice::Drawn(revision) } else { choice })?;
        self.action(target).and_then(|action| action.versions().find(|one| *one == version)).ok_or(Unresolved::Missing)
    }

    /// Why components of a sequence, or of the sequences in it, cannot be resolved.
    pub fn unresolved_components(&self, definition: &Definition) -> Vec<Unresolved> {
        let Body::Sequence(components) = &definition.body else { return Vec::new() };
        let direct = components.iter().filter_map(|component| self.resolve(*component, Choice::Open).err());
        let versions = components.iter().filter_map(|component| self.action(*component)).flat_map(Action::in_service);
        direct.chain(versions.flat_map(|version| self.unresolved_components(&version.definition))).collect()
    }

    /// The stored parameters, merged in the order package, binding, action.
    pub fn parameters(&self, target: Target, version: &Version) -> Arguments {
        let mut merged = Arguments::new();
        if target.stored() == Target::Shared {
            merged.extend(package_parameters(self.package));
        }
        if target == Target::Bound {
            merged.extend(self.binding.into_iter().flat_map(binding_parameters));
        }
        merged.extend(action_parameters(target, version.code, &version.definition));
        merged
    }

    pub fn lacks_secret(&self, target: Target, definition: &Definition) -> bool {
        definition.names_secret && !self.secrets.contains_key(&target.namespace())
    }

    /// Whether a current or stable version names the secret.
    pub fn uses_secret(&self, namespace: Namespace) -> bool {
        let own = self.actions.iter().filter(|(target, _)| target.namespace() == namespace);
        own.flat_map(|(_, action)| action.in_service()).any(|version| version.definition.names_secret)
    }

    pub fn deploy(&mut self, index: Index, target: Target, definition: Definition, weight: Option<Weight>) {
        self.store(target, Version { revision: index, number: 1, code: index, definition }, weight);
    }

    pub fn delete(&mut self, target: Target) {
        self.actions.remove(&target);
    }

    pub fn set_weight(&mut self, target: Target, weight: Weight) {
        self.canary(target).as_mut().expect("a canary").weight = weight;
    }

    pub fn promote(&mut self, target: Target) {
        *self.canary(target) = None;
    }

    /// Stores a copy of the stable version under the next number.
    pub fn abort(&mut self, index: Index, target: Target) {
        let stable = self.canary(target).take().expect("a canary").stable;
        self.store(target, Version { revision: index, ..stable }, None);
    }

    fn canary(&mut self, target: Target) -> &mut Option<Canary> {
        &mut self.actions.get_mut(&target).expect("an action").canary
    }

    fn store(&mut self, target: Target, mut current: Version, weight: Option<Weight>) {
        let (mut canary, mut history, mut replaced) = (None, Vec::new(), Vec::new());
        if let Some(old) = self.actions.remove(&target) {
            current.number = old.current.number + 1;
            replaced = old.replaced;
            replaced.push(old.current.clone());
            let stable = old.canary.map_or_else(|| old.current.clone(), |canary| canary.stable);
            canary = weight.map(|weight| Canary { stable, weight });
            if current.definition.keeps_history {
                history = old.history;
                history.push(old.current);
            }
        }
        self.actions.insert(target, Action { current, canary, history, replaced });
    }
}

impl Action {
    /// The versions that a call can name.
    pub fn versions(&self) -> impl Iterator<Item = &Version> {
        self.in_service().chain(&self.history)
    }

    fn in_service(&self) -> impl Iterator<Item = &Version> {
        [&self.current].into_iter().chain(self.canary.as_ref().map(|canary| &canary.stable))
    }
}

/// Another namespace cannot override the parameters of an action with a secret, so `database` is left open, and no other key
/// ever gets a second value.
pub fn package_parameters(index: Index) -> Arguments {
    arguments(&json!({ "database": null, format!("provider-{index}"): index }))
}

pub fn binding_parameters(index: Index) -> Arguments {
    arguments(&json!({ "database": format!("binding-{index}") }))
}

/// Each action has its own key, so the result of a flow shows the parameters of every step. So has each version with a
/// secret, because an event that overrode its parameter would be refused.
pub fn action_parameters(target: Target, code: Index, definition: &Definition) -> Arguments {
    let key = if definition.names_secret { format!("{}-{code}", target.name()) } else { target.name().to_owned() };
    arguments(&json!({ key: code }))
}

pub fn secret_value(index: Index) -> String {
    format!("secret-{index}")
}
