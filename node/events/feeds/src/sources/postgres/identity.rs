//! Refuses replica identities with which a publication would break the user's writes or fire false rows.

use super::session::{Error, Session};

/// How many `ALTER TABLE` statements an error lists.
const MAX_STATEMENTS: usize = 20;

/// Defines `members`: each table whose updates or deletes publication `$1` has, under the name of `root`. `key` has the
/// columns of the replica identity's index, and is null if there is none.
const MEMBERS: &str = "
    WITH roots AS (
        SELECT c.oid AS root FROM pg_publication p JOIN pg_publication_tables t USING (pubname)
        JOIN pg_namespace n ON nspname = schemaname JOIN pg_class c ON relnamespace = n.oid AND relname = tablename
        WHERE pubname = $1 AND (pubupdate OR pubdelete)
    ), members AS (
        SELECT root, id, relkind = 'r' AS has_rows, relreplident = 'f' AS is_full, (
            SELECT array_agg(attname) FROM pg_index JOIN pg_attribute ON attrelid = id
            AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1])
            WHERE indrelid = id AND indisvalid AND indimmediate
            AND (relreplident = 'd' AND indisprimary OR relreplident = 'i' AND indisreplident)
        ) AS key
        FROM roots, LATERAL (SELECT root AS id UNION SELECT relid::oid FROM pg_partition_tree(root)) AS tree
        JOIN pg_class c ON c.oid = id
    )";

/// For a publication that the feed has changed but not committed.
pub(super) async fn check(session: &Session) -> Result<(), Error> {
    check_present(session).await?;
    check_virtual_columns(session).await?;
    check_partitions(session).await
}

/// PostgreSQL rejects the updates and deletes of a published table that has no replica identity.
async fn check_present(session: &Session) -> Result<(), Error> {
    let query = "SELECT id::regclass::text, root FROM members WHERE has_rows AND NOT is_full AND key IS NULL";
    let Some(row) = first(session, query).await? else { return Ok(()) };
    let (table, statements): (&str, _) = (row.try_get(0)?, make_full(session, row.try_get(1)?).await?);
    Err(Error::Other(format!(
        "table {table} has no replica identity, so publishing it would make its updates and deletes fail: add a \
         primary key, run {statements}, or set operations to insert"
    )))
}

/// It also rejects them if the identity has a column that cannot be published.
async fn check_virtual_columns(session: &Session) -> Result<(), Error> {
    let query = "SELECT id::regclass::text, quote_ident(attname) FROM members JOIN pg_attribute ON attrelid = id
                 WHERE has_rows AND is_full AND attgenerated = 'v' AND NOT attisdropped";
    let Some(row) = first(session, query).await? else { return Ok(()) };
    let (table, column): (&str, &str) = (row.try_get(0)?, row.try_get(1)?);
    Err(Error::Other(format!(
        "table {table} has REPLICA IDENTITY FULL and the virtual generated column {column}, so publishing it would \
         make its updates and deletes fail: use a primary key with REPLICA IDENTITY DEFAULT, make the column STORED, \
         or set operations to insert"
    )))
}

/// The server logs an old row with the partition's identity, but labels it with the root's.
pub(super) async fn check_partitions(session: &Session) -> Result<(), Error> {
    let query = "SELECT part.id::regclass::text, top.id::regclass::text, top.id
                 FROM members part JOIN members top ON top.id = part.root AND top.id = top.root
                 WHERE part.has_rows AND (part.is_full OR part.key IS NOT NULL) AND NOT CASE
                     WHEN top.is_full THEN part.is_full
                     ELSE top.key IS NOT NULL AND (part.is_full OR part.key @> top.key)
                 END";
    let Some(row) = first(session, query).await? else { return Ok(()) };
    let (partition, table): (&str, &str) = (row.try_get(0)?, row.try_get(1)?);
    let statements = make_full(session, row.try_get(2)?).await?;
    Err(Error::Other(format!(
        "table {table} and its partition {partition} have different replica identities, so updates and deletes would \
         fire with empty or false rows: give all the same primary key and REPLICA IDENTITY DEFAULT, or run {statements}"
    )))
}

async fn first(session: &Session, query: &str) -> Result<Option<tokio_postgres::Row>, Error> {
    let sql = format!("{MEMBERS} {query} ORDER BY 1, 2 LIMIT 1");
    session.client.query_opt(&sql, &[&session.publication()]).await.map_err(Error::during("check replica identities"))
}

/// The statements that give `root` and its partitions a full identity. `ALTER TABLE` does not reach partitions.
async fn make_full(session: &Session, root: u32) -> Result<String, Error> {
    let sql = format!(
        "SELECT format('ALTER TABLE %s REPLICA IDENTITY FULL', oid::regclass), count(*) OVER () FROM pg_class
         WHERE relreplident <> 'f'
         AND (oid = $1 OR relkind = 'r' AND oid IN (SELECT relid::oid FROM pg_partition_tree($1::oid)))
         ORDER BY oid <> $1, 1 LIMIT {MAX_STATEMENTS}"
    );
    let rows = session.client.query(&sql, &[&root]).await?;
    let statements = rows.iter().map(|row| row.try_get(0)).collect::<Result<Vec<&str>, _>>()?.join("; ");
    let total: i64 = rows.first().map_or(Ok(0), |row| row.try_get(1))?;
    Ok(match total.unsigned_abs() as usize - rows.len() {
        0 => statements,
        more => format!("{statements} and the same for {more} more partitions"),
    })
}
