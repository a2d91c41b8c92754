//! Reads a namespace on a host. Only OpenWhisk's routes are required.

use std::{collections::BTreeMap, time::Duration};

use protocol::{RawJson, annotations::FEED};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use whisp_client::{Client, Connection, Error, Name, Route, host_messages, scalars, swagger::foreign_targets};
use whisp_public_api::bodies::versions::VersionSummary;

use crate::project::{DEFAULT_PACKAGE, in_package, split_package};

/// What a key below deployer gets in place of a value.
pub(crate) const HIDDEN: &str = "(hidden)";
/// The kind of Whisp's own actions.
const BUILTIN_KIND: &str = "whisp:builtin";
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Host {
    pub client: Client,
    /// The real name of the key's namespace.
    pub namespace: String,
    /// Whether it can leave out inherited parameters, which only Whisp does.
    pub shows_own_parameters: bool,
    /// Whether the key's role gets [`HIDDEN`] for inputs.
    pub hides_values: bool,
    /// How long a rollout is watched without a response. The node of `whisp dev` never returns, so that gets no time.
    pub reconnect_timeout: Duration,
}

/// An entity of any collection, as a GET or a listing returns it.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Stored {
    /// `namespace` or `namespace/package`.
    pub namespace: String,
    pub name: String,
    pub version: Value,
    pub updated: Value,
    pub publish: bool,
    pub parameters: Vec<Parameter>,
    pub annotations: Vec<Parameter>,
    pub binding: Value,
    pub exec: Value,
    pub limits: Value,
    pub trigger: Value,
    pub action: Value,
    pub status: Value,
    /// The rules that are attached to a trigger, by `namespace/name`.
    pub rules: Value,
    /// The namespaces that it calls, and that were purged after it was written.
    #[serde(rename = "purgedNamespaces")]
    pub purged_namespaces: Vec<String>,
}

#[derive(Clone, PartialEq, Deserialize)]
pub(crate) struct Parameter {
    pub key: String,
    pub value: RawJson,
    #[serde(default)]
    pub init: bool,
    /// If set, `value` is a ciphertext, or a digest from [`Host::get_for_comparison`].
    pub encryption: Option<String>,
}

impl Parameter {
    /// Null if the value is nested too deeply to parse.
    pub fn json(&self) -> Value {
        scalars::parse(self.value.as_str()).unwrap_or_default()
    }

    /// For a `PUT` that keeps it. A ciphertext is sent back as it is.
    pub fn to_request(&self) -> Value {
        let mut kept = json!({ "key": self.key, "value": self.json(), "init": self.init });
        if let Some(key) = &self.encryption {
            kept["encryption"] = json!(key);
        }
        kept
    }

    /// As an app shows it, for which every parameter is an environment variable.
    pub fn as_variable(&self) -> Self {
        Self { init: true, ..self.clone() }
    }
}

impl Stored {
    pub fn annotation_map(&self) -> Map<String, Value> {
        self.annotations.iter().map(|annotation| (annotation.key.clone(), annotation.json())).collect()
    }

    /// Whether a build chose its version of the language, which may then differ from the host's default.
    pub fn has_chosen_toolchain(&self) -> bool {
        self.annotation_map().get(protocol::built::ANNOTATION).is_some_and(|built| built["toolchains"].is_array())
    }

    /// Whether it is one of Whisp's own feed actions. Their CREATE replaces a running feed, and keeps it if the new inputs
    /// are wrong.
    pub fn is_builtin_feed(&self) -> bool {
        self.exec["kind"] == BUILTIN_KIND && self.annotations.iter().any(|annotation| annotation.key == FEED)
    }

    /// The package of this action, if that is in `/whisk.system`.
    pub fn system_package(&self) -> Option<&str> {
        self.namespace.strip_prefix("whisk.system/")
    }

    /// The `ifMatch` of a write that must replace exactly this entity.
    pub fn precondition(&self) -> Option<String> {
        Some(format!("{}@{}", self.version.as_str()?, self.updated.as_u64()?))
    }

    /// `name` or `package/name`.
    pub fn relative_name(&self) -> String {
        in_package(self.namespace.split_once('/').map_or(DEFAULT_PACKAGE, |(_, package)| package), &self.name)
    }

    /// The package that a binding stands for.
    pub fn provider(&self) -> Option<Name> {
        Some(name(self.binding["namespace"].as_str()?, self.binding["name"].as_str()?))
    }

    /// The action in a trigger's `feed` annotation.
    pub fn feed(&self, namespace: &str) -> Option<Name> {
        let annotation = self.annotations.iter().find(|annotation| annotation.key == FEED)?;
        let mut feed = Name::parse(annotation.json().as_str()?).ok()?;
        if feed.namespace == "_" {
            namespace.clone_into(&mut feed.namespace);
        }
        Some(feed)
    }
}

/// The entity that a rule's `trigger` or `action` names.
pub(crate) fn rule_target(member: &Value) -> Option<Name> {
    Name::parse(&format!("/{}/{}", member["path"].as_str()?, member["name"].as_str()?)).ok()
}

pub(crate) fn name(namespace: &str, relative: &str) -> Name {
    let (package, entity) = split_package(relative);
    let package = (package != DEFAULT_PACKAGE).then(|| package.to_owned());
    Name { namespace: namespace.to_owned(), package, entity: entity.to_owned() }
}

pub(crate) fn route(collection: &str, name: &Name) -> Route {
    let segments = ["namespaces", name.namespace.as_str(), collection].into_iter().chain(name.package.as_deref());
    Route::new(segments.chain([name.entity.as_str()]))
}

/// The outcome of a GET.
#[derive(Clone)]
pub(crate) enum Lookup {
    Found(Box<Stored>),
    /// Also a private entity of another namespace, and a binding whose package is gone.
    Missing,
    /// Another collection has the name.
    OtherKind,
    /// The host lets the caller invoke shared actions but not read them.
    ExecuteOnly,
}

impl Lookup {
    pub fn found(self) -> Option<Stored> {
        match self {
            Self::Found(stored) => Some(*stored),
            _ => None,
        }
    }
}

/// The two versions of an action that are in service during a canary.
pub(crate) struct Canary {
    pub candidate: VersionSummary,
    pub stable: VersionSummary,
}

/// An API of the gateway.
#[derive(Deserialize)]
pub(crate) struct Api {
    #[serde(default, rename = "gwApiUrl")]
    pub url: String,
    #[serde(rename = "apidoc")]
    pub document: Value,
    /// As [`Stored::purged_namespaces`].
    #[serde(skip)]
    pub purged_namespaces: Vec<String>,
}

/// Refuses to pass on an entity with `purged_namespaces`, because writing it again would lead it to their next users.
pub(crate) fn check_not_purged(purged_namespaces: &[String]) -> Result<(), Error> {
    let Some(namespace) = purged_namespaces.first() else { return Ok(()) };
    Err(Error::Failed(format!(
        "it calls the namespace {namespace}, which was purged and may belong to somebody else now"
    )))
}

impl Host {
    pub fn connect(client: Client) -> Result<Self, Error> {
        let (namespace, role) = client.namespace_and_role()?;
        Ok(Self {
            client,
            namespace,
            shows_own_parameters: role.is_some(),
            hides_values: matches!(role.as_deref(), Some("viewer" | "invoker")),
            reconnect_timeout: Duration::ZERO,
        })
    }

    /// Connects as the flags, the environment and `.wskprops` say.
    pub fn open(connection: &Connection) -> Result<Self, Error> {
        Ok(Self { reconnect_timeout: RECONNECT_TIMEOUT, ..Self::connect(connection.client()?)? })
    }

    /// The entity `relative` of the key's namespace.
    pub fn own(&self, relative: &str) -> Name {
        name(&self.namespace, relative)
    }

    pub fn get(&self, route: &Route) -> Result<Lookup, Error> {
        let error = match whisp_client::LargeCode(&self.client).get(route).and_then(|reply| reply.json()) {
            Ok(stored) => return Ok(Lookup::Found(stored)),
            Err(error) => error,
        };
        match error.api() {
            Some(api) if host_messages::is_execute_only(api) => Ok(Lookup::ExecuteOnly),
            Some(api) if matches!(api.status, 403 | 404) => Ok(Lookup::Missing),
            Some(api) if api.status == 409 => Ok(Lookup::OtherKind),
            _ => Err(error.context(format_args!("cannot read {}", route.path()))),
        }
    }

    /// Like [`Self::get`], without an action's code.
    pub fn get_brief(&self, collection: &str, name: &Name) -> Result<Lookup, Error> {
        let route = route(collection, name);
        self.get(&if collection == "actions" { route.query("code", false) } else { route })
    }

    /// Reads an action or package. Where the host can, it has only its own parameters, with digests for ciphertexts.
    /// An action whose code the host has lost comes without code.
    pub fn get_for_comparison(&self, collection: &str, name: &Name) -> Result<Lookup, Error> {
        if !self.shows_own_parameters {
            return self.get(&route(collection, name));
        }
        let route = route(collection, name).query("inherited", false).query("digests", true);
        let may_lack_code = |error: &Error| collection == "actions" && matches!(error.status(), Some(500 | 503));
        let without_code = match self.get(&route) {
            Err(error) if may_lack_code(&error) => self.get(&route.clone().query("code", false))?,
            outcome => return outcome,
        };
        // The host answers now, so a second failure is due to the code and not to an election.
        self.get(&route).or_else(|error| if may_lack_code(&error) { Ok(without_code) } else { Err(error) })
    }

    /// The entity's own parameters with these `keys`, for a `PUT` that keeps them. A comparison reads only digests of
    /// encrypted ones.
    pub fn parameters_to_keep(&self, collection: &str, relative: &str, keys: &[String]) -> Result<Vec<Value>, Error> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let route = route(collection, &self.own(relative)).query("code", false).query("inherited", false);
        let stored: Stored = self.client.get_as(&route)?;
        Ok(stored
            .parameters
            .iter()
            .filter(|parameter| keys.contains(&parameter.key))
            .map(Parameter::to_request)
            .collect())
    }

    /// The canary of `action`. `None` also on OpenWhisk, which has no versions.
    pub fn canary(&self, action: &Name) -> Result<Option<Canary>, Error> {
        let mut versions = self.versions(action)?.into_iter();
        let (candidate, stable) = (versions.next(), versions.find(|version| version.stable));
        Ok(candidate.zip(stable).map(|(candidate, stable)| Canary { candidate, stable }))
    }

    /// The versions of `action`, beginning with the current one. Empty on a host without versions.
    pub fn versions(&self, action: &Name) -> Result<Vec<VersionSummary>, Error> {
        match self.client.get_as(&route("versions", action)) {
            Err(error) if error.lacks_route() => Ok(Vec::new()),
            read => read.map_err(|error| error.context(format_args!("cannot read the versions of {action}"))),
        }
    }

    /// The summaries of a collection, by relative name.
    pub fn list(&self, collection: &str) -> Result<BTreeMap<String, Stored>, Error> {
        let listed = self.client.list::<Stored>(&Route::new(["namespaces", &self.namespace, collection]), 0, 0);
        let listed = listed.map_err(|error| error.context(format_args!("cannot list the {collection}")))?;
        Ok(listed.into_iter().map(|stored| (stored.relative_name(), stored)).collect())
    }

    /// The namespace's APIs by base path; none if the host has no gateway.
    pub fn apis(&self) -> Result<BTreeMap<String, Api>, Error> {
        #[derive(Deserialize)]
        struct Listing {
            apis: Vec<Row>,
        }
        #[derive(Deserialize)]
        struct Row {
            value: Api,
        }
        let rows = match self.client.get_as::<Listing>(&self.gateway("getApi.http")) {
            Ok(listing) => listing.apis,
            Err(error) if error.is_not_found() => Vec::new(),
            Err(error) => return Err(error.context("cannot list the APIs")),
        };
        let base_path = |api: &Api| api.document["basePath"].as_str().unwrap_or_default().to_owned();
        let mut apis: BTreeMap<String, Api> = rows.into_iter().map(|row| (base_path(&row.value), row.value)).collect();
        if apis.values().any(|api| !foreign_targets(&api.document, &self.namespace).is_empty()) {
            let served = self.served_apis()?.unwrap_or_default();
            for listed in served["apis"].as_array().into_iter().flatten() {
                if let Some(api) = listed["basePath"].as_str().and_then(|base_path| apis.get_mut(base_path)) {
                    api.purged_namespaces = Vec::deserialize(&listed["purgedNamespaces"]).unwrap_or_default();
                }
            }
        }
        Ok(apis)
    }

    /// Whether the host has a route of Whisp's gateway that OpenWhisk lacks.
    pub fn has_whisp_gateway(&self) -> Result<bool, Error> {
        Ok(self.served_apis()?.is_some())
    }

    /// The listing of Whisp's gateway. `None` on OpenWhisk.
    fn served_apis(&self) -> Result<Option<Value>, Error> {
        match self.client.get(&Route::new(["namespaces", &self.namespace, "apis"])) {
            Ok(listing) => Ok(Some(listing)),
            Err(error) if error.lacks_route() => Ok(None),
            Err(error) => Err(error.context("cannot list the APIs")),
        }
    }

    /// A management action of the gateway. OpenWhisk's takes the tenant from `spaceguid`.
    pub fn gateway(&self, action: &str) -> Route {
        let tenant = self.client.key().split(':').next().unwrap_or_default();
        let route = Route::new(["web", "whisk.system", "apimgmt", action]);
        route.query("accesstoken", self.client.gateway_token()).query("spaceguid", tenant)
    }

    /// The URL of a web action of the key's namespace.
    pub fn web_url(&self, relative: &str) -> String {
        let (package, action) = split_package(relative);
        self.client.url(&Route::new(["web", &self.namespace, package, action]))
    }
}
