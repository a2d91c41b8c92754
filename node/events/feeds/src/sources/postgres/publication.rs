//! The publication, which selects a feed's tables and operations.

use super::{
    config::Publication,
    identity,
    session::{Error, Session, quote},
};

/// From this version on, a publication that omits generated columns of a replica identity makes writes fail.
const GENERATED_COLUMNS_VERSION: i32 = 180_000;
const GENERATED_COLUMNS: &str = "publish_generated_columns = stored";

/// Creates or changes a managed publication, or checks that the user's exists. After an error the session is unusable.
///
/// A table that `previous` listed too and that the publication has lost stays out of it, so that the stream reports the
/// gap.
pub(super) async fn apply(session: &Session, previous: &[String]) -> Result<(), Error> {
    let exists = exists(session).await?;
    let Publication::Managed { tables, operations } = &session.config.publication else {
        return if exists { Ok(()) } else { Err(missing(session)) };
    };
    let (name, listed) = (quote(session.publication()), resolve(session, tables).await?.join(", "));
    let lost = resolve(session, &lost(session, tables, previous).await?).await?.join(", ");
    let mut options = format!("publish = '{}', publish_via_partition_root = true", operations.join(", "));
    if session.version >= GENERATED_COLUMNS_VERSION {
        options = format!("{options}, {GENERATED_COLUMNS}");
    }
    let statement = if exists {
        format!("ALTER PUBLICATION {name} SET TABLE {listed}; ALTER PUBLICATION {name} SET ({options})")
    } else {
        format!("CREATE PUBLICATION {name} FOR TABLE {listed} WITH ({options})")
    };
    let omit = if lost.is_empty() { String::new() } else { format!("ALTER PUBLICATION {name} DROP TABLE {lost};") };
    change(session, &statement, &format!("{omit} COMMIT")).await
}

/// Those of `tables` that `previous` names too, in any spelling, and that the existing publication lacks.
async fn lost(session: &Session, tables: &[String], previous: &[String]) -> Result<Vec<String>, Error> {
    let sql = "SELECT name FROM pg_publication p, unnest($2::text[]) AS name
               WHERE pubname = $1 AND to_regclass(name) IN (SELECT to_regclass(old) FROM unnest($3::text[]) AS old)
               AND NOT EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = to_regclass(name))";
    let rows = session.client.query(sql, &[&session.name, &tables, &previous]).await;
    Ok(rows.map_err(Error::during("look up the tables"))?.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?)
}

/// Adds the option for generated columns to a managed publication that was created without it.
pub(super) async fn upgrade(session: &Session) -> Result<(), Error> {
    if session.version < GENERATED_COLUMNS_VERSION || matches!(session.config.publication, Publication::Existing(_)) {
        return Ok(());
    }
    let sql = "SELECT FROM pg_publication WHERE pubname = $1 AND pubgencols <> 's'";
    if session.client.query_opt(sql, &[&session.name]).await?.is_some() {
        let statement = format!("ALTER PUBLICATION {} SET ({GENERATED_COLUMNS})", quote(&session.name));
        session.client.batch_execute(&statement).await.map_err(Error::during("publish generated columns"))?;
    }
    Ok(())
}

/// Fails if [`add`] would, and changes nothing.
pub(super) async fn check_add(session: &Session, tables: &[String]) -> Result<(), Error> {
    change(session, &add_statement(session, tables).await?, "ROLLBACK").await
}

/// Adds `tables` to a managed publication.
pub(super) async fn add(session: &Session, tables: &[String]) -> Result<(), Error> {
    change(session, &add_statement(session, tables).await?, "COMMIT").await
}

async fn add_statement(session: &Session, tables: &[String]) -> Result<String, Error> {
    Ok(format!("ALTER PUBLICATION {} ADD TABLE {}", quote(&session.name), resolve(session, tables).await?.join(", ")))
}

/// Runs `statement` in one transaction with the check, so that a rejected publication never affects the user's writes.
/// An error ends the session, which rolls it back.
async fn change(session: &Session, statement: &str, end: &str) -> Result<(), Error> {
    let sql = format!("BEGIN; SET LOCAL statement_timeout = '15s'; {statement}");
    session.client.batch_execute(&sql).await.map_err(Error::during("publish the tables"))?;
    identity::check(session).await?;
    Ok(session.client.batch_execute(end).await?)
}

/// Drops a managed publication if it exists.
pub(super) async fn drop(session: &Session) -> Result<(), Error> {
    if let Publication::Managed { .. } = session.config.publication {
        let statement = format!("DROP PUBLICATION IF EXISTS {}", quote(session.publication()));
        session.client.batch_execute(&statement).await.map_err(Error::during("drop the publication"))?;
    }
    Ok(())
}

pub(super) async fn exists(session: &Session) -> Result<bool, Error> {
    let sql = "SELECT FROM pg_publication WHERE pubname = $1";
    Ok(session.client.query_opt(sql, &[&session.publication()]).await?.is_some())
}

pub(super) fn missing(session: &Session) -> Error {
    Error::Other(format!("publication {} does not exist", quote(session.publication())))
}

/// The quoted, schema-qualified names of `tables`. The user's text reaches the server only as a parameter.
async fn resolve(session: &Session, tables: &[String]) -> Result<Vec<String>, Error> {
    let sql = "SELECT nspname::text, relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
               WHERE c.oid = to_regclass($1)";
    let statement = session.client.prepare(sql).await?;
    let mut names = Vec::new();
    for table in tables {
        let found = session.client.query_opt(&statement, &[table]).await;
        let row = found.map_err(Error::during(format!("look up table {table}")))?;
        let row = row.ok_or_else(|| Error::Other(format!("table {table} does not exist")))?;
        names.push(format!("{}.{}", quote(row.try_get(0)?), quote(row.try_get(1)?)));
    }
    Ok(names)
}
