//! Values that replace the manifest's: a stage or the deployment file, `--param` and `--param-file`.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use serde_json::Value;
use whisp_client::{commands::removal::is_misspelling, platform};

use super::{
    Purpose, Reader,
    fields::Fields,
    keys::{
        ACTION_KEYS, ACTION_SETTINGS, APP_KEYS, APP_OVERRIDES, APP_SETTINGS, DEPENDENCY_KEYS, ENTITY_OVERRIDES,
        PACKAGE_KEYS, PACKAGE_OVERRIDES, PROJECT_KEYS, TRIGGER_KEYS,
    },
};
use crate::{
    problem::{Location, suggestion},
    project::{DEFAULT_PACKAGE, in_package},
    yaml::{Content, Entry, Node},
};

/// The one setting that a deployment file can have.
const FILE_SETTINGS: &[&str] = &["limits"];
/// Of these settings, a stage replaces only the entries that it names.
const MERGED_SETTINGS: [&str; 2] = ["limits", "env"];

/// A value from the command line. It replaces every input of its name, and is a variable.
#[derive(Clone)]
pub(crate) struct Param {
    value: Value,
    at: Location,
    /// A parameter file has typed values, and may serve several projects.
    pub(super) is_from_file: bool,
    is_used: bool,
}

impl Param {
    pub fn argument(text: &str) -> Self {
        Self { value: text.into(), at: Location::whole("--param"), is_from_file: false, is_used: false }
    }

    pub fn from_file(value: Value, at: Location) -> Self {
        Self { value, at, is_from_file: true, is_used: false }
    }

    pub(super) fn take(&mut self) -> Value {
        self.is_used = true;
        self.value.clone()
    }
}

/// What a section of a stage or of the deployment file applies to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Project,
    /// Also a dependency.
    Package(String),
    /// Also a sequence.
    Action(String),
    App(String),
    Trigger(String),
    /// What a deployment file has no section for.
    None,
}

impl Target {
    fn settings(&self) -> &'static [&'static str] {
        match self {
            Self::Action(_) => ACTION_SETTINGS,
            Self::App(_) => APP_SETTINGS,
            _ => &[],
        }
    }

    fn describe(&self) -> (&'static str, &str) {
        match self {
            Self::Project | Self::None => ("project", ""),
            Self::Package(name) => ("package", name),
            Self::Action(name) => ("action", name),
            Self::App(name) => ("app", name),
            Self::Trigger(name) => ("trigger", name),
        }
    }
}

#[derive(Default)]
pub(super) struct Overrides {
    sections: BTreeMap<Target, Section>,
    /// The targets that the manifest declares.
    declared: BTreeSet<Target>,
    is_stage: bool,
    /// The inputs and variables that the command line does not set.
    without_param: BTreeSet<String>,
}

struct Section {
    at: Location,
    inputs: Vec<Entry>,
    annotations: Vec<Entry>,
    /// Empty once they have been applied.
    settings: Vec<Entry>,
}

impl Overrides {
    /// The one of `params` that sets the input or variable `name`.
    pub fn param<'p>(&mut self, params: &'p mut BTreeMap<String, Param>, name: &str) -> Option<&'p mut Param> {
        if !params.contains_key(name) {
            self.without_param.insert(name.to_owned());
        }
        params.get_mut(name)
    }

    pub fn inputs(&mut self, target: &Target) -> Vec<Entry> {
        self.section(target).map(|section| section.inputs.clone()).unwrap_or_default()
    }

    pub fn annotations(&mut self, target: &Target) -> Vec<Entry> {
        self.section(target).map(|section| section.annotations.clone()).unwrap_or_default()
    }

    fn section(&mut self, target: &Target) -> Option<&Section> {
        self.declared.insert(target.clone());
        self.sections.get(target)
    }
}

/// The parts of a stage or a deployment file whose names may use the project's inputs.
#[derive(Default)]
pub(super) struct Entities<'n> {
    packages: Option<&'n Node>,
    apps: [Option<&'n Node>; 2],
}

impl Reader<'_> {
    /// Reads the deployment file except its packages and apps, which it returns.
    pub(super) fn deployment_project<'n>(&mut self, deployment: &'n Node) -> Entities<'n> {
        if deployment.is_null() {
            self.warn(&deployment.at, "the deployment file is empty, so the manifest's values apply");
        }
        let top = self.fields(Some(deployment), "the deployment file", &["project", "packages", "apps"]);
        let keys = ["name", "namespace", "version", "inputs", "packages", "apps"];
        let project = self.fields_ignoring(top.get("project"), "a deployment file's `project`", &keys, PROJECT_KEYS);
        if let (Some(node), Some(name)) = (project.get("name"), self.string(project.get("name")))
            && let Some(declared) = self.reading.project.declared_name.clone().filter(|declared| *declared != name)
        {
            self.error(&node.at, format!("this file is for the project `{name}`, but the manifest's is `{declared}`"));
        }
        self.add_section(Target::Project, &deployment.at, &project);
        let packages = self.packages(top.get("packages"), project.get("packages"));
        Entities { packages, apps: [top.get("apps"), project.get("apps")] }
    }

    /// Like [`Self::deployment_project`], for the chosen stage.
    pub(super) fn stage_project<'n>(&mut self, at: &Location, stage: &Fields<'n>) -> Entities<'n> {
        self.overrides.is_stage = true;
        self.add_section(Target::Project, at, stage);
        Entities { packages: stage.get("packages"), apps: [stage.get("apps"), None] }
    }

    /// The `entry` of an action or app in `package`, with the settings of the stage or deployment file in place of its own.
    pub(super) fn staged<'n>(
        &mut self,
        package: &str,
        entry: &'n Entry,
        target: fn(String) -> Target,
    ) -> Cow<'n, Entry> {
        let mut entry = Cow::Borrowed(entry);
        if self.overrides.sections.values().all(|section| section.settings.is_empty()) {
            return entry;
        }
        let target = target(in_package(package, &self.name(&entry)));
        if let Some(section) = self.overrides.sections.get_mut(&target).filter(|section| !section.settings.is_empty()) {
            merge(&mut entry.to_mut().value, std::mem::take(&mut section.settings), &MERGED_SETTINGS);
        }
        entry
    }

    /// The inputs that replace the `declared` ones or add to them.
    pub(super) fn overriding_inputs(&mut self, declared: &[Entry], target: &Target) -> Vec<Entry> {
        let overrides = self.overrides.inputs(target);
        if self.overrides.is_stage && self.context.purpose != Purpose::Undeploy {
            self.refuse_misspellings(declared, &overrides);
        }
        overrides
    }

    /// A misspelled name would leave the manifest's value in effect.
    fn refuse_misspellings(&mut self, declared: &[Entry], overrides: &[Entry]) {
        let lacks = |entries: &[Entry], key: &str| entries.iter().all(|entry| entry.key != key);
        for Entry { key, at, .. } in overrides.iter().filter(|entry| lacks(declared, &entry.key)) {
            if let Some(similar) = declared.iter().find(|it| is_misspelling(key, &it.key) && lacks(overrides, &it.key))
            {
                let similar = &similar.key;
                let advice = format!("did you mean `{similar}`? To have both, set both in the stage");
                self.error(at, format!("the stage adds `{key}` and replaces nothing; {advice}"));
            }
        }
    }

    pub(super) fn deployment_entities(&mut self, entities: &Entities<'_>) {
        entities.apps.into_iter().for_each(|apps| self.app_sections(DEFAULT_PACKAGE, apps));
        for package in self.entries(entities.packages, "`packages`") {
            let fields = self.section_fields(package, "package", PACKAGE_OVERRIDES, &[], PACKAGE_KEYS);
            let name = self.name(package);
            self.add_section(Target::Package(name.clone()), &package.at, &fields);
            self.add_sections(fields.get("actions"), "action", ACTION_KEYS, |action| {
                Target::Action(in_package(&name, &action))
            });
            self.app_sections(&name, fields.get("apps"));
            self.add_sections(fields.get("triggers"), "trigger", TRIGGER_KEYS, Target::Trigger);
            self.add_sections(fields.get("dependencies"), "dependency", DEPENDENCY_KEYS, Target::Package);
        }
    }

    fn app_sections(&mut self, package: &str, node: Option<&Node>) {
        for entry in self.entries(node, "`apps`") {
            let fields = self.section_fields(entry, "app", APP_OVERRIDES, APP_SETTINGS, APP_KEYS);
            let target = Target::App(in_package(package, &self.name(entry)));
            self.add_section(target, &entry.at, &fields);
        }
    }

    fn add_sections(
        &mut self,
        node: Option<&Node>,
        noun: &str,
        manifest_keys: &[&str],
        target: impl Fn(String) -> Target,
    ) {
        for entry in self.entries(node, "this section") {
            let target = target(self.name(entry));
            let fields = self.section_fields(entry, noun, ENTITY_OVERRIDES, target.settings(), manifest_keys);
            self.add_section(target, &entry.at, &fields);
        }
    }

    /// Those of an entity's `settings` that the stage or the deployment file can override. wskdeploy ignores them all.
    fn overridable(&self, settings: &'static [&'static str]) -> &'static [&'static str] {
        match settings {
            _ if self.overrides.is_stage => settings,
            [] => settings,
            _ if platform::is_wsk() => &[],
            _ => FILE_SETTINGS,
        }
    }

    /// A deployment file ignores the other `manifest_keys`, as wskdeploy does.
    fn section_fields<'n>(
        &mut self,
        entry: &'n Entry,
        noun: &str,
        keys: &[&str],
        settings: &'static [&'static str],
        manifest_keys: &[&str],
    ) -> Fields<'n> {
        let keys = &[keys, self.overridable(settings)].concat();
        if self.overrides.is_stage {
            return self.fields(Some(&entry.value), &format!("a stage's {noun}"), keys);
        }
        self.fields_ignoring(Some(&entry.value), &format!("a deployment file's {noun}"), keys, manifest_keys)
    }

    fn add_section(&mut self, target: Target, at: &Location, fields: &Fields<'_>) {
        self.namespace(fields.get("namespace"));
        let key = if matches!(target, Target::App(_)) { "env" } else { "inputs" };
        let inputs = self.entries(fields.get(key), &format!("`{key}`")).to_vec();
        let annotations = self.entries(fields.get("annotations"), "`annotations`").to_vec();
        let settings =
            self.overridable(target.settings()).iter().filter_map(|key| fields.entry(key)).cloned().collect();
        let section = Section { at: at.clone(), inputs, annotations, settings };
        if let Some(first) = self.overrides.sections.insert(target, section) {
            self.error(at, format!("this entity already has a section, at {}", first.at));
        }
    }

    /// An override that applies to nothing is most likely misspelled, and the intended value would be missing.
    pub(super) fn report_unused_overrides(&mut self) {
        if self.context.purpose == Purpose::Undeploy {
            return;
        }
        let Overrides { sections, declared, without_param, .. } = std::mem::take(&mut self.overrides);
        for setting in declared.iter().filter_map(|target| sections.get(target)).flat_map(|section| &section.settings) {
            self.error(&setting.at, format!("a sequence has no `{}`; set it on its actions", setting.key));
        }
        for (target, section) in sections.iter().filter(|(target, _)| !declared.contains(target)) {
            let (noun, name) = target.describe();
            let others = declared.iter().map(Target::describe).filter(|(other, _)| *other == noun);
            let similar = suggestion(name, others.map(|(_, name)| name));
            self.error(&section.at, format!("the manifest has no {noun} `{name}`{similar}"));
        }
        for (key, param) in std::mem::take(&mut self.context.params).into_iter().filter(|(_, param)| !param.is_used) {
            // What follows a `=` may be a secret.
            let key = key.split_once('=').map_or_else(|| key.clone(), |(name, _)| format!("{name}=..."));
            let message = format!("the project has no input or variable `{key}`");
            match without_param.iter().find(|name| is_misspelling(&key, name) && !platform::is_wsk()) {
                Some(meant) => self.error(&param.at, format!("{message}; did you mean `{meant}`?")),
                None if param.is_from_file => self.warn(&param.at, message),
                None => self.error(&param.at, message),
            }
        }
    }
}

/// Sets `replacements` in `mapping`. Those whose key is in `nested` are merged in turn.
fn merge(mapping: &mut Node, replacements: Vec<Entry>, nested: &[&str]) {
    if mapping.is_null() {
        mapping.content = Content::Map(Vec::new());
    }
    // The reader of `mapping` reports any other value.
    let Content::Map(entries) = &mut mapping.content else { return };
    for replacement in replacements {
        let Some(entry) = entries.iter_mut().find(|entry| entry.key == replacement.key) else {
            entries.push(replacement);
            continue;
        };
        let is_nested = nested.contains(&entry.key.as_str());
        match &replacement.value.content {
            Content::Map(inner) if is_nested => merge(&mut entry.value, inner.clone(), &[]),
            _ if is_nested && replacement.value.is_null() => {}
            _ => *entry = replacement,
        }
    }
}
