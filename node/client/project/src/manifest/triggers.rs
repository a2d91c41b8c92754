//! Triggers, their feeds, and rules. All of them belong to the namespace, whichever package declares them.

use protocol::{annotations::ORDERED, ordering::rule::KeyPointer};
use serde_json::{Map, Value};
use whisp_client::scalars;

use super::{
    Reader,
    keys::{RULE_KEYS, TRIGGER_KEYS},
    overrides::Target,
};
use crate::{
    project::{DEFAULT_PACKAGE, Entity, Feed, Spec, arguments},
    yaml::{Entry, Node, plain_value},
};

/// The inputs of built-in feeds that are settings, in which `yes` and `no` are booleans.
const FEED_SWITCHES: [&str; 10] = [
    "deleteAfterFire",
    "includeExisting",
    "includeValue",
    "isBinaryKey",
    "isBinaryValue",
    "isJSONData",
    "pathStyle",
    "rawBody",
    "strict",
    "tls",
];

fn with_switches(mut inputs: Map<String, Value>) -> Map<String, Value> {
    for (_, value) in inputs.iter_mut().filter(|(key, _)| FEED_SWITCHES.contains(&key.as_str())) {
        if let Some(is_on) = value.as_str().and_then(scalars::switch) {
            *value = is_on.into();
        }
    }
    inputs
}

impl Reader<'_> {
    pub(super) fn trigger(&mut self, entry: &Entry) {
        let fields = self.fields(Some(&entry.value), "a trigger", TRIGGER_KEYS);
        let name = self.name(entry);
        let target = Target::Trigger(name.clone());
        self.namespace(fields.get("namespace"));
        let inputs = self.inputs(fields.get("inputs"), &target);
        let (annotations, annotation_lines) = self.annotations(fields.get("annotations"), &target);
        let (parameters, feed) = match fields.get("feed").or(fields.get("source")) {
            Some(node) => {
                let action = self.reference(Some(node), DEFAULT_PACKAGE);
                let feed = action.map(|action| Feed {
                    action,
                    inputs: with_switches(arguments(&inputs)),
                    inherited: Map::new(),
                });
                (self.inputs(fields.get("parameters"), &Target::None), feed)
            }
            None => {
                if let Some(node) = fields.get("parameters").filter(|_| fields.is_understood()) {
                    self.error(&node.at, "`parameters` is for a trigger with a `feed`; use `inputs`");
                }
                (inputs, None)
            }
        };
        self.add(Entity {
            parameters,
            annotations,
            annotation_lines,
            ..Entity::new(name, &entry.at, Spec::Trigger(feed))
        });
    }

    pub(super) fn rule(&mut self, package: &str, entry: &Entry) {
        let fields = self.fields(Some(&entry.value), "a rule", RULE_KEYS);
        let name = self.name(entry);
        let (mut annotations, annotation_lines) = self.annotations(fields.get("annotations"), &Target::None);
        if let Some(Entry { value: node, .. }) = fields.entry("ordered") {
            if annotations.contains_key(ORDERED) {
                self.error(&node.at, "`ordered` is also among the rule's annotations; remove one of the two");
            }
            annotations.extend(self.ordered(node).map(|value| (ORDERED.to_owned(), value)));
        }
        let status = self.parsed(fields.get("status"), "`active` or `inactive`", |text| match text {
            "active" => Some(true),
            "inactive" => Some(false),
            _ => None,
        });
        let (trigger, action) = (self.required(&fields, "trigger", entry), self.required(&fields, "action", entry));
        match (self.reference(trigger, DEFAULT_PACKAGE), self.reference(action, package)) {
            (Some(trigger), _) if trigger.name.contains('/') => {
                self.error(&trigger.at, "a trigger is not in a package; write only its name");
            }
            (Some(trigger), Some(action)) => {
                let rule = Spec::Rule { trigger, action, active: status };
                self.add(Entity { annotations, annotation_lines, ..Entity::new(name, &entry.at, rule) });
            }
            _ => {}
        }
    }

    /// The value of a rule's annotation `ordered`. An unordered rule has none.
    fn ordered(&mut self, node: &Node) -> Option<Value> {
        let text = self.string(Some(node))?;
        if let Some(is_ordered) = plain_value(&text).as_bool() {
            return is_ordered.then_some(Value::Bool(true));
        }
        if let Err(error) = KeyPointer::parse(&text) {
            self.error(&node.at, error.to_string());
            return None;
        }
        Some(text.into())
    }
}
