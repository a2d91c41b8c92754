//! Decides what changes do to a namespace's entities and work. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use protocol::cancel::{Active, ActiveState};
use whisp_public_api::bodies::dependents::{Dependent, DependentsQuery, Effect, Kind, Reason};

use super::{
    counted,
    inventory::{Form, Inventory},
    work::Work,
};

/// Further names in a text are only counted.
const MAX_NAMED: usize = 5;

pub(super) struct Assessment<'a> {
    inventory: &'a Inventory,
    project: Option<&'a str>,
    /// The changes of entities that exist.
    effects: BTreeMap<&'a str, Effect>,
}

/// Work that a change affects, by the changed entity, the reason and the name that was called.
type Affected<'a> = BTreeMap<(&'a str, Reason, String), u64>;

impl<'a> Assessment<'a> {
    pub fn new(inventory: &'a Inventory, query: &'a DependentsQuery) -> Self {
        let existing = query.changes.iter().filter(|change| {
            change.effect != Effect::DeleteVersions && inventory.form(&change.name).map(Form::kind) == Some(change.kind)
        });
        let effects = existing.map(|change| (change.name.as_str(), change.effect)).collect();
        Self { inventory, project: query.project.as_deref(), effects }
    }

    /// Whether any call can fail because of the changes.
    pub fn removes_actions(&self) -> bool {
        self.effects.keys().any(|name| self.is_removed(name) && matches!(self.kind(name), Kind::Action | Kind::Package))
    }

    pub fn dependents(&self, work: &Work) -> Vec<Dependent> {
        let mut found = self.of_work(work);
        found.extend(self.of_references());
        found.extend(self.effects.iter().filter_map(|(name, effect)| self.of_ownership(name, *effect)));
        found.extend(self.effects.keys().filter(|name| self.is_removed(name)).filter_map(|name| self.of_removal(name)));
        found
    }

    fn kind(&self, name: &str) -> Kind {
        self.inventory.form(name).map_or(Kind::Unknown, Form::kind)
    }

    /// A binding that is recreated leads to another package, so it is gone for the work that was accepted through it.
    fn is_removed(&self, name: &str) -> bool {
        match self.effects.get(name) {
            Some(Effect::Recreate) => self.kind(name) == Kind::Package,
            effect => effect == Some(&Effect::Delete),
        }
    }

    /// The removed entity without which `name` does not resolve.
    fn obstacle(&self, name: &str) -> Option<&'a str> {
        let support = self.inventory.supports(name).into_iter().find(|support| self.is_removed(support))?;
        self.effects.get_key_value(support.as_str()).map(|(name, _)| *name)
    }

    fn obstacles(&self, steps: &[String]) -> BTreeSet<&'a str> {
        steps.iter().filter_map(|step| self.obstacle(step)).collect()
    }

    /// Those of a call of `name` that has not begun. A sequence that is replaced will run its new components.
    fn obstacles_of_call(&self, name: &str) -> BTreeSet<&'a str> {
        self.obstacles(&self.inventory.steps(name, |sequence| !self.effects.contains_key(sequence)))
    }

    /// Those of a flow that has begun. It has taken its components along, but looks up its conductors at every step.
    fn obstacles_of_flow(&self, Active { root, current, state }: &Active) -> BTreeSet<&'a str> {
        let is_conductor = |name: &String| matches!(self.inventory.resolve(name), Some((_, Form::Conductor)));
        let mut steps = self.inventory.steps(&root.name, |_| true);
        let passed = match steps.iter().position(|step| **step == *current.name) {
            _ if steps.first().is_some_and(is_conductor) => 0,
            Some(position) if !steps.iter().any(is_conductor) => position + 1,
            _ => 1,
        };
        steps.drain(..passed);
        if !matches!(state, ActiveState::Running { .. }) {
            steps.push(current.name.to_string());
        }
        self.obstacles(&steps)
    }

    fn of_work(&self, work: &Work) -> Vec<Dependent> {
        let mut doomed = Affected::new();
        let mut add = |obstacles: BTreeSet<&'a str>, reason, called: &str, count| {
            for changed in obstacles {
                *doomed.entry((changed, reason, called.to_owned())).or_default() += count;
            }
        };
        for (reason, counts) in [(Reason::DelayedCalls, &work.delayed), (Reason::DeadLetters, &work.dead_letters)] {
            counts.iter().for_each(|(name, count)| add(self.obstacles_of_call(name), reason, name, *count));
        }
        for actions in &work.maps {
            add(actions.iter().flat_map(|name| self.obstacles_of_call(name)).collect(), Reason::Maps, "", 1);
        }
        for active in &work.active {
            let (name, is_running) = (&*active.root.name, matches!(active.state, ActiveState::Running { .. }));
            let has_step = active.root.name != active.current.name;
            match self.inventory.resolve(name) {
                Some((_, Form::Conductor)) => add(self.obstacles_of_flow(active), Reason::Flows, name, 1),
                _ if has_step => add(self.obstacles_of_flow(active), Reason::Flows, name, 1),
                // A running call of a function ends as usual, but a task ends with its app.
                Some((_, Form::Function)) | None if is_running => {}
                _ => add(self.obstacles_of_call(name), Reason::WaitingCalls, name, 1),
            }
        }
        doomed.into_iter().map(|((name, reason, called), count)| self.describe(name, reason, &called, count)).collect()
    }

    fn describe(&self, name: &str, reason: Reason, called: &str, count: u64) -> Dependent {
        let (kind, form) = (self.kind(name), self.inventory.resolve(called).map(|(_, form)| form));
        let of_called = if called == name { String::new() } else { format!(" of {called}") };
        let loss = |noun: &str, remedy: String| {
            let text = format!("{}{of_called} would fail", counted(count, noun));
            Dependent::loss(kind, name, reason, text).with_count(count).with_remedy(remedy)
        };
        let cancel = format!("wait, or cancel with `whisp activation cancel --all {called}`");
        match (reason, form) {
            (Reason::DelayedCalls, _) => Dependent::delayed_calls(kind, name, called, count),
            (Reason::Maps, _) => {
                Dependent::loss(kind, name, reason, format!("{} would fail", counted(count, "running map")))
                    .with_count(count)
                    .with_remedy("wait, or cancel what `whisp map list` shows")
            }
            // The letters stay, and work again if the action comes back.
            (Reason::DeadLetters, _) => {
                let text = format!("{}{of_called} could not be redriven without it", counted(count, "dead letter"));
                Dependent::note(kind, name, reason, text).with_count(count)
            }
            (Reason::Flows, Some(Form::Conductor)) => loss("running composition", cancel),
            (Reason::Flows, _) => loss("running sequence", cancel),
            (_, Some(Form::App)) => {
                loss("unfinished task", format!("wait, or cancel what `whisp app tasks {called}` shows"))
            }
            _ => loss("waiting call", cancel),
        }
    }

    fn of_references(&self) -> Vec<Dependent> {
        let mut referrers = BTreeMap::<(&str, Option<&str>), BTreeSet<String>>::new();
        let mut add = |target: &str, label: String, owner: Option<&'a str>| {
            // A name still resolves after its binding has been redirected.
            let Some(deleted) = self.obstacle(target).filter(|name| self.effects[name] == Effect::Delete) else {
                return;
            };
            let own = self.project.or(self.inventory.items[deleted].owner.as_deref());
            referrers.entry((deleted, owner.filter(|owner| Some(*owner) != own))).or_default().insert(label);
        };
        for (name, item) in &self.inventory.items {
            let Some((noun, targets)) = item.form.references() else { continue };
            if !self.effects.contains_key(name.as_str()) && self.obstacle(name).is_none() {
                targets.iter().for_each(|target| add(target, format!("the {noun} {name}"), item.owner.as_deref()));
            }
        }
        // A project changes its APIs together with its actions.
        for (base_path, targets) in self.inventory.apis.iter().filter(|_| self.project.is_none()) {
            targets.iter().for_each(|target| add(target, format!("the API {base_path}"), None));
        }
        let describe = |((name, other_project), labels): ((&str, Option<&str>), BTreeSet<String>)| {
            let (kind, count) = (self.kind(name), labels.len() as u64);
            let dependent = match other_project {
                Some(project) => {
                    let text = format!("the project {project} uses it in {}", listed(labels));
                    Dependent::loss(kind, name, Reason::References, text).with_remedy("change that project first")
                }
                None => Dependent::note(kind, name, Reason::References, format!("it is used by {}", listed(labels))),
            };
            dependent.with_count(count)
        };
        referrers.into_iter().map(describe).collect()
    }

    fn of_ownership(&self, name: &str, effect: Effect) -> Option<Dependent> {
        let (kind, owner) = (self.kind(name), self.inventory.items.get(name)?.owner.as_deref()?);
        let text = format!("it belongs to the project {owner}");
        match self.project {
            Some(project) if project != owner => Some(
                Dependent::loss(kind, name, Reason::OtherProject, text)
                    .with_remedy("use another name, or remove it from that project first"),
            ),
            None if effect == Effect::Delete => Some(Dependent::note(kind, name, Reason::OtherProject, text)),
            _ => None,
        }
    }

    /// What else is worth telling about the removal of `name`.
    fn of_removal(&self, name: &str) -> Option<Dependent> {
        let text = match self.inventory.form(name)? {
            Form::Package { is_shared: true } => {
                "it is shared, and the work of other namespaces is not checked".to_owned()
            }
            // A project's deployment may add another rule.
            Form::Rule { trigger: Some(trigger), .. } if self.project.is_none() && !self.is_removed(trigger) => {
                let Form::Trigger { feed: Some(_), active_rules } = self.inventory.form(trigger)? else { return None };
                if !active_rules.iter().any(|rule| rule == name)
                    || !active_rules.iter().all(|rule| self.is_removed(rule))
                {
                    return None;
                }
                format!(
                    "the trigger {trigger} has no other active rule, so its feed would run nothing until it has one"
                )
            }
            _ => return None,
        };
        Some(Dependent::note(self.kind(name), name, Reason::References, text))
    }
}

fn listed(labels: BTreeSet<String>) -> String {
    let more = labels.len().saturating_sub(MAX_NAMED);
    let named = labels.into_iter().take(MAX_NAMED).collect::<Vec<_>>().join(", ");
    if more == 0 { named } else { format!("{named} and {more} more") }
}
