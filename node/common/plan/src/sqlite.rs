//! Whether an app keeps data in SQLite, which is temporary, or its variables select a database server.

mod writes;

use std::collections::BTreeMap;

pub use crate::sessions::STICKY_FOR_FILES;
use crate::{BuildPlan, FileTree, paths::has_extension, providers, recipe};

const CONSEQUENCE: &str = "but an app's files are temporary: each container has its own SQLite database, and loses it \
    when it stops; keep data in a database server such as PostgreSQL, or in Whisp's state store";
const EXTENSIONS: [&str; 12] = ["py", "js", "mjs", "cjs", "jsx", "ts", "mts", "tsx", "go", "rs", "java", "kt"];
/// Each part of a Java package's name is a directory.
const DEPTH: usize = 12;
const NOT_SEARCHED: [&str; 11] =
    ["test", "tests", "examples", "docs", "dist", "build", "target", "public", "static", "vendor", "site-packages"];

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
        warnings.retain(|warning| !(recipe::is_data_loss(warning) && recipe::has_only_sqlite_volumes(tree, None, &[])));
    }
}

/// Why the app seems to write an SQLite file, as a clause such as "app.py imports sqlite3".
pub(crate) fn sign_of_writes(tree: &FileTree, plan: &BuildPlan, variables: &Variables) -> Option<String> {
    let sign = match providers::named(&plan.language) {
        Some(provider) => provider.sqlite_sign(tree),
        // The plan of an image does not know its language.
        None => providers::APPS.iter().find_map(|provider| provider.sqlite_sign(tree)),
    };
    sign.filter(|_| !uses_server(tree, variables) && writes::writes_file(&sources(tree), plan))
}

fn sources(tree: &FileTree) -> Vec<(String, String)> {
    let is_test = |path: &str| pattern!(r"_test\.go$|\.(?:test|spec)\.\w+$|(?:^|/)tests\.py$").is_match(path);
    let paths = tree.find(DEPTH, &NOT_SEARCHED, |path| has_extension(path, &EXTENSIONS) && !is_test(path));
    paths.into_iter().filter_map(|path| Some((path.clone(), tree.read(&path)?))).collect()
}

pub(crate) fn uses_server(tree: &FileTree, variables: &Variables) -> bool {
    if variables.iter().any(|(name, value)| selects_sqlite(name, value.as_deref().unwrap_or_default())) {
        return false;
    }
    let sources = sources(tree);
    let has = |sign: &regex::Regex| sources.iter().any(|(_, text)| sign.is_match(text));
    let is_read = |name: &str| {
        let is_read_by_library = name == "SPRING_DATASOURCE_URL"
            || name == "DATABASE_URL"
                && has(pattern!(r"dj_database_url|\benv\.(?:dj_)?db|_heroku\b|\bdatabase_url\s*:"));
        is_read_by_library || sources.iter().any(|(_, text)| text.contains(name))
    };
    // With such a variable, a host alone does not change the engine.
    let has_engine_variable =
        has(pattern!(r#"(?:DB|DATABASE)_(?:ENGINE|TYPE|CLIENT|DRIVER|DIALECT|BACKEND)\b|["']DB["']"#));
    let selects_server = |name: &str, value: Option<&str>| match value {
        Some("") => false,
        _ if pattern!(r"(?:DB_|DATABASE_|POSTGRES_|MYSQL_|PG)HOST$").is_match(name) => !has_engine_variable,
        _ if pattern!(r"(?:USER|NAME|PASS|PASSWORD|POSTGRES_DB)$").is_match(name) => false,
        Some(value) => pattern!(r"(?i)^(?:[\w.]+\.|jdbc:)?(?:postg|pg\b|pgsql|mysql|mariadb|mssql)").is_match(value),
        None => pattern!(r"(?:DB|DATABASE|DATASOURCE|POSTGRES|MYSQL)_(?:URL|URI|DSN)$").is_match(name),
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
