//! The listings as tables, for a terminal.

use protocol::annotations::{EXEC, FEED};
use serde_json::{Value, json};

use super::{
    Entry,
    details::{Details, PRIVATE, is_app},
};
use crate::{
    Collection, Error,
    commands::{
        entity::Entity,
        table::{cell, print_table, time_cell},
    },
    output,
};

struct Layout {
    /// The columns after the name.
    columns: &'static [&'static str],
    /// Their cells for an entity, which is also given as JSON.
    cells: fn(&Details<'_>, &Entity, &Value) -> Vec<Value>,
    /// What `create` takes.
    operands: &'static str,
}

const ACTIONS: Layout = Layout { columns: &["KIND", "VERSION", "ACCESS", "URL"], cells: action, operands: "NAME FILE" };
const PACKAGES: Layout = Layout { columns: &["ACCESS", "BINDING", "UPDATED"], cells: package, operands: "NAME" };
const TRIGGERS: Layout =
    Layout { columns: &["ACCESS", "FEED", "STATE", "SCHEDULE", "NEXT"], cells: trigger, operands: "NAME" };
const RULES: Layout =
    Layout { columns: &["STATUS", "TRIGGER", "ACTION", "ORDERED"], cells: rule, operands: "NAME TRIGGER ACTION" };

/// Names leave out `namespace`, which is that of the key.
pub(super) fn print(
    details: &Details<'_>,
    namespace: &str,
    collection: Collection,
    entries: &[Entry],
) -> Result<(), Error> {
    let Layout { columns, cells, operands } = match collection {
        Collection::Packages => PACKAGES,
        Collection::Triggers => TRIGGERS,
        Collection::Rules => RULES,
        Collection::Actions | Collection::Activations => ACTIONS,
    };
    if entries.is_empty() {
        let noun = collection.singular();
        return output::line(&format!("No {noun}s were found. Create one with `whisp {noun} create {operands}`."));
    }
    let row = |Entry { entity, json }: &Entry| {
        let json: Value = serde_json::from_str(json.get()).unwrap_or_default();
        [json!(shortened(&entity.full_name(), namespace))]
            .iter()
            .chain(&cells(details, entity, &json))
            .map(cell)
            .collect()
    };
    print_table(&[&["NAME"], columns].concat(), entries.iter().map(row))
}

fn action(details: &Details<'_>, action: &Entity, json: &Value) -> Vec<Value> {
    let kind = if is_app(action) { json!("app") } else { action.annotation(EXEC).unwrap_or_default() };
    let access = match details.access(action) {
        PRIVATE if !is_app(action) && details.is_shared(action) => "shared",
        access => access,
    };
    vec![kind, json["version"].clone(), json!(access), json!(details.url(action))]
}

fn package(_: &Details<'_>, package: &Entity, json: &Value) -> Vec<Value> {
    let access = if package.publish { "shared" } else { PRIVATE };
    let provider = reference(package, &json["binding"]["namespace"], &json["binding"]["name"]);
    vec![json!(access), json!(provider), json!(time_cell(json["updated"].as_u64()))]
}

fn trigger(details: &Details<'_>, trigger: &Entity, _: &Value) -> Vec<Value> {
    let feed = details.feed(trigger);
    let schedule = details.schedule(trigger);
    vec![
        json!(details.access(trigger)),
        trigger.annotation(FEED).unwrap_or_default(),
        schedule.map_or_else(|| json!(feed.map(|it| &it.status["state"])), |it| json!(it.state)),
        json!(schedule.map(|it| &it.when)),
        json!(time_cell(schedule.and_then(|it| it.next_run))),
    ]
}

fn rule(_: &Details<'_>, rule: &Entity, json: &Value) -> Vec<Value> {
    let part = |member: &str| reference(rule, &json[member]["path"], &json[member]["name"]);
    vec![json!(rule.status), json!(part("trigger")), json!(part("action")), json!(rule.ordering())]
}

/// The name of an entity that `owner` refers to, without the namespace if that is the owner's.
fn reference(owner: &Entity, path: &Value, name: &Value) -> Option<String> {
    let full = format!("/{}/{}", path.as_str()?, name.as_str()?);
    Some(shortened(&full, &owner.namespace))
}

fn shortened(full_name: &str, namespace: &str) -> String {
    full_name.strip_prefix(&format!("/{namespace}/")).unwrap_or(full_name).to_owned()
}
