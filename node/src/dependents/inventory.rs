//! A namespace's entities, and the names by which they refer to each other. Names are `[package/]name`, and references
//! to other namespaces are left out.

use std::{collections::BTreeMap, ops::ControlFlow};

use protocol::{
    EntityName, FullyQualifiedName, annotations, app, codec,
    command::MetaKey,
    entity::{Collection, Entity, Exec, Parameters, RuleStatus},
};
use raft_store::{MetaReader, StoreError};
use serde_json::{Map, Value};
use whisp_entities::resolved::filter_name;
use whisp_public_api::bodies::dependents::{Kind, OWNER_ANNOTATIONS, owning_project};

/// Ends the expansion of a sequence that has come to contain itself.
const MAX_STEPS: usize = 1000;

#[derive(Debug, Default)]
pub(super) struct Inventory {
    /// The collections share their names.
    pub items: BTreeMap<String, Item>,
    /// The base path of each API, and the actions that its routes call.
    pub apis: Vec<(String, Vec<String>)>,
}

#[derive(Debug)]
pub(super) struct Item {
    /// The project that deployed it.
    pub owner: Option<String>,
    pub form: Form,
}

#[derive(Debug)]
pub(super) enum Form {
    Function,
    App,
    Conductor,
    Sequence { components: Vec<String> },
    Package { is_shared: bool },
    Binding { provider: Option<String> },
    Trigger { feed: Option<Feed>, active_rules: Vec<String> },
    Rule { trigger: Option<String>, action: Option<String> },
}

#[derive(Debug)]
pub(super) struct Feed {
    pub action: Option<String>,
}

impl Form {
    pub fn kind(&self) -> Kind {
        match self {
            Self::Function | Self::App | Self::Conductor | Self::Sequence { .. } => Kind::Action,
            Self::Package { .. } | Self::Binding { .. } => Kind::Package,
            Self::Trigger { .. } => Kind::Trigger,
            Self::Rule { .. } => Kind::Rule,
        }
    }

    /// The noun of an entity that refers to others, and their names.
    pub fn references(&self) -> Option<(&'static str, Vec<&String>)> {
        match self {
            Self::Sequence { components } => Some(("sequence", components.iter().collect())),
            Self::Binding { provider } => Some(("binding", provider.iter().collect())),
            Self::Trigger { feed, .. } => Some(("trigger", feed.iter().flat_map(|feed| &feed.action).collect())),
            Self::Rule { trigger, action } => Some(("rule", trigger.iter().chain(action).collect())),
            Self::Function | Self::App | Self::Conductor | Self::Package { .. } => None,
        }
    }
}

impl Inventory {
    /// Blocks. An unreadable entity is left out, so that it stays deletable.
    pub fn read(meta: &MetaReader, namespace: &EntityName) -> Result<Self, StoreError> {
        let mut names = Vec::new();
        for collection in [Collection::Actions, Collection::Packages, Collection::Triggers, Collection::Rules] {
            meta.visit_names(namespace, collection, None, &mut |name| {
                names.push(name);
                ControlFlow::Continue(())
            })?;
        }
        let mut inventory = Self::default();
        for name in names {
            let stored = meta.get(&MetaKey::Entity(name.clone()))?;
            let entity = stored.and_then(|stored| codec::decode::<Entity>(&stored.value).ok());
            inventory.items.extend(relative(namespace, &name).zip(entity.map(|entity| Item::of(namespace, &entity))));
        }
        Ok(inventory)
    }

    pub fn form(&self, name: &str) -> Option<&Form> {
        self.items.get(name).map(|item| &item.form)
    }

    /// The name under which the entity that `name` stands for is stored. `None` if a binding leads out of the namespace.
    fn home(&self, name: &str) -> Option<String> {
        match name.split_once('/').map(|(package, action)| (self.form(package), action)) {
            Some((Some(Form::Binding { provider }), action)) => Some(format!("{}/{action}", provider.as_ref()?)),
            _ => Some(name.to_owned()),
        }
    }

    /// The entity that `name` stands for, with its stored name.
    pub fn resolve(&self, name: &str) -> Option<(&str, &Form)> {
        self.items.get_key_value(&self.home(name)?).map(|(home, item)| (home.as_str(), &item.form))
    }

    /// The entities without which `name` does not resolve: the one that it stands for, and then its packages.
    pub fn supports(&self, name: &str) -> Vec<String> {
        let home = self.home(name);
        let packages = home.as_deref().into_iter().chain([name]).filter_map(|name| name.split_once('/'));
        let packages: Vec<String> = packages.map(|(package, _)| package.to_owned()).collect();
        home.into_iter().chain(packages).collect()
    }

    /// `name`, and if it is a sequence its components, in the order in which they begin. A sequence is only expanded if
    /// `expands` accepts its stored name.
    pub fn steps(&self, name: &str, expands: impl Fn(&str) -> bool) -> Vec<String> {
        let (mut steps, mut pending) = (Vec::new(), vec![name]);
        while let Some(step) = pending.pop().filter(|_| steps.len() < MAX_STEPS) {
            if let Some((home, Form::Sequence { components })) = self.resolve(step)
                && expands(home)
            {
                pending.extend(components.iter().rev().map(String::as_str));
            }
            steps.push(step.to_owned());
        }
        steps
    }
}

impl Item {
    fn of(namespace: &EntityName, entity: &Entity) -> Self {
        let own = |name: &FullyQualifiedName| relative(namespace, name);
        let (annotations, form) = match entity {
            Entity::Action(action) => {
                let form = match &action.exec {
                    Exec::Sequence { components } => {
                        Form::Sequence { components: components.iter().filter_map(own).collect() }
                    }
                    _ if action.annotations.get(app::ANNOTATION).is_some() => Form::App,
                    _ if action.is_conductor() => Form::Conductor,
                    _ => Form::Function,
                };
                (&action.annotations, form)
            }
            Entity::Package(package) => match &package.binding {
                Some(binding) => (&package.annotations, Form::Binding { provider: own(&binding.fqn()) }),
                None => (&package.annotations, Form::Package { is_shared: package.publish }),
            },
            Entity::Trigger(trigger) => {
                let feed = trigger.annotations.get(annotations::FEED).and_then(|feed| feed.read::<String>().ok());
                let feed = feed.map(|action| Feed { action: relative_text(namespace, &action) });
                let active = trigger.links().iter().filter(|link| link.status == RuleStatus::Active);
                let active_rules = active.filter_map(|link| own(&link.rule)).collect();
                (&trigger.annotations, Form::Trigger { feed, active_rules })
            }
            Entity::Rule(rule) => {
                (&rule.annotations, Form::Rule { trigger: own(&rule.trigger), action: own(&rule.action) })
            }
        };
        Self { owner: owner(annotations), form }
    }
}

fn owner(annotations: &Parameters) -> Option<String> {
    let read = |key: &str| Some((key.to_owned(), annotations.get(key)?.read::<Value>().ok()?));
    let markers: Map<String, Value> = OWNER_ANNOTATIONS.into_iter().filter_map(read).collect();
    owning_project(&markers).map(str::to_owned)
}

/// `None` for a name in another namespace.
pub(super) fn relative(namespace: &EntityName, name: &FullyQualifiedName) -> Option<String> {
    let is_own = name.path.namespace == *namespace || name.path.namespace.is_placeholder();
    is_own.then(|| filter_name(name.path.package.as_ref(), None, &name.name).to_string())
}

/// [`relative`] for `[/]namespace/[package/]name`.
pub(super) fn relative_text(namespace: &EntityName, name: &str) -> Option<String> {
    relative(namespace, &FullyQualifiedName::parse(name.trim_start_matches('/')).ok()?)
}
