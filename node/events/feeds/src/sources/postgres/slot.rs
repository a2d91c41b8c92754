//! The replication slot, which makes the server retain the log that a feed has not committed.

use std::time::Duration;

use tokio_postgres::{
    RowStream,
    error::SqlState,
    types::{PgLsn, ToSql, Type},
};

use super::session::{Error, Session, quote};
use crate::source::MAX_PAYLOAD;

/// A read ends with the first transaction that reaches this many messages.
pub(super) const MESSAGES_PER_READ: i32 = 20_000;
pub(super) const MESSAGES_PER_FETCH: usize = 1_000;
/// Of a larger message, the server sends only the type and the table. Hexadecimal `bytea` shrinks in the payload.
const MAX_MESSAGE_BYTES: usize = 2 * MAX_PAYLOAD;

/// The first version whose standbys can keep a copy of a logical slot.
const FAILOVER_VERSION: i32 = 170_000;

const BUSY_RETRY: Duration = Duration::from_millis(100);
/// How often another session may be found using the slot before it is terminated.
const BUSY_ATTEMPTS: u32 = 20;

/// For a relation message, the columns of its table's primary key. The message itself marks only the replica identity.
const PRIMARY_KEY: &str = "
    CASE WHEN substring(data FOR 1) = 'R' THEN ARRAY(
        SELECT attname::text FROM pg_index JOIN pg_attribute ON attrelid = indrelid
        AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1])
        WHERE indisprimary AND indrelid = ('x' || encode(substring(data FROM 2 FOR 4), 'hex'))::bit(32)::int::oid
    ) END";

type Arguments<'a> = [(&'a (dyn ToSql + Sync), Type)];

#[derive(Clone, Copy)]
pub(super) struct Slot<'a>(pub &'a Session);

pub(super) struct State {
    /// The end of the server's durable log.
    pub end: u64,
    /// Transactions that committed before this point cannot be read again. `None` if the slot does not exist.
    pub confirmed: Option<u64>,
    pub is_invalidated: bool,
    pub has_publication: bool,
}

impl Slot<'_> {
    /// Creates the slot unless it exists, and returns the point from which it decodes.
    pub(super) async fn create(self) -> Result<u64, Error> {
        if let Some(confirmed) = self.state().await?.confirmed {
            return Ok(confirmed);
        }
        let sql = if self.0.version >= FAILOVER_VERSION {
            "SELECT lsn FROM pg_create_logical_replication_slot($1, 'pgoutput', failover => true)"
        } else {
            "SELECT lsn FROM pg_create_logical_replication_slot($1, 'pgoutput')"
        };
        match self.0.client.query_one(sql, &[&self.0.name]).await {
            Ok(row) => Ok(row.try_get::<_, PgLsn>(0)?.into()),
            Err(error) if error.code() == Some(&SqlState::QUERY_CANCELED) => {
                Err(Error::during("create a replication slot, which waits for all open write transactions")(error))
            }
            Err(error) => Err(Error::during("create a replication slot")(error)),
        }
    }

    pub(super) async fn state(self) -> Result<State, Error> {
        let sql = "SELECT pg_current_wal_flush_lsn(), confirmed_flush_lsn, coalesce(wal_status = 'lost', false),
                          EXISTS (SELECT FROM pg_publication WHERE pubname = $2)
                   FROM (SELECT) AS server LEFT JOIN pg_replication_slots ON slot_name = $1";
        let arguments: &Arguments = &[(&self.0.name, Type::NAME), (&self.0.publication(), Type::NAME)];
        let row = self.0.client.query_typed_one(sql, arguments).await?;
        Ok(State {
            end: row.try_get::<_, PgLsn>(0)?.into(),
            confirmed: row.try_get::<_, Option<PgLsn>>(1)?.map(u64::from),
            is_invalidated: row.try_get(2)?,
            has_publication: row.try_get(3)?,
        })
    }

    /// Whether the server invalidates the slot before its log grows beyond some size.
    pub(super) async fn is_bounded(self) -> Result<bool, Error> {
        let row = self.0.client.query_one("SELECT current_setting('max_slot_wal_keep_size') <> '-1'", &[]).await?;
        Ok(row.try_get(0)?)
    }

    /// Decodes whole transactions up to `end` into a cursor, without consuming them.
    ///
    /// `WITH HOLD` makes the server finish at once and spill to disk. While the feed waits for its sink, the session
    /// therefore holds neither the slot nor a snapshot that would block vacuum.
    pub(super) async fn open_cursor(self, end: u64) -> Result<(), Error> {
        let sql = format!(
            "DECLARE changes NO SCROLL CURSOR WITH HOLD FOR
             SELECT CASE WHEN length(data) > {MAX_MESSAGE_BYTES} THEN substring(data FOR 5) ELSE data END, length(data),
                    {PRIMARY_KEY}
             FROM pg_logical_slot_peek_binary_changes(
                 $1, $2, {MESSAGES_PER_READ}, 'proto_version', '1', 'publication_names', $3)"
        );
        let (end, publication) = (PgLsn::from(end), quote(self.0.publication()));
        let arguments: &Arguments = &[(&self.0.name, Type::NAME), (&end, Type::PG_LSN), (&publication, Type::TEXT)];
        self.execute(&sql, arguments).await.map_err(Error::during("read the replication slot"))
    }

    /// The cursor's next rows: a `pgoutput` message, possibly cut off, its full length, and [`PRIMARY_KEY`].
    pub(super) async fn fetch(self) -> Result<RowStream, Error> {
        let sql = format!("FETCH {MESSAGES_PER_FETCH} FROM changes");
        Ok(self.0.client.query_typed_raw(&sql, Vec::<(i32, Type)>::new()).await?)
    }

    pub(super) async fn close_cursor(self) -> Result<(), Error> {
        Ok(self.0.client.batch_execute("CLOSE changes").await?)
    }

    /// Lets the server discard the transactions that committed before `lsn`.
    pub(super) async fn advance(self, lsn: u64) -> Result<(), Error> {
        let arguments: &Arguments = &[(&self.0.name, Type::NAME), (&PgLsn::from(lsn), Type::PG_LSN)];
        let advanced = self.execute("SELECT FROM pg_replication_slot_advance($1, $2)", arguments).await;
        advanced.map_err(Error::during("advance the replication slot"))
    }

    /// Drops the slot if it exists.
    pub(super) async fn drop(self) -> Result<(), Error> {
        let sql = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1";
        self.execute(sql, &[(&self.0.name, Type::NAME)]).await.map_err(Error::during("drop the replication slot"))
    }

    /// Runs a statement that needs the slot exclusively. The server may still be decoding for a former owner.
    async fn execute(self, sql: &str, arguments: &Arguments<'_>) -> Result<(), tokio_postgres::Error> {
        let client = &self.0.client;
        let mut attempts = 0;
        loop {
            attempts += 1;
            match client.execute_typed(sql, arguments).await {
                Err(error) if error.code() == Some(&SqlState::OBJECT_IN_USE) && attempts < 2 * BUSY_ATTEMPTS => {}
                outcome => return outcome.map(drop),
            }
            if attempts == BUSY_ATTEMPTS {
                let terminate =
                    "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1";
                client.execute(terminate, &[&self.0.name]).await?;
            }
            tokio::time::sleep(BUSY_RETRY).await;
        }
    }
}
