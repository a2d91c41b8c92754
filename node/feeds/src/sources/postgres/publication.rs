//! The publication, which selects a feed's tables and operations.

use super::{
    config::Publication,
    session::{Error, Session, quote},
};

/// A published table, partition or child that has no replica identity. PostgreSQL would reject its updates and deletes.
const WITHOUT_REPLICA_IDENTITY: &str = "
    WITH RECURSIVE published(id) AS (
        SELECT prrelid FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid
        WHERE pubname = $1 AND (pubupdate OR pubdelete)
        UNION SELECT inhrelid FROM pg_inherits JOIN published ON inhparent = id
    )
    SELECT id::regclass::text FROM published JOIN pg_class c ON c.oid = id
    WHERE relkind = 'r' AND relreplident <> 'f' AND NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = id AND indisvalid AND indimmediate
        AND (relreplident = 'd' AND indisprimary OR relreplident = 'i' AND indisreplident)
    )
    ORDER BY 1 LIMIT 1";

/// Creates or changes a managed publication, or checks that the user's exists. After an error the session is unusable.
pub(super) async fn apply(session: &Session) -> Result<(), Error> {
    let exists = exists(session).await?;
    let Publication::Managed { tables, operations } = &session.config.publication else {
        return if exists { Ok(()) } else { Err(missing(session)) };
    };
    let (name, tables) = (quote(session.publication()), resolve(session, tables).await?.join(", "));
    let options = format!("(publish = '{}', publish_via_partition_root = true)", operations.join(", "));
    let statement = if exists {
        format!("ALTER PUBLICATION {name} SET TABLE {tables}; ALTER PUBLICATION {name} SET {options}")
    } else {
        format!("CREATE PUBLICATION {name} FOR TABLE {tables} WITH {options}")
    };
    // One transaction with the check, so that a rejected publication never affects the user's writes. An error ends the
    // session, which rolls it back.
    let client = &session.client;
    client.batch_execute(&format!("BEGIN; {statement}")).await.map_err(Error::during("publish the tables"))?;
    if let Some(row) = client.query_opt(WITHOUT_REPLICA_IDENTITY, &[&session.publication()]).await? {
        let table: &str = row.try_get(0)?;
        return Err(Error::Other(format!(
            "table {table} has no replica identity, so publishing it would make its updates and deletes fail: add a \
             primary key, run ALTER TABLE {table} REPLICA IDENTITY FULL, or set operations to insert"
        )));
    }
    Ok(client.batch_execute("COMMIT").await?)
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
