//! Decides how packages, bindings, actions and sequences must be written.

use std::collections::{BTreeMap, HashMap};

use protocol::{
    annotations::{PROVIDE_API_KEY, SECRETS, WEB_EXPORT, WEB_STRICT},
    app::processes,
};
use serde_json::{Map, Value, json};
use whisp_client::{Error, Name, alarms, build::PLAN_ANNOTATION, platform};

use super::{
    Operation, app_variables, compare, dependents, fingerprints, hidden,
    manual_changes::{MAX_RECORDED_INPUTS, ManualChanges},
    runtimes::Runtimes,
    step::{Request, Step},
};
use crate::{
    EntityKind, Problem, Project,
    host::{self, Api, Host, Lookup, Parameter, Stored},
    marker::{self, MARKER, Marker},
    project::{Action, DEFAULT_PACKAGE, Entity, Id, Inputs, Reference, Spec, split_package},
};

/// Reads from the host, and changes no entity. It uploads the layers of images, which expire unless a version uses them.
pub(super) struct Planner<'a> {
    pub host: &'a Host,
    pub project: &'a Project,
    pub declared: HashMap<Id, &'a Entity>,
    pub force: bool,
    pub no_cache: bool,
    /// Whether the plan is to be executed.
    pub is_applied: bool,
    /// Whether the functions that are written get the default history.
    pub keeps_history: bool,
    /// Whether markers get fingerprints, and are searched for manual changes.
    pub finds_manual_changes: bool,
    /// Of the stored entities that have been compared.
    pub manual_changes: HashMap<Id, ManualChanges>,
    /// The other projects that those entities belong to.
    other_owners: HashMap<Id, String>,
    pub runtimes: Runtimes,
    pub apis: Option<BTreeMap<String, Api>>,
    /// The built-in feeds, by trigger.
    pub feeds: Option<BTreeMap<String, Stored>>,
    /// The documents that the steps so far lead to, by base path.
    pub previews: HashMap<String, Value>,
    /// The apps that the steps so far give host names to, by those names.
    pub claims: HashMap<String, String>,
    pub problems: Vec<Problem>,
    pub warnings: Vec<String>,
    lookups: HashMap<(&'static str, Name), Lookup>,
}

impl<'a> Planner<'a> {
    pub fn new(host: &'a Host, project: &'a Project, force: bool) -> Self {
        let declared = project.entities.iter().map(|entity| (entity.id(), entity)).collect();
        let (runtimes, lookups) = (Runtimes::default(), HashMap::new());
        Self {
            host,
            project,
            declared,
            force,
            no_cache: false,
            is_applied: false,
            keeps_history: false,
            finds_manual_changes: false,
            manual_changes: HashMap::new(),
            other_owners: HashMap::new(),
            runtimes,
            apis: None,
            feeds: None,
            previews: HashMap::new(),
            claims: HashMap::new(),
            problems: Vec::new(),
            warnings: Vec::new(),
            lookups,
        }
    }

    /// The steps that `entity` needs; none if it is stored as declared.
    pub fn steps(&mut self, entity: &Entity) -> Result<Vec<Step>, Error> {
        let mut steps = self.declared_steps(entity)?;
        if let Spec::Trigger(Some(feed)) = &entity.spec
            && steps.iter().any(|step| step.change.entity == EntityKind::Feed)
            && let Some(cron) = feed.inputs.get("cron").filter(|_| !feed.inputs.contains_key(alarms::DIALECT))
            && let Some(refusal) = alarms::month_refusal(&self.resolve(&feed.action), cron)
        {
            self.problems.push(entity.at.problem(refusal));
        }
        if let Some(changes) = self.manual_changes.get(&entity.id()) {
            changes.keep_in(&mut steps);
            self.warnings.extend(changes.warning(entity));
        }
        if let Some((step, owner)) = steps.first_mut().zip(self.other_owners.get(&entity.id())) {
            step.losses.insert(0, dependents::takeover(entity.kind(), &entity.name, owner));
        }
        Ok(steps)
    }

    fn declared_steps(&mut self, entity: &Entity) -> Result<Vec<Step>, Error> {
        let step = match &entity.spec {
            Spec::Package { .. } | Spec::Binding(_) => self.package(entity)?,
            Spec::Action(Action { app: Some(app), .. }) => {
                let step = self.app(entity, app)?;
                let step = self.with_ingress(entity, app, step)?;
                self.with_schedules(entity, app, step)?
            }
            Spec::Action(_) | Spec::Sequence(_) => self.action(entity)?,
            Spec::Trigger(feed) => return self.trigger(entity, feed.as_ref()),
            Spec::Rule { trigger, action, active } => self.rule(entity, trigger, action, *active)?,
            Spec::Route(route) => self.route(entity, route)?,
            Spec::Api(document) => self.api(entity, document)?,
        };
        self.check_purged_api(entity, step.is_some());
        Ok(step.into_iter().collect())
    }

    fn package(&mut self, entity: &Entity) -> Result<Option<Step>, Error> {
        let (stored, marker) = (self.stored(entity)?, self.marker(entity));
        let mut body = body(entity, &entity.annotations, &marker);
        let (public, provider) = match &entity.spec {
            Spec::Binding(provider) => (false, Some(self.resolve(provider))),
            spec => (matches!(spec, Spec::Package { public: true }), None),
        };
        body["publish"] = public.into();
        if let Some(provider) = &provider {
            body["binding"] = json!({ "namespace": provider.namespace, "name": provider.entity });
            if stored.is_none() {
                self.check_unreadable_binding(entity, provider)?;
            }
        }
        let Some(stored) = stored else { return Ok(self.step(entity, None, vec![self.put(entity, body)])) };
        if stored.provider().is_some() != provider.is_some() {
            let (name, other) = (&entity.name, if provider.is_some() { "package" } else { "binding" });
            let message = format!("`{name}` is a {other} on the host; rename this one, or `whisp package delete` that");
            self.problems.push(entity.at.problem(message));
        }
        let inherited = match stored.provider() {
            Some(provider) => self.lookup("packages", &provider)?.found().unwrap_or_default(),
            None => Stored::default(),
        };
        let mut details = compare::inputs(&entity.parameters, &marker, &stored, self.merged_from(&inherited));
        details.extend((stored.provider() != provider).then(|| "location".to_owned()));
        details.extend((stored.publish != public && provider.is_none()).then(|| "public".to_owned()));
        details.extend(self.replaced_metadata(entity, &entity.annotations, &stored));
        // Projects can share a package on which they agree. It stays with its owner, which is the one difference.
        if details.len() == 1 && self.other_owners.contains_key(&entity.id()) && !self.force && !platform::is_wsk() {
            return Ok(None);
        }
        let changes_variables = compare::has_variable(&details, &entity.parameters, &stored);
        let Some(mut step) = self.step(entity, Some(details), vec![self.put(entity, body)]) else { return Ok(None) };
        step.changes_variables = changes_variables;
        Ok(Some(step))
    }

    /// The parameters of `package` that [`Self::stored`] shows on its actions and bindings.
    fn merged_from<'p>(&self, package: &'p Stored) -> &'p [Parameter] {
        if self.host.shows_own_parameters { &[] } else { &package.parameters }
    }

    /// The stored action of the same name, and its package.
    pub fn stored_action(&mut self, entity: &Entity) -> Result<Option<(Stored, Stored)>, Error> {
        let package = match split_package(&entity.name).0 {
            DEFAULT_PACKAGE => Some(Stored::default()),
            name => self.lookup("packages", &self.host.own(name))?.found().filter(|stored| stored.provider().is_none()),
        };
        let stored = if package.is_some() { self.stored(entity)? } else { None };
        Ok(stored.zip(package))
    }

    /// `stored` is the outcome of [`Self::stored_action`].
    pub fn action_step(&mut self, entity: &Entity, stored: Option<&(Stored, Stored)>) -> Option<Step> {
        // Turning history off would delete it, which an unchecked deployment must not do.
        let has_history = stored.is_some_and(|(stored, _)| Marker::read(stored.annotation_map().get(MARKER)).history);
        let history = entity.app().is_none() && (self.keeps_history || has_history);
        let marker = Marker { history, ..self.action_marker(entity) };
        let Some((stored, package)) = stored else {
            let body = self.action_body(entity, &self.with_strict_rules(entity, &Map::new()), &marker);
            return self.step(entity, None, vec![self.put(entity, body)]);
        };
        self.check_replacement(entity, stored);

        let mut details = match &entity.spec {
            Spec::Action(action) => {
                let is_any_version = action.kind.ends_with(":default") && stored.has_chosen_toolchain();
                let kind = if is_any_version { &action.kind } else { self.runtimes.resolve(&action.kind) };
                let mut details = compare::executable(action, kind, stored);
                details.extend(compare::inputs(&entity.parameters, &marker, stored, self.merged_from(package)));
                details
            }
            _ => {
                Vec::from_iter((self.exec(entity)["components"] != stored.exec["components"]).then(|| "actions".into()))
            }
        };
        let stored_annotations = stored.annotation_map();
        let mut removed = Marker::read(stored_annotations.get(MARKER)).annotations;
        removed.retain(|key| !entity.annotations.contains_key(key) && stored_annotations.contains_key(key));
        let mut kept = stored_annotations.clone();
        kept.retain(|key, _| !removed.contains(key));
        let mut annotations = self.with_strict_rules(entity, &kept);
        removed.retain(|key| !annotations.contains_key(key));
        details.extend(compare::annotations(&annotations, &stored_annotations, &removed));
        details.extend(self.metadata(entity, stored));
        if details.is_empty() && Marker::read(stored_annotations.get(MARKER)).annotations != marker.annotations {
            details.push("annotations".to_owned());
        }

        // An action without this annotation gets the key.
        for key in removed.extract_if(.., |key| key == PROVIDE_API_KEY) {
            annotations.insert(key, false.into());
        }
        let (mut body, mut requests) = (self.action_body(entity, &annotations, &marker), Vec::new());
        if !removed.is_empty() {
            body["delAnnotations"] = json!(removed);
            // OpenWhisk ignores this member in a request that has a sequence's components.
            if entity.kind() == EntityKind::Sequence {
                requests.push(self.put(entity, json!({ "delAnnotations": removed })));
            }
        }
        requests.insert(0, self.put(entity, body));
        self.step(entity, Some(details), requests)
    }

    /// The annotations of `entity`, with `web-strict: true` for a web action whose rules nobody has chosen. `kept` are the
    /// stored annotations that the deployment does not remove. The marker does not list this default, so a later
    /// `action update` can override it for good.
    fn with_strict_rules(&self, entity: &Entity, kept: &Map<String, Value>) -> Map<String, Value> {
        let mut annotations = entity.annotations.clone();
        let after_write = |key: &str| entity.annotations.get(key).or_else(|| kept.get(key));
        // OpenWhisk would store the annotation and ignore it.
        let applies = self.host.shows_own_parameters && !platform::is_wsk();
        if applies && after_write(WEB_EXPORT) == Some(&Value::Bool(true)) && after_write(WEB_STRICT).is_none() {
            annotations.insert(WEB_STRICT.to_owned(), true.into());
        }
        annotations
    }

    fn action_marker(&self, entity: &Entity) -> Marker {
        let mut marker = Marker { annotations: entity.annotations.keys().cloned().collect(), ..self.marker(entity) };
        // The host replaces this one together with the code.
        marker.annotations.retain(|key| key != protocol::large_file::ANNOTATION);
        if let Some(app) = self.declared.get(&entity.id()).filter(|declared| declared.app().is_some()) {
            marker.annotations.retain(|key| match key.as_str() {
                // `Self::app` removes these, whoever wrote them. Release 0.3 would remove them if they were listed.
                PLAN_ANNOTATION | processes::ANNOTATION => false,
                SECRETS => app.annotations.contains_key(SECRETS),
                _ => true,
            });
            marker.variables = Some(app_variables::declared(app));
        }
        marker
    }

    fn action_body(&self, entity: &Entity, annotations: &Map<String, Value>, marker: &Marker) -> Value {
        let mut body = body(entity, annotations, marker);
        body["exec"] = self.exec(entity);
        if let Spec::Action(Action { limits, .. }) = &entity.spec {
            body["limits"] = limits.iter().map(|limit| (limit.kind.member, limit.value)).collect();
        }
        body
    }

    fn exec(&self, entity: &Entity) -> Value {
        match &entity.spec {
            Spec::Action(Action { kind, code, image, main, .. }) => {
                let kind = &self.runtimes.current(kind).to_owned();
                let members =
                    [("kind", Some(kind)), ("code", code.as_ref()), ("image", image.as_ref()), ("main", main.as_ref())];
                members.into_iter().filter_map(|(member, text)| Some((member, text?.as_str()))).collect()
            }
            Spec::Sequence(components) => {
                let names: Vec<String> = components.iter().map(|name| self.resolve(name).to_string()).collect();
                json!({ "kind": "sequence", "components": names })
            }
            _ => Value::Null,
        }
    }

    pub fn resolve(&self, reference: &Reference) -> Name {
        host::name(reference.namespace.as_ref().unwrap_or(&self.host.namespace), &reference.name)
    }

    /// Reads an entity without its code, once.
    pub fn lookup(&mut self, collection: &'static str, name: &Name) -> Result<Lookup, Error> {
        let key = (collection, name.clone());
        if let Some(known) = self.lookups.get(&key) {
            return Ok(known.clone());
        }
        let lookup = self.host.get_brief(collection, name)?;
        self.lookups.insert(key, lookup.clone());
        Ok(lookup)
    }

    /// The stored entity of the same name, with its code.
    pub fn stored(&mut self, entity: &Entity) -> Result<Option<Stored>, Error> {
        let (collection, name) = (entity.kind().collection(), self.host.own(&entity.name));
        let lookup = match entity.kind() {
            EntityKind::Action | EntityKind::Package | EntityKind::Binding => {
                self.host.get_for_comparison(collection, &name)?
            }
            _ => self.lookup(collection, &name)?,
        };
        if matches!(lookup, Lookup::OtherKind) {
            let cause = "packages, actions, triggers and rules share their names";
            let message = format!("another kind of entity on the host is named `{}`, and {cause}", entity.name);
            self.problems.push(entity.at.problem(format!("{message}; rename this one or delete that")));
        }
        let mut stored = lookup.found();
        stored.iter().for_each(|stored| self.check_purged(entity, stored));
        let warning =
            stored.as_mut().filter(|_| self.host.hides_values).and_then(|it| hidden::assume_unchanged(entity, it));
        self.warnings.extend(warning.filter(|warning| !self.warnings.contains(warning)));
        let Some(mut stored) = stored else { return Ok(None) };
        if let Some(owner) = self.project.other_than_itself(marker::owner(&stored.annotation_map())) {
            self.other_owners.insert(entity.id(), owner.to_owned());
        }
        if self.finds_manual_changes {
            let changes = ManualChanges::find(self.host, entity, self.inputs_digest(entity), &mut stored)?;
            self.manual_changes.insert(entity.id(), changes);
        }
        Ok(Some(stored))
    }

    pub fn marker(&self, entity: &Entity) -> Marker {
        let is_recorded = self.finds_manual_changes && entity.parameters.len() <= MAX_RECORDED_INPUTS;
        let written = is_recorded.then(|| fingerprints::of_declared(self, entity));
        let inputs = self.inputs_digest(entity);
        Marker { name: self.project.declared_name.clone(), inputs, written, ..Marker::default() }
    }

    /// Anyone can read the annotations of a public package, so the digest is keyed to prevent guessing.
    fn inputs_digest(&self, entity: &Entity) -> Option<String> {
        (!entity.parameters.is_empty()).then(|| marker::digest(self.host.client.key(), &entity.parameters))
    }

    /// Differences in the version and the owning project.
    fn metadata(&self, entity: &Entity, stored: &Stored) -> Vec<String> {
        let annotations = stored.annotation_map();
        let project = match (marker::owner(&annotations), self.project.declared_name.as_deref()) {
            (owner, name) if owner == name => None,
            (Some(owner), _) => Some(format!("taken over from the project {owner}")),
            (None, _) => Some("added to the project".to_owned()),
        };
        let version = entity.version.as_deref().filter(|version| stored.version != *version);
        version.map(|_| "version".to_owned()).into_iter().chain(project).collect()
    }

    /// [`Self::metadata`] and the annotations, for an entity whose annotations a write replaces.
    pub fn replaced_metadata(&self, entity: &Entity, annotations: &Map<String, Value>, stored: &Stored) -> Vec<String> {
        let stored_annotations = stored.annotation_map();
        let removed = compare::replaced_annotations(annotations, &stored_annotations);
        [compare::annotations(annotations, &stored_annotations, &removed), self.metadata(entity, stored)].concat()
    }

    pub fn put(&self, entity: &Entity, body: Value) -> Request {
        Request::Put(host::route(entity.kind().collection(), &self.host.own(&entity.name)), body)
    }

    /// `details` are the differences from the stored entity, or `None` if there is no such entity.
    pub fn step(&self, entity: &Entity, mut details: Option<Vec<String>>, requests: Vec<Request>) -> Option<Step> {
        let mut losses = Vec::new();
        if let Some((details, changes)) = details.as_mut().zip(self.manual_changes.get(&entity.id())) {
            let (undone, adopted) = changes.divide(|| fingerprints::of_declared(self, entity), details);
            if !undone.is_empty() {
                let text = format!("a change since its last deployment would be undone ({})", undone.join(", "));
                losses.push(dependents::manual_change(entity.kind(), &entity.name, text));
            }
            // Without a new marker, the next edit of these parts in the manifest would look like a conflict.
            if details.is_empty() {
                details.extend(adopted.iter().map(|part| format!("adopted {part}")));
            }
        }
        if details.as_ref().is_some_and(Vec::is_empty) && !self.force {
            return None;
        }
        let operation = if details.is_some() { Operation::Update } else { Operation::Create };
        let mut step = Step::new(operation, entity.kind(), &entity.name, requests);
        (step.change.details, step.losses) = (details.unwrap_or_default(), losses);
        Some(step)
    }
}

/// The members that the bodies of all entities have.
pub(super) fn body(entity: &Entity, annotations: &Map<String, Value>, marker: &Marker) -> Value {
    let mut annotations = annotations.clone();
    marker.write(MARKER, &mut annotations);
    if let Spec::Action(Action { source: Some(path), app: None, .. }) = &entity.spec
        && let Some(name) = whisp_client::source::trace_name(path)
    {
        annotations.entry(protocol::annotations::SOURCE_FILE).or_insert_with(|| name.into());
    }
    let annotations: Value =
        annotations.into_iter().map(|(key, value)| json!({ "key": key, "value": value })).collect();
    let mut body = json!({ "annotations": annotations, "parameters": parameters(&entity.parameters) });
    if let Some(version) = &entity.version {
        body["version"] = json!(version);
    }
    body
}

pub(super) fn parameters(inputs: &Inputs) -> Value {
    let pairs = inputs.iter().map(|(key, input)| match input.init {
        true => json!({ "key": key, "value": input.value, "init": true }),
        false => json!({ "key": key, "value": input.value }),
    });
    pairs.collect()
}
