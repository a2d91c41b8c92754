//! Inputs, in their short and long forms, and annotations.

use std::collections::BTreeMap;

use protocol::annotations::{BINDING, EXEC, FEED, REQUIRE_WHISK_AUTH};
use serde_json::{Map, Value};
use whisp_client::{platform, scalars};
use whisp_public_api::settings;

use super::{
    Purpose, Reader,
    keys::INPUT_KEYS,
    overrides::Target,
    protection::is_secret,
    variables::{ExpandError, as_text},
};
use crate::{
    marker::MARKER,
    problem::{Location, closest},
    project::{Input, Inputs, Lines},
    yaml::{Content, Entry, Node, plain_value},
};

const TYPES: [(&str, Type); 5] = [
    ("string", Type::String),
    ("integer", Type::Integer),
    ("float", Type::Float),
    ("boolean", Type::Boolean),
    ("json", Type::Json),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Type {
    String,
    Integer,
    Float,
    Boolean,
    Json,
}

impl Type {
    fn named(name: &str) -> Option<Self> {
        TYPES.iter().find(|(known, _)| *known == name).map(|(_, kind)| *kind)
    }

    fn empty_value(self) -> Value {
        match self {
            Self::String => "".into(),
            Self::Integer | Self::Float => 0.into(),
            Self::Boolean => false.into(),
            Self::Json => Map::new().into(),
        }
    }

    /// `value` as this type, or what was expected.
    fn convert(self, value: Value) -> Result<Value, &'static str> {
        let parsed = match (self, value) {
            (Self::String, value) if value.is_array() || is_mapping(&value) => return Err("a string"),
            (Self::String, value) => return Ok(as_text(value).into()),
            (Self::Json, Value::String(text)) => return scalars::parse(&text).map_err(|_| "JSON"),
            (Self::Boolean, Value::String(text)) => plain_value(text.trim()),
            (_, Value::String(text)) => scalars::parse(&text).unwrap_or_default(),
            (_, value) => value,
        };
        let number = scalars::number_text(&parsed);
        match self {
            Self::Integer if number.as_ref().is_none_or(|text| text.contains(['.', 'e', 'E'])) => Err("an integer"),
            Self::Float if number.is_none() => Err("a number"),
            Self::Boolean if !parsed.is_boolean() => Err("`true` or `false`"),
            _ => Ok(parsed),
        }
    }
}

/// Whether `value` has another meaning in the short form, in Whisp or in wskdeploy.
pub(crate) fn is_ambiguous(value: &Value) -> bool {
    is_mapping(value) || value.as_str().is_some_and(|text| Type::named(text).is_some())
}

fn is_mapping(value: &Value) -> bool {
    value.is_object() && scalars::long_number(value).is_none()
}

#[derive(Default)]
struct Declaration<'n> {
    kind: Option<Type>,
    value: Option<&'n Node>,
    default: Option<&'n Node>,
    required: Option<bool>,
    init: Option<bool>,
}

type Failures = Vec<(Location, ExpandError)>;

impl Reader<'_> {
    pub(super) fn inputs(&mut self, node: Option<&Node>, target: &Target) -> Inputs {
        self.read_inputs(node, target, |_, _, _| {})
    }

    /// The inputs of the project or of a package. Each is a variable from then on.
    pub(super) fn scope_inputs(&mut self, node: Option<&Node>, target: &Target) -> Inputs {
        self.read_inputs(node, target, |reader, key, value| {
            reader.scope.insert(key.to_owned(), value.clone());
        })
    }

    fn read_inputs(&mut self, node: Option<&Node>, target: &Target, on_input: fn(&mut Self, &str, &Value)) -> Inputs {
        let problems = self.reading.problems.len();
        let entries = self.entries(node, "`inputs`");
        let overrides = self.overriding_inputs(entries, target);
        let mut unmatched: BTreeMap<&str, &Entry> = overrides.iter().map(|entry| (entry.key.as_str(), entry)).collect();
        let mut pairs: Vec<_> = entries.iter().map(|entry| (entry, unmatched.remove(entry.key.as_str()))).collect();
        pairs.extend(unmatched.into_values().map(|entry| (entry, None)));

        let mut inputs = Inputs::new();
        for (entry, replacement) in pairs {
            let mut declaration = self.declaration(&entry.value);
            if let Some(replacement) = replacement {
                let (old, new) = (declaration, self.declaration(&replacement.value));
                declaration = Declaration {
                    kind: new.kind.or(old.kind),
                    value: new.value.or(new.default).or(old.value),
                    default: new.default,
                    required: new.required.or(old.required.filter(|required| *required)),
                    init: new.init.or(old.init),
                };
            }
            if let Some(value) = self.resolve(replacement.unwrap_or(entry), &declaration, target) {
                on_input(self, &entry.key, &value);
                inputs.insert(entry.key.clone(), Input { value, init: declaration.init == Some(true) });
            }
        }
        self.forgive_since(problems);
        inputs
    }

    fn declaration<'n>(&mut self, node: &'n Node) -> Declaration<'n> {
        match &node.content {
            _ if node.is_null() => Declaration::default(),
            Content::Plain(text) if Type::named(text).is_some() => {
                Declaration { kind: Type::named(text), ..Declaration::default() }
            }
            Content::Map(entries) if is_long_form(entries) => {
                let fields = self.fields(Some(node), "an input (to pass an object, put it under `value`)", INPUT_KEYS);
                let expected = "string, integer, float, boolean or json; to pass an object, put it under `value`";
                Declaration {
                    kind: self.parsed(fields.get("type"), expected, Type::named),
                    value: fields.get("value"),
                    default: fields.get("default"),
                    required: self.boolean(fields.get("required")),
                    init: self.boolean(fields.get("init")),
                }
            }
            _ => Declaration { value: Some(node), ..Declaration::default() },
        }
    }

    fn resolve(&mut self, entry: &Entry, declaration: &Declaration<'_>, target: &Target) -> Option<Value> {
        let (key, written) = (&entry.key, declaration.value.or(declaration.default));
        let value = match self.overrides.param(&mut self.context.params, key) {
            Some(param) => {
                let was_text = written.is_some_and(|node| scalars::parse_yaml(node).is_string());
                match param.take() {
                    Value::String(text) if !param.is_from_file && declaration.kind.is_none() && !was_text => {
                        Some(argument(text))
                    }
                    value => Some(value),
                }
            }
            // As in wskdeploy, a package's input without a value takes the environment variable of its name.
            None if written.is_none() && matches!(target, Target::Project | Target::Package(_)) => {
                (self.context.environment)(key).map(Value::from)
            }
            None => self.written_value(declaration).map_err(|failures| self.report_failures(failures)).ok()?,
        };
        if declaration.required == Some(true) && value.as_ref().is_none_or(|value| value == "") {
            let next_step = format!("pass `--param {key} VALUE`, or set it in the deployment file");
            self.error(&entry.at, format!("the input `{key}` is required and has no value; {next_step}"));
            return None;
        }
        // Of all the type names, only this one is also a common value, as in `format: json`.
        if value.is_none()
            && matches!(&entry.value.content, Content::Plain(text) if text == "json")
            && !platform::is_wsk()
        {
            let remedy = "write `'json'` for the text, or `{type: json}` for an empty object";
            self.error(&entry.at, format!("the input `{key}` has a type's name and no value; {remedy}"));
            return None;
        }
        match (value, declaration.kind) {
            (None, kind) => Some(kind.unwrap_or(Type::String).empty_value()),
            (Some(value), None) => Some(value),
            (Some(value), Some(kind)) => {
                let converted = kind.convert(value);
                converted
                    .map_err(|expected| self.error(&entry.at, format!("the input `{key}` must be {expected}")))
                    .ok()
            }
        }
    }

    /// `value`, or `default` if that is missing or has an unset variable.
    fn written_value(&mut self, declaration: &Declaration<'_>) -> Result<Option<Value>, Failures> {
        let mut failures = Failures::new();
        for node in [declaration.value, declaration.default].into_iter().flatten() {
            failures.clear();
            let value = match &node.content {
                Content::Plain(text) if declaration.kind == Some(Type::String) => {
                    self.value(&Node { at: node.at.clone(), content: Content::Text(text.clone()) }, &mut failures)
                }
                // A declared type confirms that the value is no text.
                Content::Plain(text) if declaration.kind.is_some() && !plain_value(text).is_string() => {
                    scalars::parse_plain(text)
                }
                _ => self.value(node, &mut failures),
            };
            if failures.is_empty() {
                return Ok(Some(value));
            }
            if failures.iter().any(|(_, error)| !matches!(error, ExpandError::Unset(_))) {
                return Err(failures);
            }
        }
        if failures.is_empty() || declaration.required == Some(false) { Ok(None) } else { Err(failures) }
    }

    /// The value with the variables in all its strings expanded. A string that fails stays as it is.
    fn value(&mut self, node: &Node, failures: &mut Failures) -> Value {
        match &node.content {
            Content::Plain(text) if !plain_value(text).is_string() => scalars::parse_yaml(node),
            Content::Plain(text) | Content::Text(text) => self.expand(text).unwrap_or_else(|error| {
                failures.push((node.at.clone(), error));
                text.as_str().into()
            }),
            Content::List(items) => items.iter().map(|item| self.value(item, failures)).collect(),
            Content::Map(entries) => {
                entries.iter().map(|entry| (entry.key.clone(), self.value(&entry.value, failures))).collect()
            }
        }
    }

    fn report_failures(&mut self, failures: Failures) {
        for (at, error) in failures {
            self.report_expansion(&at, error);
        }
    }

    /// The annotations, and where each is written.
    pub(super) fn annotations(&mut self, node: Option<&Node>, target: &Target) -> (Map<String, Value>, Lines) {
        let problems = self.reading.problems.len();
        let (entries, overrides) = (self.entries(node, "`annotations`"), self.overrides.annotations(target));
        let merged: BTreeMap<&str, &Entry> =
            entries.iter().chain(&overrides).map(|entry| (&*entry.key, entry)).collect();
        let (mut annotations, mut lines) = (Map::new(), Lines::new());
        for Entry { key, at, value } in merged.into_values() {
            let mut failures = Failures::new();
            let value = as_setting(key, value, self.value(value, &mut failures));
            if value.is_array() || value.is_object() {
                self.keep_as_text(&mut failures);
            }
            match (key.as_str(), target) {
                _ if !failures.is_empty() => self.report_failures(failures),
                (MARKER | whisp_cron::DeclaredSchedules::ANNOTATION, _)
                | (EXEC, Target::Action(_))
                | (BINDING, Target::Package(_)) => {
                    self.warn(at, format!("the annotation `{key}` is set automatically, so this one is ignored"));
                }
                (FEED, Target::Trigger(_)) => self.error(at, "use the trigger's key `feed` instead of this annotation"),
                (REQUIRE_WHISK_AUTH, Target::Action(_)) if !is_secret(&value) => {
                    self.error(at, "`require-whisk-auth` must be a boolean, a number or a secret that is not empty");
                }
                _ => {
                    lines.insert(key.clone(), at.clone());
                    annotations.insert(key.clone(), value);
                }
            }
        }
        self.forgive_since(problems);
        (annotations, lines)
    }

    /// Turns failures into warnings. Nested annotations often hold documentation, which wskdeploy does not expand.
    fn keep_as_text(&mut self, failures: &mut Failures) {
        for (at, error) in failures.extract_if(.., |(_, error)| *error != ExpandError::TooLarge) {
            let cause = match error {
                ExpandError::Unset(names) => format!("the variable `{}` is not set", names.join("` or `")),
                _ => "a variable is malformed".to_owned(),
            };
            self.warn(&at, format!("{cause}, so this text is stored as written; write `$$` for a literal `$`"));
        }
    }

    /// Drops the problems after the first `count` if only names are needed.
    pub(super) fn forgive_since(&mut self, count: usize) {
        if self.context.purpose == Purpose::Undeploy {
            self.reading.problems.truncate(count);
        }
    }
}

/// The value of `--param KEY text`.
fn argument(text: String) -> Value {
    scalars::parse(&text).ok().filter(|_| !scalars::stays_text(text.trim())).unwrap_or(Value::String(text))
}

/// Makes `yes` and `no` booleans in an annotation that Whisp interprets, unless `node` has them in quotes.
fn as_setting(key: &str, node: &Node, value: Value) -> Value {
    let is_setting = settings::ALL.iter().any(|setting| setting.name == key);
    let is_quoted = matches!(&node.content, Content::Text(text) if value == *text);
    value.as_str().filter(|_| is_setting && !is_quoted).and_then(scalars::switch).map_or(value, Value::Bool)
}

/// wskdeploy takes a mapping with only [`INPUT_KEYS`] as a declaration and any other as an object. A declaration with a
/// misspelled key counts too, so that it is reported instead of being passed to the action.
fn is_long_form(entries: &[Entry]) -> bool {
    let is_known = |entry: &Entry| INPUT_KEYS.contains(&entry.key.as_str());
    if entries.iter().all(is_known) {
        return entries.iter().any(|entry| entry.key != "init");
    }
    let is_typed = |entry: &Entry| entry.key == "type" && entry.value.text().and_then(Type::named).is_some();
    entries.iter().any(|entry| entry.key == "value" || is_typed(entry))
        && entries.iter().all(|entry| closest(&entry.key, INPUT_KEYS.iter().copied()).is_some())
}
