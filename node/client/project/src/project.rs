//! A project after its manifest has been read: the entities that it declares, with code and values in place.

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use protocol::{
    EntityName,
    annotations::{SECRETS, WEB_EXPORT},
    app::ingress::IngressChange,
};
use serde::Serialize;
use serde_json::{Map, Value};
use whisp_client::image::ImageSource;
use whisp_cron::AppSchedule;

use crate::{
    bundle::Bundle,
    problem::{Location, Problem},
};

/// In a manifest and in web action URLs, this package name stands for no package.
pub(crate) const DEFAULT_PACKAGE: &str = "default";

/// A manifest that is valid as far as can be told without a host.
#[derive(Default)]
pub struct Project {
    /// `project.name`, which marks the entities as this project's.
    pub(crate) declared_name: Option<String>,
    /// The manifest's.
    pub(crate) directory: std::path::PathBuf,
    pub(crate) directory_name: String,
    /// The deployment file that applies.
    pub(crate) deployment_file: Option<String>,
    pub(crate) stage: crate::stage::StageChoice,
    /// The values of `namespace` keys.
    pub(crate) namespaces: Vec<(String, Location)>,
    /// In the order of deployment.
    pub(crate) entities: Vec<Entity>,
    pub(crate) warnings: Vec<Problem>,
}

/// An action or a sequence of a [`Project`].
#[derive(Debug, Clone, Copy)]
pub struct ActionSummary<'a> {
    /// `package/action`, or `action` in the default package.
    pub name: &'a str,
    /// A runtime such as `nodejs:default`, or `blackbox` or `sequence`.
    pub kind: &'a str,
    pub web: bool,
    /// The absolute path of its file or folder.
    pub source: Option<&'a Path>,
}

impl Project {
    /// `project.name`, or else the name of the manifest's directory.
    pub fn name(&self) -> &str {
        self.declared_name.as_deref().unwrap_or(&self.directory_name)
    }

    /// The `owner` of a stored entity, unless that is this project.
    pub(crate) fn other_than_itself<'o>(&self, owner: Option<&'o str>) -> Option<&'o str> {
        owner.filter(|owner| self.declared_name.as_deref() != Some(*owner))
    }

    pub fn warnings(&self) -> &[Problem] {
        &self.warnings
    }

    pub fn actions(&self) -> impl Iterator<Item = ActionSummary<'_>> {
        self.entities.iter().filter_map(|entity| {
            let (kind, source) = match &entity.spec {
                Spec::Action(action) => (action.kind.as_str(), action.source.as_deref()),
                Spec::Sequence(_) => ("sequence", None),
                _ => return None,
            };
            Some(ActionSummary { name: &entity.name, kind, web: entity.is_web(), source })
        })
    }
}

/// What a change applies to. The variants are in the order of deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum EntityKind {
    Package,
    Binding,
    Action,
    Sequence,
    Trigger,
    Rule,
    /// The event source of a trigger. It starts after the rules exist, so that they get its first events.
    Feed,
    /// One operation of an API.
    Route,
    /// An API that a Swagger file describes.
    Api,
}

impl EntityKind {
    /// The REST collection, or another word that kinds with the same names share.
    pub(crate) fn collection(self) -> &'static str {
        match self {
            Self::Package | Self::Binding => "packages",
            Self::Action | Self::Sequence => "actions",
            Self::Trigger | Self::Feed => "triggers",
            Self::Rule => "rules",
            Self::Route => "routes",
            Self::Api => "apis",
        }
    }
}

impl fmt::Display for EntityKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Package => "package",
            Self::Binding => "binding",
            Self::Action => "action",
            Self::Sequence => "sequence",
            Self::Trigger => "trigger",
            Self::Rule => "rule",
            Self::Feed => "feed",
            Self::Route => "route",
            Self::Api => "API",
        })
    }
}

/// An entity's [collection](EntityKind::collection) and name.
pub(crate) type Id = (&'static str, String);

/// Serializes to everything that a deployment sends for it, which is how a redeployment recognizes it as unchanged.
#[derive(Clone, Serialize)]
pub(crate) struct Entity {
    /// Relative to the namespace. A route has `METHOD /base/path`, and an API its base path.
    pub name: String,
    #[serde(skip)]
    pub at: Location,
    pub parameters: Inputs,
    pub annotations: Map<String, Value>,
    /// Where those annotations are written that no other key has set.
    #[serde(skip)]
    pub annotation_lines: Lines,
    pub version: Option<String>,
    pub spec: Spec,
}

#[derive(Clone, Serialize)]
pub(crate) enum Spec {
    Package {
        public: bool,
    },
    Binding(Reference),
    Action(Action),
    Sequence(Vec<Reference>),
    Trigger(Option<Feed>),
    /// `active` is `None` if the manifest gives no `status`.
    Rule {
        trigger: Reference,
        action: Reference,
        active: Option<bool>,
    },
    Route(Route),
    Api(Value),
}

impl Entity {
    pub fn new(name: String, at: &Location, spec: Spec) -> Self {
        Self {
            name,
            at: at.clone(),
            parameters: Inputs::new(),
            annotations: Map::new(),
            annotation_lines: Lines::new(),
            version: None,
            spec,
        }
    }

    pub fn kind(&self) -> EntityKind {
        match self.spec {
            Spec::Package { .. } => EntityKind::Package,
            Spec::Binding(_) => EntityKind::Binding,
            Spec::Action(_) => EntityKind::Action,
            Spec::Sequence(_) => EntityKind::Sequence,
            Spec::Trigger(_) => EntityKind::Trigger,
            Spec::Rule { .. } => EntityKind::Rule,
            Spec::Route(_) => EntityKind::Route,
            Spec::Api(_) => EntityKind::Api,
        }
    }

    pub fn id(&self) -> Id {
        (self.kind().collection(), self.name.clone())
    }

    pub fn app(&self) -> Option<&App> {
        match &self.spec {
            Spec::Action(action) => action.app.as_ref(),
            _ => None,
        }
    }

    pub fn own_image(&self) -> Option<&ImageSource> {
        match &self.spec {
            Spec::Action(action) => action.own_image.as_ref(),
            _ => None,
        }
    }

    /// Gives an app the code and the annotations of `bundle`.
    pub fn set_bundle(&mut self, bundle: Arc<Bundle>) {
        let Spec::Action(Action { kind, code, image, app: Some(app), .. }) = &mut self.spec else { return };
        let mut annotations = bundle.annotations();
        // `whisp dev` has edited this one.
        if app.bundle.as_ref().is_some_and(|earlier| earlier.app == bundle.app) {
            annotations.remove(protocol::app::ANNOTATION);
        }
        let absent = bundle.absent_annotations();
        self.annotations.retain(|key, _| !absent.contains(&key.as_str()));
        self.annotations.extend(annotations);
        (*kind, *code, *image) = (bundle.kind.clone(), bundle.code.clone(), bundle.image.clone());
        app.bundle = Some(bundle);
    }

    pub fn is_web(&self) -> bool {
        self.annotations.get(WEB_EXPORT) == Some(&Value::Bool(true))
    }
}

pub(crate) type Lines = BTreeMap<String, Location>;
pub(crate) type Inputs = BTreeMap<String, Input>;

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Input {
    pub value: Value,
    /// Passed in the action's environment instead of its arguments.
    pub init: bool,
}

/// `inputs` as the object that an invocation takes.
pub(crate) fn arguments(inputs: &Inputs) -> Map<String, Value> {
    inputs.iter().map(|(key, input)| (key.clone(), input.value.clone())).collect()
}

#[derive(Clone, Serialize)]
pub(crate) struct Action {
    /// May be `family:default`. Empty if the manifest is invalid.
    pub kind: String,
    #[serde(skip)]
    pub kind_at: Location,
    /// Source text or base64.
    pub code: Option<String>,
    pub image: Option<String>,
    /// Where `image` comes from, unless a registry has it.
    #[serde(skip)]
    pub own_image: Option<ImageSource>,
    pub main: Option<String>,
    pub limits: Vec<Limit>,
    #[serde(skip)]
    pub source: Option<PathBuf>,
    pub app: Option<App>,
}

/// What an app has beyond its action.
#[derive(Clone, Serialize)]
pub(crate) struct App {
    /// Labels and domains. `None` keeps those that it has, and gives a new app its name.
    pub hosts: Option<Vec<String>>,
    pub ingress: IngressChange,
    pub schedules: Vec<AppSchedule>,
    /// `None` if the manifest is invalid, or was read for a removal.
    #[serde(skip)]
    pub bundle: Option<Arc<Bundle>>,
}

#[derive(Clone, Serialize)]
pub(crate) struct Limit {
    pub kind: &'static LimitKind,
    pub value: u64,
    #[serde(skip)]
    pub at: Location,
}

#[derive(Serialize)]
pub(crate) struct LimitKind {
    /// The name in a manifest.
    pub key: &'static str,
    /// The name in the REST API.
    pub member: &'static str,
    /// What follows `min` and `max` in the names of the namespace's bounds.
    pub bound: &'static str,
    pub unit: &'static str,
}

impl LimitKind {
    /// Converts a value such as `30s` or `1GB` to the limit's own unit.
    pub fn parse_with_unit(&self, text: &str) -> Option<u64> {
        match self.unit {
            " ms" => whisp_client::units::milliseconds(text).ok().map(u64::from),
            " MB" => whisp_client::units::megabytes(text).ok().map(u64::from),
            _ => None,
        }
    }

    /// Names the operator's settings that bound it. `side` is `min` or `max`.
    pub fn settings(&self, side: &str) -> String {
        match self.member {
            "instances" => "set by limits.concurrent_invocations, or by its concurrentInvocations".to_owned(),
            member => format!("set by limits.{member}.{side}, or by its {side}{}", self.bound),
        }
    }

    /// What a manifest may give as its value.
    pub fn expected(&self) -> &'static str {
        match self.unit {
            " ms" => "a duration such as `30s`, or a whole number of ms",
            " MB" => "a size in whole megabytes, such as `512MB` or `1GB`",
            _ => "a whole number",
        }
    }
}

pub(crate) static LIMITS: [LimitKind; 5] = [
    LimitKind { key: "timeout", member: "timeout", bound: "ActionTimeout", unit: " ms" },
    LimitKind { key: "memorySize", member: "memory", bound: "ActionMemory", unit: " MB" },
    LimitKind { key: "logSize", member: "logs", bound: "ActionLogs", unit: " MB" },
    LimitKind { key: "concurrency", member: "concurrency", bound: "ActionConcurrency", unit: "" },
    LimitKind { key: "instances", member: "instances", bound: "ActionInstances", unit: "" },
];

#[derive(Clone, Serialize)]
pub(crate) struct Feed {
    pub action: Reference,
    pub inputs: Map<String, Value>,
    /// The inputs of the feed action's package or binding, if the project declares it. A feed copies them when it starts.
    pub inherited: Map<String, Value>,
}

#[derive(Clone, Serialize)]
pub(crate) struct Route {
    pub api_name: String,
    pub base_path: String,
    pub path: String,
    /// Upper case.
    pub method: String,
    pub action: Reference,
    /// The extension of the action's URL.
    pub response: String,
    /// The action's `require-whisk-auth`, or null.
    pub secret: Value,
    /// `open` or `closed`; `None` leaves it to the API's document.
    pub own_url: Option<&'static str>,
}

/// The name of the entity for an API's operation.
pub(crate) fn route_name(method: &str, base_path: &str, path: &str) -> String {
    format!("{} {}{path}", method.to_uppercase(), base_path.trim_end_matches('/'))
}

/// The name by which one entity refers to another.
#[derive(Clone, Serialize)]
pub(crate) struct Reference {
    /// `None` is the namespace that the project is deployed to.
    pub namespace: Option<String>,
    /// `name` or `package/name`.
    pub name: String,
    #[serde(skip)]
    pub at: Location,
}

impl Reference {
    /// Reads `name`, which is in `package`, or `package/name`, `/namespace/name` or `/namespace/package/name`.
    pub fn parse(text: &str, package: &str, at: &Location) -> Option<Self> {
        let segments: Vec<&str> = text.strip_prefix('/').unwrap_or(text).split('/').collect();
        if segments.iter().any(|segment| EntityName::new(segment).is_err()) {
            return None;
        }
        let (namespace, package, name) = match (text.starts_with('/'), segments.as_slice()) {
            (false, &[name]) => ("_", package, name),
            (false, &[package, name]) => ("_", package, name),
            (true, &[namespace, name]) => (namespace, DEFAULT_PACKAGE, name),
            (_, &[namespace, package, name]) => (namespace, package, name),
            _ => return None,
        };
        let namespace = (namespace != "_").then(|| namespace.to_owned());
        Some(Self { namespace, name: in_package(package, name), at: at.clone() })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "/{namespace}/{}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

pub(crate) fn in_package(package: &str, name: &str) -> String {
    if package == DEFAULT_PACKAGE { name.to_owned() } else { format!("{package}/{name}") }
}

/// The inverse of [`in_package`].
pub(crate) fn split_package(name: &str) -> (&str, &str) {
    name.split_once('/').unwrap_or((DEFAULT_PACKAGE, name))
}

/// The secrets that an action with these `annotations` gets as variables.
pub(crate) fn secrets_in(annotations: &Map<String, Value>) -> impl Iterator<Item = &str> {
    annotations.get(SECRETS).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}
