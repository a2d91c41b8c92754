//! Generates the table of `docs/reference/annotations.md`.

use whisp_testkit::generated::{check_page, table};

use super::{ALL, Setting, ValueType};

#[test]
fn the_page_of_annotations_is_current() {
    let text = table(["Annotation", "On", "Value", "Meaning"], ALL.iter().map(row));
    check_page("docs/reference/annotations.md", "node/common/public-api/src/settings/table.rs", &text);
}

fn row(setting: &Setting) -> [String; 4] {
    let entities: Vec<&str> = setting.entities.iter().map(|entity| entity.noun()).collect();
    let value = match setting.value {
        ValueType::Flag | ValueType::Truthy => "`true` or `false`".to_owned(),
        ValueType::Count { max } => format!("A whole number from 0 to {max}"),
        ValueType::Custom { summary, .. } => summary(),
    };
    let prerequisite = setting.requires.map(|flag| format!(" It needs `{flag}`.")).unwrap_or_default();
    [format!("`{}`", setting.name), entities.join(", "), value, format!("{}{prerequisite}", setting.description)]
}
