//! Reads a manifest in wskdeploy's format into a [`Project`], and collects every problem instead of stopping at the first.
//!
//! | Module | Reads |
//! | --- | --- |
//! | `fields`, `variables` | Keys and scalars, and the variables in them |
//! | `inputs`, `overrides` | Inputs and annotations, and their replacements from the deployment file and `--param` |
//! | `actions`, `code`, `folder` | Actions and sequences, and their files |
//! | `stages` | The stages, and the cluster of the chosen one |
//! | `apps` | Apps |
//! | `images` | Dockerfiles and image archives, of apps and actions |
//! | `triggers` | Triggers, feeds and rules |
//! | `apis` | Routes and Swagger files |
//! | `formats`, `protection` | Other platforms' files, and annotations that ask for protection |
//! | `used_files` | Only the paths, before any app is bundled |
//! | `references` | Relates the entities to each other, and orders them |
//!
//! `keys` lists the allowed keys, from which `reference` generates the manual's tables and the JSON Schema.
//!
//! Source: apache/openwhisk-wskdeploy `parsers/`, `deployers/deploymentreader.go`.

mod actions;
mod apis;
mod apps;
mod code;
mod fields;
mod folder;
mod formats;
mod images;
mod inputs;
mod keys;
mod overrides;
mod processes;
mod protection;
#[cfg(test)]
mod reference;
mod references;
mod schedules;
mod stages;
#[cfg(test)]
mod tests;
mod triggers;
mod used_files;
mod variables;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use serde_json::Value;

pub(crate) use self::{
    apps::with_keys,
    formats::FORMATS,
    inputs::is_ambiguous,
    overrides::Param,
    protection::is_secret,
    used_files::MANIFEST_READER,
    variables::{as_text, escape},
};
use self::{
    keys::{DEPENDENCY_KEYS, PACKAGE_KEYS, PROJECT_KEYS, TOP_KEYS},
    overrides::{Overrides, Target},
};
use crate::{
    bundle::UsedFiles,
    problem::{Location, Problem},
    project::{DEFAULT_PACKAGE, Entity, Project, Reference, Spec},
    yaml::{Entry, Node},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Deploy,
    /// Needs only names, so source files and the variables of inputs may be missing.
    Undeploy,
    /// Needs only paths, so no code is loaded.
    ListFiles,
}

/// What a manifest is read with.
#[derive(Clone)]
pub(crate) struct Context<'a> {
    /// The manifest's directory, as an absolute path.
    pub root: &'a Path,
    pub purpose: Purpose,
    /// The value of `--stage`.
    pub stage: Option<&'a str>,
    pub environment: &'a dyn Fn(&str) -> Option<String>,
    pub params: BTreeMap<String, Param>,
    /// The files of the command line. Reading adds those of the manifest.
    pub used_files: UsedFiles,
}

/// The outcome of reading a manifest. If there are problems, `project` is incomplete and must not be deployed.
#[derive(Default)]
pub(crate) struct Reading {
    pub project: Project,
    pub problems: Vec<Problem>,
    /// The files and folders that were read or looked for.
    pub paths: Vec<PathBuf>,
}

pub(crate) fn read(manifest: &Node, deployment: Option<&Node>, context: Context<'_>) -> Reading {
    if let Some(format) = formats::Format::of(manifest) {
        return Reading { problems: vec![manifest.at.problem(format.refusal())], ..Reading::default() };
    }
    // An app may come before the functions whose files it must leave out.
    let used_files = used_files::list(manifest, deployment, context.clone());
    let mut reader = Reader::new(Context { used_files, ..context });
    reader.manifest(manifest, deployment);
    reader.report_unused_overrides();
    let (purpose, mut reading) = (reader.context.purpose, reader.reading);
    references::link(&mut reading.project, &mut reading.problems);
    // Linking makes the action of a route a web action, which some settings need.
    let Project { entities, warnings, .. } = &mut reading.project;
    if purpose != Purpose::Undeploy {
        entities.iter().for_each(|entity| crate::settings::check(entity, warnings, &mut reading.problems));
    }
    reading
}

struct Reader<'a> {
    context: Context<'a>,
    overrides: Overrides,
    /// The inputs of the project and of the current package, which are variables too.
    scope: BTreeMap<String, Value>,
    expanded_bytes: usize,
    imports: whisp_imports::Resolver,
    reading: Reading,
}

impl<'a> Reader<'a> {
    fn new(context: Context<'a>) -> Self {
        let (overrides, reading) = (Overrides::default(), Reading::default());
        Self {
            context,
            overrides,
            scope: BTreeMap::new(),
            expanded_bytes: 0,
            imports: whisp_imports::Resolver::default(),
            reading,
        }
    }

    fn manifest(&mut self, manifest: &Node, deployment: Option<&Node>) {
        let top = self.fields(Some(manifest), "the manifest", TOP_KEYS);
        let project = self.fields(top.get("project"), "`project`", PROJECT_KEYS);
        self.reading.project.declared_name = self.string(project.get("name")).filter(|name| !name.is_empty());
        let stage = self.stages(&top, &project, deployment);
        let overridden = stage.or_else(|| Some(self.deployment_project(deployment?))).unwrap_or_default();
        self.scope_inputs(project.get("inputs"), &Target::Project);
        self.namespace(project.get("namespace"));
        self.deployment_entities(&overridden);

        let packages = self.packages(top.get("packages"), project.get("packages"));
        let apps = [top.get("apps"), project.get("apps")];
        let is_empty = packages.or(project.get("config")).is_none() && apps.iter().all(Option::is_none);
        if is_empty && top.is_understood() && project.is_understood() {
            self.error(&manifest.at, "the manifest declares nothing; add `packages` or `apps`");
        }
        apps.into_iter().for_each(|apps| self.apps(DEFAULT_PACKAGE, apps));
        for package in self.entries(packages, "`packages`") {
            let project_scope = self.scope.clone();
            self.package(package);
            self.scope = project_scope;
        }
        self.swagger_files(project.get("config"));
    }

    fn packages<'n>(&mut self, top: Option<&'n Node>, in_project: Option<&'n Node>) -> Option<&'n Node> {
        if let (Some(top), Some(_)) = (top, in_project) {
            self.error(&top.at, "`packages` is also under `project`; keep one of the two");
        }
        in_project.or(top)
    }

    fn package(&mut self, entry: &Entry) {
        let fields = self.fields(Some(&entry.value), "a package", PACKAGE_KEYS);
        let name = self.name(entry);
        let target = Target::Package(name.clone());
        let parameters = self.scope_inputs(fields.get("inputs"), &target);
        let (annotations, annotation_lines) = self.annotations(fields.get("annotations"), &target);
        let (public, version) = (self.flag(fields.get("public")), self.version(fields.get("version")));
        self.namespace(fields.get("namespace"));
        if name != DEFAULT_PACKAGE {
            let package = Entity::new(name.clone(), &entry.at, Spec::Package { public });
            self.add(Entity { parameters, annotations, annotation_lines, version, ..package });
        } else if public || !annotations.is_empty() {
            self.warn(&entry.at, "the default package is not stored, so its `public` and `annotations` have no effect");
        }
        for dependency in self.entries(fields.get("dependencies"), "`dependencies`") {
            self.dependency(dependency);
        }
        for action in self.entries(fields.get("actions"), "`actions`") {
            let action = self.staged(&name, action, Target::Action);
            self.action(&name, &action);
        }
        self.apps(&name, fields.get("apps"));
        for sequence in self.entries(fields.get("sequences"), "`sequences`") {
            self.sequence(&name, sequence);
        }
        for trigger in self.entries(fields.get("triggers"), "`triggers`") {
            self.trigger(trigger);
        }
        for rule in self.entries(fields.get("rules"), "`rules`") {
            self.rule(&name, rule);
        }
        for api in self.entries(fields.get("apis"), "`apis`") {
            self.api(&name, api);
        }
    }

    fn dependency(&mut self, entry: &Entry) {
        let fields = self.fields(Some(&entry.value), "a dependency", DEPENDENCY_KEYS);
        let name = self.name(entry);
        let target = Target::Package(name.clone());
        let parameters = self.inputs(fields.get("inputs"), &target);
        let (annotations, annotation_lines) = self.annotations(fields.get("annotations"), &target);
        if name == DEFAULT_PACKAGE {
            self.error(&entry.at, "the name `default` is reserved; give the dependency another one");
        }
        let Some(node) = self.required(&fields, "location", entry) else { return };
        let Some(location) = self.string(Some(node)) else { return };
        let provider = Reference::parse(&location, DEFAULT_PACKAGE, &node.at);
        match provider.filter(|provider| location.starts_with('/') && !provider.name.contains('/')) {
            Some(provider) => {
                self.add(Entity { parameters, annotations, annotation_lines, ..Entity::new(name, &entry.at, Spec::Binding(provider)) });
            }
            None if location.contains("github") => self.error(
                &node.at,
                "dependencies on GitHub are not supported; clone that project, deploy it, and use `location: /_/PACKAGE`",
            ),
            None => self.error(&node.at, "`location` must be a package, as `/NAMESPACE/PACKAGE` or `/_/PACKAGE`"),
        }
    }

    /// Records a `namespace` key, which the commands compare with the namespace of the user's key.
    fn namespace(&mut self, node: Option<&Node>) {
        if let (Some(node), Some(namespace)) = (node, self.string(node)) {
            let namespace = namespace.trim_start_matches('/');
            if !matches!(namespace, "" | "_") {
                self.reading.project.namespaces.push((namespace.to_owned(), node.at.clone()));
            }
        }
    }

    fn add(&mut self, entity: Entity) {
        self.reading.project.entities.push(entity);
    }

    fn error(&mut self, at: &Location, message: impl Into<String>) {
        self.reading.problems.push(at.problem(message));
    }

    fn warn(&mut self, at: &Location, message: impl Into<String>) {
        self.reading.project.warnings.push(at.problem(message));
    }
}
