//! The output of `get --summary`.

use std::collections::BTreeSet;

use protocol::annotations::{FINAL, PARAMETERS};
use serde_json::Value;

use super::entity::Entity;
use crate::{
    Error,
    output::{self, bold, clean},
};

/// Prints the description and the parameters of `entity`. Bound parameters are marked `*`, or `**` if they are final.
pub fn print(label: &str, full_name: &str, entity: &Entity) -> Result<(), Error> {
    let bound: BTreeSet<&str> = entity.parameters.iter().map(|pair| pair.key.as_str()).collect();
    let documented: Vec<Value> = entity.annotation(PARAMETERS).unwrap_or_default();
    let mut names = bound.clone();
    names.extend(documented.iter().filter_map(|parameter| parameter["name"].as_str()));
    let names = Vec::from_iter(names);

    let description = match (entity.annotation::<String>("description").filter(|text| !text.is_empty()), &names[..]) {
        (Some(text), _) => format!(": {text}"),
        (None, []) => String::new(),
        (None, [name]) => format!(": Returns a result based on parameter {name}"),
        (None, [names @ .., last]) => format!(": Returns a result based on parameters {} and {last}", names.join(", ")),
    };
    output::line(&format!("{} {}{}", bold(label), clean(full_name), output::clean_lines(&description)))?;

    let mark = if entity.annotation::<bool>(FINAL) == Some(true) { "**" } else { "*" };
    let marked: Vec<String> =
        names.iter().map(|name| format!("{}{name}", if bound.contains(name) { mark } else { "" })).collect();
    let parameters = if marked.is_empty() { "none defined".to_owned() } else { marked.join(", ") };
    output::line(&format!("   ({}: {})", bold("parameters"), clean(&parameters)))
}
