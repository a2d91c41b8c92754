//! What actions, packages, triggers and rules have in common.

use protocol::{
    annotations::{CONDUCTOR, ORDERED},
    entity::{Parameters, SemVer},
    ordering::rule::KeyPointer,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use whisp_public_api::bodies::dependents::{Change, DependentsQuery, Effect, Kind};

use super::{
    suggest,
    table::is_interactive,
    values::{Pair, Values, pairs},
};
use crate::{
    Client, Collection, Connection, Error, Method, Name, Reply,
    dependents::{Findings, Safeguard},
    output::{
        self,
        Layout::{self, Always, Fields, Sorted},
        bold,
    },
    platform,
};

/// The members of an entity that the commands read.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Entity {
    pub namespace: String,
    pub name: String,
    pub publish: bool,
    pub status: String,
    pub exec: Exec,
    pub parameters: Vec<Pair>,
    pub annotations: Vec<Pair>,
    /// `false` or `{}` for a package that is no binding.
    pub binding: serde_json::Value,
    pub actions: Vec<Entity>,
    pub feeds: Vec<Entity>,
    /// The namespaces that it calls, and that were purged after it was written.
    #[serde(rename = "purgedNamespaces")]
    pub purged_namespaces: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Exec {
    pub kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub main: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub components: Option<Vec<String>>,
    /// The host derives it from the code.
    #[serde(skip_serializing)]
    pub binary: bool,
}

/// The body of a PUT. The host keeps the stored value of a member that is left out.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Definition {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exec: Option<Exec>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parameters: Option<Parameters>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub annotations: Option<Vec<Pair>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub del_annotations: Vec<String>,
    #[serde(skip_serializing_if = "Values::is_empty")]
    pub limits: Values,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binding: Option<serde_json::Value>,
}

impl Definition {
    /// Leaves them out if there are none.
    pub fn with_annotations(self, annotations: Values) -> Self {
        Self { annotations: (!annotations.is_empty()).then(|| pairs(annotations)), ..self }
    }
}

impl Entity {
    /// The annotation `key`, if it is a `T`.
    pub fn annotation<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        serde_json::from_str(self.annotations.iter().find(|pair| pair.key == key)?.value.get()).ok()
    }

    /// How a rule orders its events, if it does.
    pub fn ordering(&self) -> Option<String> {
        match self.annotation::<String>(ORDERED) {
            Some(pointer) => KeyPointer::parse(&pointer).is_ok().then(|| format!("by {pointer}")),
            None => self.annotation::<bool>(ORDERED)?.then(|| "by the source's key".to_owned()),
        }
    }

    /// `[package/]name`.
    pub fn relative_name(&self) -> String {
        match self.namespace.split_once('/') {
            Some((_, package)) => format!("{package}/{}", self.name),
            None => self.name.clone(),
        }
    }

    pub fn full_name(&self) -> String {
        format!("/{}/{}", self.namespace, self.name)
    }
}

/// Whether a PUT may replace an entity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Write {
    Create,
    Update,
}

impl Write {
    pub fn verb(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
        }
    }
}

/// One entity on a host, and how to print it.
pub struct Target {
    pub client: Client,
    pub collection: Collection,
    pub name: Name,
    pub json: bool,
}

impl Target {
    pub fn new(connection: &Connection, collection: Collection, name: &str) -> Result<Self, Error> {
        Ok(Self { name: Name::parse(name)?, client: connection.client()?, collection, json: connection.json })
    }

    /// Adds `Unable to VERB action 'NAME'` to an error, and a suggestion if a name seems mistyped.
    pub fn unable(&self, verb: &str) -> impl Fn(Error) -> Error + use<> {
        let context = format!("Unable to {verb} {} '{}'", self.collection.singular(), self.name.relative());
        let (client, collection) = (self.client.clone(), self.collection);
        // A new entity's name cannot be wrong.
        let name = (verb != "create" && verb != "update").then(|| self.name.clone());
        move |error| suggest::explain(error, &client, collection, name.as_ref()).context(&context)
    }

    /// Gets the entity; an action comes without its code.
    pub fn get(&self) -> Result<Reply, Error> {
        self.get_to("get")
    }

    /// Like [`Self::get`], with another `verb` in the error.
    pub fn get_to(&self, verb: &str) -> Result<Reply, Error> {
        self.fetch().map_err(self.unable(verb))
    }

    fn fetch(&self) -> Result<Reply, Error> {
        let route = self.name.route(self.collection);
        let route = if self.collection == Collection::Actions { route.query("code", false) } else { route };
        self.client.send(Method::GET, &route, None).and_then(Reply::success)
    }

    pub fn find(&self) -> Result<Option<Entity>, Error> {
        match self.fetch() {
            Err(error) if error.is_not_found() => Ok(None),
            other => other.map_err(self.unable("get"))?.json().map(Some),
        }
    }

    pub fn put(&self, write: Write, body: &impl Serialize) -> Result<Reply, Error> {
        let route = self.name.route(self.collection).query("overwrite", write == Write::Update);
        self.client.put(&route, body).map_err(self.unable(write.verb()))
    }

    /// What the check of dependents is asked about.
    pub fn change(&self, effect: Effect) -> Change {
        let kind = match self.collection {
            Collection::Actions => Kind::Action,
            Collection::Packages => Kind::Package,
            Collection::Triggers => Kind::Trigger,
            Collection::Rules => Kind::Rule,
            Collection::Activations => Kind::Unknown,
        };
        Change::new(kind, self.name.relative(), effect)
    }

    fn findings(&self, change: Change) -> Result<Findings, Error> {
        Findings::ask(&self.client, &self.name.namespace, &DependentsQuery { project: None, changes: vec![change] })
    }

    /// Whether the command may make the `change`, for which `verb` stands. False after a dry run.
    pub fn permits(&self, safeguard: Safeguard, verb: &str, change: Change) -> Result<bool, Error> {
        if safeguard.dry_run {
            self.get_to(verb)?;
        }
        let action = format!("{verb} {} {}", self.collection.singular(), self.name.relative());
        let findings = self.findings(change);
        findings.and_then(|findings| safeguard.decide(&findings, &action, self.json)).map_err(self.unable(verb))
    }

    pub fn permits_deletion(&self, safeguard: Safeguard) -> Result<bool, Error> {
        self.permits(safeguard, "delete", self.change(Effect::Delete))
    }

    /// Tells of the compositions that run on with the version in `reply`, if that is a conductor's. They never hold up an
    /// update, so the check follows it and may fail.
    fn warn_of_compositions(&self, reply: &Reply) {
        if reply.json::<Entity>().is_ok_and(|stored| stored.annotations.iter().any(|pair| pair.key == CONDUCTOR)) {
            self.findings(self.change(Effect::Replace)).unwrap_or_default().all().iter().for_each(output::warning);
        }
    }

    /// Deletes the entity and says so.
    pub fn delete(&self) -> Result<(), Error> {
        let reply = self.client.delete(&self.name.route(self.collection)).map_err(self.unable("delete"))?;
        self.done("delete", &reply)
    }

    /// [`Self::done`] for a PUT. Scripts parse the line of `wsk`, so they get "updated" even for a new entity.
    pub fn written(&self, write: Write, reply: &Reply) -> Result<(), Error> {
        #[derive(Deserialize)]
        struct Stored {
            version: String,
        }
        let is_new = || reply.json().is_ok_and(|Stored { version }| version == SemVer::FIRST.to_string());
        if (write, self.collection) == (Write::Update, Collection::Actions) {
            self.warn_of_compositions(reply);
        }
        if write == Write::Create || !is_new() {
            return self.done(write.verb(), reply);
        }
        self.warn_of_creation();
        self.done(if is_interactive() { "create" } else { "update" }, reply)
    }

    /// Says that an update has created the entity, whose name may be mistyped.
    pub fn warn_of_creation(&self) {
        if platform::is_wsk() {
            return;
        }
        let (noun, name) = (self.collection.singular(), self.name.relative());
        let meant = suggest::other_than(&self.client, self.collection, &self.name);
        let question = meant.map(|meant| format!("; {}", suggest::question(&meant))).unwrap_or_default();
        output::warning(format_args!("the {noun} '{name}' did not exist, so it was created{question}"));
    }

    /// Prints `ok: created action NAME` for the verb `create`. With `--json` it prints the entity, without its code.
    pub fn done(&self, verb: &str, reply: &Reply) -> Result<(), Error> {
        if !self.json {
            return output::ok(format_args!("{verb}d {}", self.label()));
        }
        let mut members: Values = reply.json()?;
        if let Some(exec) = members.get_mut("exec")
            && let Ok(mut without_code) = serde_json::from_str::<Values>(exec.get())
        {
            without_code.remove("code");
            *exec = serde_json::value::to_raw_value(&without_code).map_err(|error| Error::Failed(error.to_string()))?;
        }
        output::json(&members)
    }

    /// `action NAME`, for a terminal.
    pub fn label(&self) -> String {
        format!("{} {}", self.collection.singular(), bold(&self.name.relative()))
    }

    /// Checks a field filter, which may have any letter case.
    pub fn field(&self, filter: Option<&str>) -> Result<Option<Field>, Error> {
        let Some(filter) = filter else { return Ok(None) };
        let fields = fields(self.collection);
        let field = fields.iter().find(|(name, _)| name.eq_ignore_ascii_case(filter));
        field.map(|&(name, layout)| Some(Field { typed: filter.to_owned(), name, layout })).ok_or_else(|| {
            let names: Vec<&str> = fields.iter().map(|(name, _)| *name).collect();
            let message = format!("Invalid field filter '{filter}'. Choose one of: {}", names.join(", "));
            // wsk has different exit codes for the two cases.
            if self.collection == Collection::Actions { Error::Usage(message) } else { Error::Failed(message) }
        })
    }

    /// Prints the entity in `reply`, or one `field` of it.
    pub fn show(&self, reply: &Reply, field: Option<Field>) -> Result<(), Error> {
        let members: Values = reply.json()?;
        let (json, layout, suffix) = match field {
            Some(Field { typed, name, layout }) => {
                let value = members.get(name).map_or("null", |value| value.get());
                (value, layout, format!(", displaying field {}", bold(&typed)))
            }
            None => (reply.text.as_str(), Fields(fields(self.collection)), String::new()),
        };
        if self.json {
            return output::line(&output::pretty(json));
        }
        output::ok(format_args!("got {}{suffix}", self.label()))?;
        output::line(&output::pretty_with(json, layout))
    }
}

/// A top-level member of an entity.
pub struct Field {
    typed: String,
    name: &'static str,
    layout: Layout,
}

type Members = &'static [(&'static str, Layout)];

const PAIRS: Layout = Fields(&[("key", Always), ("value", Always), ("init", Sorted)]);
const LIMITS: Layout = Fields(&[
    ("timeout", Sorted),
    ("memory", Sorted),
    ("logs", Sorted),
    ("concurrency", Sorted),
    ("instances", Sorted),
]);
const EXEC: Layout = Fields(&[
    ("kind", Sorted),
    ("code", Sorted),
    ("image", Sorted),
    ("main", Sorted),
    ("components", Sorted),
    ("binary", Sorted),
]);
const ACTION: Members = &[
    ("namespace", Sorted),
    ("name", Sorted),
    ("version", Sorted),
    ("exec", EXEC),
    ("annotations", PAIRS),
    ("parameters", PAIRS),
    ("limits", LIMITS),
    ("publish", Sorted),
    ("updated", Sorted),
];
const PACKAGE: Members = &[
    ("namespace", Sorted),
    ("name", Sorted),
    ("version", Sorted),
    ("publish", Sorted),
    ("annotations", PAIRS),
    ("parameters", PAIRS),
    ("binding", Fields(&[("namespace", Sorted), ("name", Sorted)])),
    ("actions", Fields(ACTION)),
    ("feeds", Fields(ACTION)),
    ("updated", Sorted),
];
const TRIGGER: Members = &[
    ("namespace", Sorted),
    ("name", Sorted),
    ("version", Sorted),
    ("annotations", PAIRS),
    ("parameters", PAIRS),
    ("limits", LIMITS),
    ("publish", Sorted),
    ("rules", Sorted),
    ("updated", Sorted),
];
const RULE: Members = &[
    ("namespace", Sorted),
    ("name", Sorted),
    ("version", Sorted),
    ("annotations", PAIRS),
    ("status", Always),
    ("trigger", Sorted),
    ("action", Sorted),
    ("publish", Sorted),
    ("updated", Sorted),
];

/// The members that `get` prints, in the order of `wsk`.
fn fields(collection: Collection) -> Members {
    match collection {
        Collection::Actions => ACTION,
        Collection::Packages => PACKAGE,
        Collection::Triggers => TRIGGER,
        Collection::Rules => RULE,
        Collection::Activations => &[],
    }
}
