//! The warning that an SQLite database is temporary, and the variables that make it untrue.

use std::collections::BTreeMap;

#[doc(hidden)]
pub use crate::sessions::STICKY_FOR_FILES;
use crate::{FileTree, recipe};

const CONSEQUENCE: &str = "but an app's files are temporary: each container has its own SQLite database, and loses it \
    when it stops; keep data in a database server such as PostgreSQL, or in Whisp's state store";
const EXTENSIONS: [&str; 7] = ["py", "js", "mjs", "cjs", "ts", "go", "rs"];

/// An app's variables. The value of a secret is unknown.
pub type Variables = BTreeMap<String, Option<String>>;

pub(crate) fn warning(sign: &str) -> String {
    format!("{sign}, {CONSEQUENCE}")
}

/// Removes that warning if the project reads one of the `variables` that selects a database server. The warning
/// of volumes goes with it, if they hold nothing else.
pub fn remove_false_warning(tree: &FileTree, variables: &Variables, warnings: &mut Vec<String>) {
    if warnings.iter().any(|warning| warning.ends_with(CONSEQUENCE)) && uses_server(tree, variables) {
        warnings.retain(|warning| !warning.ends_with(CONSEQUENCE));
        warnings.retain(|warning| !(recipe::is_data_loss(warning) && recipe::has_only_sqlite_volumes(tree)));
    }
}

fn uses_server(tree: &FileTree, variables: &Variables) -> bool {
    if variables.iter().any(|(name, value)| selects_sqlite(name, value.as_deref().unwrap_or_default())) {
        return false;
    }
    let sources = tree.sources(&EXTENSIONS);
    let has = |sign: &regex::Regex| sources.iter().any(|(_, text)| sign.is_match(text));
    let is_read = |name: &str| {
        let is_read_by_library = name == "DATABASE_URL" && has(pattern!(r"dj_database_url|\benv\.db|_heroku\b"));
        is_read_by_library || sources.iter().any(|(_, text)| text.contains(name))
    };
    // With such a variable, a host alone does not change the engine.
    let has_engine_variable =
        has(pattern!(r#"(?:DB|DATABASE)_(?:ENGINE|TYPE|CLIENT|DRIVER|DIALECT|BACKEND)\b|["']DB["']"#));
    let selects_server = |name: &str, value: Option<&str>| match value {
        Some("") => false,
        _ if pattern!(r"(?:DB_|DATABASE_|POSTGRES_|MYSQL_|PG)HOST$").is_match(name) => !has_engine_variable,
        _ if pattern!(r"(?:USER|NAME|PASS|PASSWORD|POSTGRES_DB)$").is_match(name) => false,
        Some(value) => pattern!(r"(?i)^(?:[\w.]+\.)?(?:postg|pg\b|pgsql|mysql|mariadb|mssql)").is_match(value),
        None => pattern!(r"(?:DB|DATABASE|POSTGRES|MYSQL)_(?:URL|URI|DSN)$").is_match(name),
    };
    variables.iter().any(|(name, value)| selects_server(name, value.as_deref()) && is_read(name))
}

fn selects_sqlite(name: &str, value: &str) -> bool {
    let value = value.to_lowercase();
    value.contains("sqlite") || name.contains("SQLITE") && !matches!(value.as_str(), "" | "0" | "false")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::tree;

    #[test]
    fn only_a_server_that_the_project_would_use_removes_the_warning() {
        let with_engine = "getenv('DB_ENGINE'), getenv('DB_HOST'), getenv('DB_USER')";
        for (source, name, value, is_kept) in [
            ("import dj_database_url", "DATABASE_URL", Some("postgres://db/shop"), false),
            ("import dj_database_url", "DATABASE_URL", None, false),
            ("import dj_database_url", "DATABASE_URL", Some("sqlite:///a.db"), true),
            ("import sqlite3", "DATABASE_URL", Some("postgres://db/shop"), true),
            (with_engine, "DB_ENGINE", Some("django.db.backends.postgresql"), false),
            (with_engine, "DB_HOST", Some("postgres"), true),
            (with_engine, "DB_USER", Some("postgres"), true),
            ("getenv('DB_HOST')", "DB_HOST", Some("db"), false),
            ("getenv('DB_HOST')", "DB_HOST", Some(""), true),
        ] {
            let variables = Variables::from([(name.to_owned(), value.map(str::to_owned))]);
            let mut warnings = vec!["another".to_owned(), warning("a.py imports sqlite3")];
            remove_false_warning(&tree(&[("a.py", source)]), &variables, &mut warnings);
            assert_eq!(warnings.len(), 1 + usize::from(is_kept), "{source} {name} {value:?}");
        }
    }
}
