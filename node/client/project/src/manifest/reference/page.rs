//! The tables of keys in the manual.

use whisp_testkit::generated::{check_page, code_list, markdown, table};

use super::{Key, Kind, Table, slug};
use crate::manifest::keys::TABLES;

#[test]
fn the_manifest_page_is_current() {
    let text: String = TABLES.iter().map(section).collect();
    check_page("docs/reference/manifest.md", "node/client/project/src/manifest/keys.rs", &text);
}

fn section(Table { title, keys }: &Table) -> String {
    let (ignored, used): (Vec<&Key>, Vec<&Key>) = keys.iter().partition(|key| matches!(key.kind, Kind::Ignored));
    let text = format!("### {title}\n\n{}", table(["Key", "Type", "Meaning"], used.into_iter().map(row)));
    if ignored.is_empty() {
        return text;
    }
    format!("{text}Accepted and ignored: {}.\n\n", code_list(ignored.iter().map(|key| key.name)))
}

fn row(key: &Key) -> [String; 3] {
    let mark = if key.description.starts_with('†') { "†" } else { "" };
    [format!("`{}`{mark}", key.name), type_name(key.kind), markdown(key.description.trim_start_matches('†'))]
}

fn type_name(kind: Kind) -> String {
    match kind {
        Kind::Any | Kind::Ignored => "any value".into(),
        Kind::Text => "text".into(),
        Kind::Boolean => "boolean".into(),
        Kind::Integer => "integer".into(),
        Kind::Quantity(name) => name.into(),
        Kind::Choice(choices) => code_list(choices),
        Kind::List | Kind::Lists => "list".into(),
        Kind::Inputs => "[inputs](#inputs)".into(),
        Kind::Annotations(_) => "[annotations](annotations.md)".into(),
        Kind::Keys(title) => format!("[{}](#{})", title.to_lowercase(), slug(title)),
        Kind::Subset(_, names) => format!("`{{{}}}`", names.concat().join(", ")),
        Kind::Named(inner @ Kind::Named(_)) => type_name(*inner),
        Kind::Named(inner) => format!("{} by name", type_name(*inner)),
        Kind::Either(first, second) => format!("{} or {}", type_name(*first), type_name(*second)),
        Kind::Required(inner) => format!("{} (required)", type_name(*inner)),
    }
}
