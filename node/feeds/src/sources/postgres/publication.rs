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
pub(super) async fn apply(session: &Session) -> Result<(), Error> {
    let exists = exists(session).await?;
    let Publication::Managed { tables, operations } = &session.config.publication else {
        return if exists { Ok(()) } else { Err(missing(session)) };
    };
    let (name, tables) = (quote(session.publication()), resolve(session, tables).await?.join(", "));
    let mut options = format!("publish = '{}', publish_via_partition_root = true", operations.join(", "));
    if session.version >= GENERATED_COLUMNS_VERSION {
        options = format!("{options}, {GENERATED_COLUMNS}");
    }
    let statement = if exists {
        format!("ALTER PUBLICATION {name} SET TABLE {tables}; ALTER PUBLICATION {name} SET ({options})")
    } else {
        format!("CREATE PUBLICATION {name} FOR TABLE {tables} WITH ({options})")
    };
    change(session, &statement, "COMMIT").await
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
