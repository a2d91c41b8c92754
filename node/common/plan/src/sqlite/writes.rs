//! Tells an app that writes an SQLite file from one that only reads it, or keeps its database in memory.

use crate::{BuildPlan, paths::file_name};

/// Whether the app with these `sources` stores rows in a file. It is known to have a driver.
pub(super) fn writes_file(sources: &[(String, String)], plan: &BuildPlan) -> bool {
    // Nothing can be told about a jar.
    if sources.is_empty() {
        return true;
    }
    let running = sources.iter().filter(|(path, _)| !is_unused_tool(path, sources, plan));
    let lines = running.flat_map(|(_, text)| text.lines()).filter(|line| !pattern!(r"^\s*(?:#|//)").is_match(line));
    let code = lines.collect::<Vec<_>>().join("\n");
    may_open_for_writing(&code) && stores_rows(&code)
}

/// Whether the file is a script such as `build_db.py`, which no command starts and no other code imports.
fn is_unused_tool(path: &str, sources: &[(String, String)], plan: &BuildPlan) -> bool {
    let tool = pattern!(
        r"(?x)(?:^|/)(?:scripts?|tools|seeds?|migrations?)/
        | (?:^|/)(?:build|make|create|seed|import|load|init|generate|populate|convert|migrate|test|conftest)[\w-]*\.\w+$"
    );
    if !tool.is_match(path) {
        return false;
    }
    let stem = file_name(path).split('.').next().unwrap_or_default();
    let names_it = |text: &str| text.split(|c: char| !c.is_alphanumeric() && !"_-".contains(c)).any(|it| it == stem);
    let imports_it =
        |text: &str| pattern!(r"\b(?:import|from|require|mod)\b.*").find_iter(text).any(|it| names_it(it.as_str()));
    // The files of a Go package need no import.
    let is_compiled_in = path.ends_with(".go") && !pattern!(r"(?:^|/)(?:scripts?|tools)/").is_match(path);
    let entry = plan.app.as_ref().and_then(|app| app.entry.as_deref());
    !is_compiled_in
        && !plan.command().into_iter().chain(entry).any(names_it)
        && !sources.iter().any(|(other, text)| !tool.is_match(other) && imports_it(text))
}

fn may_open_for_writing(code: &str) -> bool {
    let names_file =
        |text: &str| pattern!(r#"\.(?:db3?|sqlite3?)["'`?]"#).is_match(&text.replace("backends.sqlite3", ""));
    let memory = pattern!(r#":memory:|mode=memory|open_in_memory|sqlite(?:\+\w+)?://["']"#);
    let read_only = pattern!(r"(?i)mode=ro\b|immutable=(?:1|true)|read_?only\W{1,4}true|OPEN_READ_?ONLY");
    if memory.is_match(code) && !names_file(code) {
        return false;
    }
    // A call or a setting, with the lines that continue it.
    let opening = pattern!(
        r#"(?x)(?: sqlite3?\.connect\( | \bnew\x20(?:\w+\.)?Database(?:Sync)?\( | \bSqliteDatabase\( | \bbackends\.sqlite3
               | \.(?:Open|Connect)\("sqlite | \bsqlite\.Open\( | \bConnection::open | \bjdbc:sqlite: | \bsqlite(?:\+\w+)?://
            ) (?:(?:.*[,(\[{])?\n){0,3} .*"#
    );
    let is_harmless = |text: &str| read_only.is_match(text) || memory.is_match(text) && !names_file(text);
    let mut openings = opening.find_iter(code).peekable();
    openings.peek().is_none() || !openings.all(|found| is_harmless(found.as_str()))
}

fn stores_rows(code: &str) -> bool {
    let statement = pattern!(
        r#"(?i)\b(?:insert(?:\s+or\s+\w+)?|replace)\s+into\s|\bupdate\s+\S+\s+set\s|\bdelete\s+from\s|\.to_sql\("#
    );
    // These store sessions, users or content without a line of the app's code.
    let library = pattern!(
        r"django\.contrib\.(?:sessions|auth|admin)\b|\bmodels\.Model\b|connect-sqlite3|sqlite3-session-store|@payloadcms/|\b(?:Jpa|Crud)Repository\b"
    );
    let mapper = pattern!(
        r"(?i)sqlalchemy|sqlmodel|peewee|tortoise|fasthtml|fastlite|sqlite_utils|prisma|sequelize|typeorm|drizzle|knex|kysely|mikro-orm|gorm|entgo|diesel|sea_orm|\.persistence\."
    );
    let change = pattern!(
        r"(?i)\.(?:commit|save|create|insert|upsert|update|persist)(?:_?(?:many|into|all))?\(|\binsert_into\("
    );
    statement.is_match(code) || library.is_match(code) || mapper.is_match(code) && change.is_match(code)
}
