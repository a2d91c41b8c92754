//! Actions and sequences.

use protocol::annotations::{CONDUCTOR, FINAL, FORK, RAW_HTTP, RETRY, SECRETS, WEB_EXPORT};
use protocol::retry::RetryPolicy;
use serde_json::{Map, Value, json};
use whisp_client::build::PLAN_ANNOTATION;
use whisp_client::commands::reserved;
use whisp_plan::{PlanSettings, programs};
use whisp_public_api::settings::key_rate;

use super::{
    Reader, as_text,
    fields::Fields,
    keys::{ACTION_KEYS, LIMIT_KEYS, SEQUENCE_KEYS},
    overrides::Target,
};
use crate::{
    dotenv::check_variable,
    project::{Action, Entity, Input, Inputs, LIMITS, Limit, Reference, Spec, in_package},
    yaml::{Content, Entry, Node, plain_value},
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Web {
    No,
    Yes,
    Raw,
}

impl Web {
    fn parse(text: &str) -> Option<Self> {
        match text.to_lowercase().as_str() {
            "raw" => Some(Self::Raw),
            other => plain_value(other).as_bool().map(|web| if web { Self::Yes } else { Self::No }),
        }
    }

    pub fn annotate(self, annotations: &mut Map<String, Value>) {
        let is_final = self != Self::No || annotations.get(FINAL) == Some(&Value::Bool(true));
        for (key, value) in [(WEB_EXPORT, self != Self::No), (RAW_HTTP, self == Self::Raw), (FINAL, is_final)] {
            annotations.insert(key.to_owned(), value.into());
        }
    }
}

impl Reader<'_> {
    pub(super) fn action(&mut self, package: &str, entry: &Entry) {
        let fields = self.fields(Some(&entry.value), "an action", ACTION_KEYS);
        let name = in_package(package, &self.name(entry));
        let target = Target::Action(name.clone());
        self.namespace(fields.get("namespace"));

        let problems = self.reading.problems.len();
        let mut parameters = self.inputs(fields.get("inputs"), &target);
        self.add_variables(&fields, &mut parameters);
        self.add_schedule(&name, fields.entry("schedule"));
        let (mut annotations, annotation_lines) = self.annotations(fields.get("annotations"), &target);
        self.secrets(fields.get("secrets"), &mut annotations);
        self.retries(fields.get("retries"), &mut annotations);
        self.key_rate(fields.get("key-rate"), &mut annotations);
        let build_secrets = self.build_secrets(fields.get("build-secrets"));
        let programs = self.programs(fields.get("programs"));
        if !build_secrets.is_empty() || !programs.is_empty() {
            let settings = PlanSettings { programs, build_secrets, ..PlanSettings::default() };
            annotations.insert(PLAN_ANNOTATION.to_owned(), json!(settings));
        }
        self.web(fields.get("web").or(fields.get("web-export")), &mut annotations);
        if self.flag(fields.get("conductor")) {
            annotations.insert(CONDUCTOR.to_owned(), true.into());
        }
        let action = Action { limits: self.limits(fields.get("limits")), ..self.executable(&fields, entry) };
        let version = self.version(fields.get("version"));
        self.fork(fields.get("fork"), &action, &mut annotations);
        self.forgive_since(problems);
        self.add(Entity {
            parameters,
            annotations,
            annotation_lines,
            version,
            ..Entity::new(name, &entry.at, Spec::Action(action))
        });
    }

    /// Adds a function's `env` to its `parameters`. `--param` and an overriding input replace a value, as for any input.
    fn add_variables(&mut self, fields: &Fields<'_>, parameters: &mut Inputs) {
        let inputs = match fields.get("inputs").map(|node| &node.content) {
            Some(Content::Map(entries)) => entries.as_slice(),
            _ => &[],
        };
        let secrets = Self::items(fields.get("secrets"));
        for Entry { key, at, value } in self.entries(fields.get("env"), "`env`") {
            // Only an app has a port.
            if let Some(cause) =
                check_variable(key).err().filter(|_| key != "PORT").or(reserved::check_for_function(key).err())
            {
                self.error(at, cause);
            } else if inputs.iter().any(|input| input.key == *key) {
                self.error(at, format!("`{key}` is also among the function's `inputs`; remove one of the two"));
            } else if secrets.iter().any(|secret| secret.text() == Some(key.as_str())) {
                self.error(at, format!("`{key}` is also among the function's `secrets`; remove one of the two"));
            }
            let param = self.overrides.param(&mut self.context.params, key).map(|param| param.take());
            let replacement = param.or_else(|| parameters.remove(key).map(|input| input.value));
            if let Some(text) = replacement.map(as_text).or_else(|| self.string(Some(value))) {
                parameters.insert(key.clone(), Input { value: Value::String(text), init: true });
            }
        }
    }

    fn fork(&mut self, node: Option<&Node>, action: &Action, annotations: &mut Map<String, Value>) {
        let Some(node) = node else { return };
        let forks = self.flag(Some(node));
        if annotations.insert(FORK.to_owned(), forks.into()).is_some() {
            self.error(&node.at, "`fork` sets the annotation `fork`; remove one of the two");
        }
        if forks && !action.kind.is_empty() && !action.kind.starts_with("python") {
            self.error(
                &node.at,
                format!("`fork` applies only to Python functions, and this one has the kind {}", action.kind),
            );
        }
    }

    /// Sets `max` in the annotation `retry`, which may give the backoff.
    fn retries(&mut self, node: Option<&Node>, annotations: &mut Map<String, Value>) {
        let expected = format!("a number of retries from 0 to {}", RetryPolicy::MAX_RETRIES);
        let parse = |text: &str| text.parse::<u32>().ok().filter(|max| *max <= RetryPolicy::MAX_RETRIES);
        let Some((node, max)) = node.zip(self.parsed(node, &expected, parse)) else { return };
        match annotations.entry(RETRY).or_insert_with(|| json!({})) {
            Value::Object(policy) if !policy.contains_key("max") => _ = policy.insert("max".to_owned(), max.into()),
            _ => self.error(&node.at, "`retries` sets `max` of the annotation `retry`; remove one of the two"),
        }
    }

    fn key_rate(&mut self, node: Option<&Node>, annotations: &mut Map<String, Value>) {
        let Some((node, rate)) = node.zip(self.parsed(node, key_rate::EXPECTED, key_rate::value_of)) else { return };
        if annotations.insert(key_rate::ANNOTATION.to_owned(), rate).is_some() {
            self.error(&node.at, "`key-rate` sets the annotation `key-rate`; remove one of the two");
        }
    }

    pub(super) fn sequence(&mut self, package: &str, entry: &Entry) {
        let fields = self.fields(Some(&entry.value), "a sequence", SEQUENCE_KEYS);
        let name = in_package(package, &self.name(entry));
        let target = Target::Action(name.clone());
        let (mut annotations, annotation_lines) = self.annotations(fields.get("annotations"), &target);
        self.retries(fields.get("retries"), &mut annotations);
        self.key_rate(fields.get("key-rate"), &mut annotations);
        self.web(fields.get("web"), &mut annotations);
        if let Some(input) = self.overrides.inputs(&target).first() {
            self.error(&input.at, "a sequence has no inputs; set them on its actions or their package");
        }
        let components = self.required(&fields, "actions", entry).map(|node| self.components(package, node));
        self.add(Entity {
            annotations,
            annotation_lines,
            ..Entity::new(name, &entry.at, Spec::Sequence(components.unwrap_or_default()))
        });
    }

    /// Names separated by commas, or a list.
    fn components(&mut self, package: &str, node: &Node) -> Vec<Reference> {
        let (items, mut components) = (Self::items(Some(node)), Vec::new());
        if items.is_empty() {
            self.error(&node.at, "a sequence needs at least one action");
        }
        for item in items {
            if let Some(names) = self.string(Some(item)) {
                components.extend(names.split(',').filter_map(|name| self.reference_in(name, package, &item.at)));
            }
        }
        components
    }

    fn web(&mut self, node: Option<&Node>, annotations: &mut Map<String, Value>) {
        if let Some(web) = self.parsed(node, "`true`, `false` or `raw`", Web::parse) {
            web.annotate(annotations);
        }
    }

    pub(super) fn secrets(&mut self, node: Option<&Node>, annotations: &mut Map<String, Value>) {
        if node.is_some() {
            annotations.insert(SECRETS.to_owned(), self.secret_names(node).into());
        }
    }

    /// Sorted, so that their order causes no build.
    pub(super) fn build_secrets(&mut self, node: Option<&Node>) -> Vec<String> {
        let mut names = self.secret_names(node);
        names.sort();
        names.dedup();
        names
    }

    /// Sorted, like the build secrets.
    pub(super) fn programs(&mut self, node: Option<&Node>) -> Vec<String> {
        let items = Self::items(node).iter();
        let mut specs: Vec<String> =
            items.filter_map(|item| self.parsed(Some(item), programs::EXPECTED, programs::parse_spec)).collect();
        specs.sort();
        specs.dedup();
        if let Some((node, refusal)) = node.zip(programs::check(&specs).err()) {
            self.error(&node.at, refusal.message);
        }
        specs
    }

    fn secret_names(&mut self, node: Option<&Node>) -> Vec<String> {
        let parse = |text: &str| whisp_client::secrets::parse_name(text).ok();
        Self::items(node).iter().filter_map(|item| self.parsed(Some(item), "a secret's name", parse)).collect()
    }

    pub(super) fn limits(&mut self, node: Option<&Node>) -> Vec<Limit> {
        let fields = self.fields(node, "`limits`", LIMIT_KEYS);
        let limits = LIMITS.iter().filter_map(|kind| {
            let node = fields.get(kind.key)?;
            let parse = |text: &str| plain_value(text).as_u64().or_else(|| kind.parse_with_unit(text));
            let value = self.parsed(Some(node), kind.expected(), parse)?;
            Some(Limit { kind, value, at: node.at.clone() })
        });
        limits.collect()
    }
}
