//! Reads mappings with known keys, and scalars of an expected type. A method that returns nothing for a node that is
//! there has reported why.

use protocol::{EntityName, entity::SemVer};
use serde_json::Value;
use whisp_client::platform;

use super::{
    Purpose, Reader,
    keys::{ACTION_SETTINGS, APP_SETTINGS},
    variables::{self, ExpandError},
};
use crate::{
    problem::{Location, closest, suggestion},
    project::Reference,
    yaml::{Content, Entry, Node, plain_value},
};

/// Total size of what a manifest's variables expand to.
const MAX_EXPANDED_BYTES: usize = 64 << 20;

/// The entries of a mapping whose keys have been checked.
pub(super) struct Fields<'n> {
    entries: &'n [Entry],
    is_understood: bool,
}

impl<'n> Fields<'n> {
    /// The value of `key`, unless it is null.
    pub fn get(&self, key: &str) -> Option<&'n Node> {
        self.entry(key).map(|entry| &entry.value).filter(|value| !value.is_null())
    }

    /// Also finds a key without a value.
    pub fn entry(&self, key: &str) -> Option<&'n Entry> {
        self.entries.iter().find(|entry| entry.key == key)
    }

    /// If false, a missing key is probably misspelled, which has been reported already.
    pub fn is_understood(&self) -> bool {
        self.is_understood
    }
}

/// Advice for keys that wskdeploy or another tool for this format knows.
fn advice(key: &str) -> Option<&'static str> {
    Some(match key {
        "apiHost" => "use `--apihost` or `whisp property set --apihost`",
        "credential" => "use `--auth` or `whisp property set --auth`",
        "apigwAccessToken" => "the gateway uses the namespace's key, so remove it",
        "feeds" => "declare a feed as an action with the annotation `feed: true`",
        "exposedUrl" => "declare the route under `apis`",
        "concurrentActivations" => "use `concurrency` for activations per container",
        "userInvocationRate" | "codeSize" | "parameterSize" => "the host's operator sets this limit, so remove it",
        "parameters" | "params" => "did you mean `inputs`?",
        "cron" | "timezone" => {
            "an action takes `schedule: {cron: PATTERN, timezone: ZONE}`, and a trigger takes it under `inputs`"
        }
        "retry" => "did you mean `retries`?",
        "environment" => "did you mean `env`?",
        "kind" => "did you mean `runtime`?",
        "image" => "did you mean `docker`?",
        "application" => "did you mean `project`?",
        _ => return None,
    })
}

impl Reader<'_> {
    /// The entries of a mapping whose keys the user chooses.
    pub(super) fn entries<'n>(&mut self, node: Option<&'n Node>, what: &str) -> &'n [Entry] {
        match node {
            Some(Node { content: Content::Map(entries), .. }) => entries,
            Some(node) if !node.is_null() => {
                self.error(&node.at, format!("{what} must be a mapping of `key: value` lines"));
                &[]
            }
            _ => &[],
        }
    }

    pub(super) fn fields<'n>(&mut self, node: Option<&'n Node>, what: &str, keys: &[&str]) -> Fields<'n> {
        self.fields_ignoring(node, what, keys, &[])
    }

    /// Like [`Self::fields`], for a deployment file. Other keys that are among the `manifest_keys` get a warning, or
    /// an error if their author [relies](is_relied_on) on them.
    pub(super) fn fields_ignoring<'n>(
        &mut self,
        node: Option<&'n Node>,
        what: &str,
        keys: &[&str],
        manifest_keys: &[&str],
    ) -> Fields<'n> {
        let problems = self.reading.problems.len();
        let entries = self.entries(node, what);
        for entry @ Entry { key, at, .. } in entries.iter().filter(|entry| !keys.contains(&entry.key.as_str())) {
            if manifest_keys.contains(&key.as_str()) {
                if is_relied_on(entry) && self.context.purpose != Purpose::Undeploy && !platform::is_wsk() {
                    self.error(at, format!("`{key}` has no effect in {what}; set it in the manifest"));
                } else {
                    self.warn(at, format!("`{key}` is ignored in {what}; set it in the manifest"));
                }
                continue;
            }
            let advice = advice(key).filter(|_| !keys.iter().any(|known| known.eq_ignore_ascii_case(key)));
            let next_step = match (advice, closest(key, keys.iter().copied())) {
                (Some(advice), _) => advice.to_owned(),
                (None, Some(similar)) => format!("did you mean `{similar}`?"),
                (None, None) => format!("check its indentation, or use one of: {}", keys.join(", ")),
            };
            self.error(at, format!("unsupported key `{key}` in {what}; {next_step}"));
        }
        Fields { entries, is_understood: self.reading.problems.len() == problems }
    }

    pub(super) fn required<'n>(&mut self, fields: &Fields<'n>, key: &str, owner: &Entry) -> Option<&'n Node> {
        if fields.get(key).is_none() && fields.is_understood() {
            self.error(&owner.at, format!("`{}` needs the key `{key}`", owner.key));
        }
        fields.get(key)
    }

    /// The items of a list. Any other value is a list of one.
    pub(super) fn items(node: Option<&Node>) -> &[Node] {
        match node {
            Some(Node { content: Content::List(items), .. }) => items,
            Some(node) => std::slice::from_ref(node),
            None => &[],
        }
    }

    /// Looks variables up in `--param`, the environment and the inputs in scope, in that order.
    pub(super) fn expand(&mut self, text: &str) -> Result<Value, ExpandError> {
        let Self { context, overrides, scope, expanded_bytes, .. } = self;
        let expanded = variables::expand(text, |name| {
            if *expanded_bytes > MAX_EXPANDED_BYTES {
                return None;
            }
            let value = overrides.param(&mut context.params, name).map(|param| param.take());
            let value = value.or_else(|| (context.environment)(name).map(Value::from));
            let value = value.or_else(|| scope.get(name).cloned())?;
            *expanded_bytes += value.to_string().len();
            Some(value)
        });
        match expanded {
            Err(_) if self.expanded_bytes > MAX_EXPANDED_BYTES => Err(ExpandError::TooLarge),
            expanded => expanded,
        }
    }

    pub(super) fn report_expansion(&mut self, at: &Location, error: ExpandError) {
        match error {
            ExpandError::Unset(names) => {
                for name in names {
                    let similar = suggestion(&name, self.scope.keys().map(String::as_str));
                    let next_step = format!("export it, pass `--param {name} VALUE`, or write `$$` for a literal `$`");
                    self.error(at, format!("the variable `{name}` is not set; {next_step}{similar}"));
                }
            }
            ExpandError::Malformed => {
                self.error(
                    at,
                    "a variable is malformed; write `${NAME}`, `${NAME:-default}`, or `$$` for a literal `$`",
                );
            }
            ExpandError::TooLarge => self.error(at, "variables expand to more than 4 MiB here, or 64 MiB in all"),
        }
    }

    pub(super) fn expanded(&mut self, text: &str, at: &Location) -> Option<String> {
        self.expand(text).map(variables::as_text).map_err(|error| self.report_expansion(at, error)).ok()
    }

    /// A scalar as it was written.
    pub(super) fn literal<'n>(&mut self, node: Option<&'n Node>) -> Option<&'n str> {
        let node = node?;
        if node.text().is_none() {
            self.error(&node.at, "expected a single value, not a list, a mapping or nothing");
        }
        node.text()
    }

    /// A scalar with its variables expanded.
    pub(super) fn string(&mut self, node: Option<&Node>) -> Option<String> {
        let text = self.literal(node)?;
        self.expanded(text, &node?.at)
    }

    /// A scalar that `parse` accepts, which is described by `expected`.
    pub(super) fn parsed<T>(
        &mut self,
        node: Option<&Node>,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let parsed = parse(&self.string(node)?);
        if parsed.is_none() {
            self.error(&node?.at, format!("expected {expected}"));
        }
        parsed
    }

    pub(super) fn boolean(&mut self, node: Option<&Node>) -> Option<bool> {
        self.parsed(node, "`true` or `false`", |text| plain_value(text).as_bool())
    }

    /// A boolean that is false by default.
    pub(super) fn flag(&mut self, node: Option<&Node>) -> bool {
        self.boolean(node).unwrap_or(false)
    }

    pub(super) fn version(&mut self, node: Option<&Node>) -> Option<String> {
        self.parsed(node, "a version such as `1.2.0`", |text| Some(text.parse::<SemVer>().ok()?.to_string()))
    }

    /// The entity name in an entry's key. An invalid one is reported and returned, so that the entry is still checked.
    pub(super) fn name(&mut self, entry: &Entry) -> String {
        let Some(name) = self.expanded(&entry.key, &entry.at) else { return entry.key.clone() };
        if EntityName::new(&name).is_err() {
            let rule = "use up to 256 letters, digits, spaces and `_@.&-`, starting with a letter, a digit or `_`";
            self.error(&entry.at, format!("`{name}` is not a valid name; {rule}"));
        }
        name
    }

    /// A scalar that names an entity; a bare name is in `package`.
    pub(super) fn reference(&mut self, node: Option<&Node>, package: &str) -> Option<Reference> {
        let text = self.string(node)?;
        self.reference_in(&text, package, &node?.at)
    }

    pub(super) fn reference_in(&mut self, text: &str, package: &str, at: &Location) -> Option<Reference> {
        let text = text.trim();
        let reference = Reference::parse(text, package, at);
        if reference.is_none() {
            self.error(
                at,
                format!("`{text}` is not a valid name; write NAME, PACKAGE/NAME or /NAMESPACE/PACKAGE/NAME"),
            );
        }
        reference
    }
}

/// Whether an `entry` of a deployment file closes something, or is a setting that only a stage can override. Files that
/// were written for wskdeploy often repeat the manifest's other keys.
fn is_relied_on(entry: &Entry) -> bool {
    match entry.key.as_str() {
        "web" | "web-export" | "public" => entry.value.to_json() == Value::Bool(false),
        key => ACTION_SETTINGS.contains(&key) || APP_SETTINGS.contains(&key),
    }
}
