//! Turns the `pgoutput` messages of one read into events, skipping those that the position covers.

use std::{collections::HashMap, sync::Arc};

use pg_walstream::{ColumnData, LogicalReplicationMessage as Message, LogicalReplicationParser, TupleData};
use protocol::{
    json::{Members, ObjectWriter},
    ordering::{MAX_KEY_BYTES, shortened},
};
use tokio_postgres::types::{PgLsn, Type};

use super::{keys::key_columns, progress::Progress, values::Format};
use crate::source::{Event, MAX_PAYLOAD};

/// 2000-01-01 in Unix microseconds.
const POSTGRES_EPOCH_US: i64 = 946_684_800_000_000;
/// `REPLICA IDENTITY FULL` in a relation message.
const FULL_IDENTITY: u8 = b'f';

pub(super) struct Decoder {
    parser: LogicalReplicationParser,
    tables: HashMap<u32, Table>,
    /// The column names of primary keys, by the table's OID.
    primary_keys: HashMap<u32, Vec<String>>,
    /// The formats of user-defined types, by OID.
    formats: HashMap<u32, Format>,
    /// The table of the previous message, if that described one without a full replica identity.
    just_described: Option<u32>,
    transaction: Option<Transaction>,
    progress: Progress,
}

struct Table {
    schema: Arc<str>,
    name: Arc<str>,
    columns: Vec<Column>,
    /// See [`key_columns`].
    key_columns: Vec<usize>,
    /// A partition logs only a key, and the server sends null for its other columns even if the table's identity is full.
    has_key_only_partition: bool,
}

struct Column {
    name: Arc<str>,
    format: Format,
    is_key: bool,
}

struct Transaction {
    /// The commit LSN, and the number of changes seen.
    progress: Progress,
    xid: u32,
    commit_time: String,
}

struct Change {
    operation: &'static str,
    table: u32,
    new: Option<TupleData>,
    old: Option<TupleData>,
    /// The server sends null for the other columns of `old`.
    old_is_key: bool,
}

impl Change {
    fn new(operation: &'static str, table: u32) -> Self {
        Self { operation, table, new: None, old: None, old_is_key: false }
    }
}

impl Decoder {
    pub(super) fn after(progress: Progress) -> Self {
        let parser = LogicalReplicationParser::with_protocol_version(1);
        Self {
            parser,
            tables: HashMap::new(),
            primary_keys: HashMap::new(),
            formats: HashMap::new(),
            just_described: None,
            transaction: None,
            progress,
        }
    }

    /// Call it before decoding the message `relation`. Otherwise, that table's events have no keys.
    pub(super) fn set_primary_key(&mut self, relation: &[u8], columns: Vec<String>) {
        self.primary_keys.extend(table_id(relation).map(|table| (table, columns)));
    }

    /// The position after the messages decoded so far.
    pub(super) fn progress(&self) -> Progress {
        self.progress
    }

    /// The new events in `data`, each with the position after it. `length` exceeds that of `data` if the server cut the
    /// message off.
    ///
    /// # Errors
    /// If transaction boundaries are invalid, so that no position can be computed.
    pub(super) fn decode(&mut self, data: &[u8], length: usize) -> Result<Vec<(Event, Progress)>, String> {
        let mut events = Vec::new();
        for change in self.changes(data, length)? {
            let transaction = self.transaction.as_mut().ok_or("the server sent a change outside a transaction")?;
            let index = transaction.progress.changes;
            transaction.progress.changes += 1;
            if transaction.progress <= self.progress {
                continue;
            }
            self.progress = transaction.progress;
            let (table, change) = match change {
                Ok(change) => (self.tables.get(&change.table), Ok(change)),
                Err(cause) => (table_id(data).and_then(|id| self.tables.get(&id)), Err(cause)),
            };
            let event =
                change.and_then(|change| fire(&change, table.ok_or("its table is unknown")?, transaction, index));
            let event = event.unwrap_or_else(|cause| {
                let table = table.map(|table| format!(" to {}.{}", table.schema, table.name)).unwrap_or_default();
                let lsn = PgLsn::from(transaction.progress.lsn);
                Event::Failed(format!("skipped change {index}{table} of the transaction at LSN {lsn}: {cause}"))
            });
            events.push((event, self.progress));
        }
        Ok(events)
    }

    /// Records what a message says about transactions, tables and types, and returns its changes.
    fn changes(&mut self, data: &[u8], length: usize) -> Result<Vec<Result<Change, String>>, String> {
        let parsed = if length > data.len() {
            Err(too_large(length))
        } else {
            self.parser.parse_wal_message(data).map_err(|error| error.to_string())
        };
        let message = match (parsed, data.first()) {
            (Ok(parsed), _) => parsed.message,
            (Err(cause), Some(b'I' | b'U' | b'D' | b'T')) => return Ok(vec![Err(cause)]),
            // A name is not UTF-8. The table's changes then fail one by one.
            (Err(_), Some(b'R')) => {
                self.tables.remove(&table_id(data).unwrap_or_default());
                return Ok(Vec::new());
            }
            (Err(_), Some(b'Y' | b'O')) => return Ok(Vec::new()),
            (Err(cause), _) => return Err(format!("the server sent an invalid pgoutput message: {cause}")),
        };
        self.note_partition(data);
        let mut changes = Vec::new();
        match message {
            Message::Begin { final_lsn, timestamp, xid } => {
                let time = jiff::Timestamp::from_microsecond(timestamp.saturating_add(POSTGRES_EPOCH_US));
                let commit_time = time.unwrap_or_default().to_string();
                self.transaction = Some(Transaction { progress: Progress::at(final_lsn), xid, commit_time });
            }
            Message::Commit { end_lsn, .. } => {
                self.transaction = None;
                self.progress = self.progress.max(Progress::at(end_lsn));
            }
            // For a domain, the name is that of its base type.
            Message::Type { type_id, namespace, type_name } => {
                let format = if namespace.is_empty() { Format::built_in(&type_name) } else { Format::user(&type_name) };
                self.formats.insert(type_id, format);
            }
            Message::Relation { relation_id, namespace, relation_name, replica_identity, columns } => {
                let primary_key = self.primary_keys.get(&relation_id);
                let key_columns = primary_key.map_or_else(Vec::new, |key| key_columns(replica_identity, &columns, key));
                let columns = columns.into_iter().map(|column| Column {
                    format: self.format(column.type_id),
                    is_key: column.is_key(),
                    name: column.name,
                });
                let table = Table {
                    schema: namespace,
                    name: relation_name,
                    columns: columns.collect(),
                    key_columns,
                    // The server describes the table again before the first change of each partition.
                    has_key_only_partition: self.tables.get(&relation_id).is_some_and(|it| it.has_key_only_partition),
                };
                self.tables.insert(relation_id, table);
                self.just_described = (replica_identity != FULL_IDENTITY).then_some(relation_id);
            }
            Message::Insert { relation_id, tuple } => {
                changes.push(Ok(Change { new: Some(tuple), ..Change::new("insert", relation_id) }));
            }
            Message::Update { relation_id, old_tuple: old, new_tuple, key_type } => {
                let (new, old_is_key) = (Some(new_tuple), key_type == Some('K'));
                changes.push(Ok(Change { new, old, old_is_key, ..Change::new("update", relation_id) }));
            }
            Message::Delete { relation_id, old_tuple, key_type } => {
                let (old, old_is_key) = (Some(old_tuple), key_type == 'K');
                changes.push(Ok(Change { old, old_is_key, ..Change::new("delete", relation_id) }));
            }
            Message::Truncate { relation_ids, .. } => {
                changes.extend(relation_ids.into_iter().map(|table| Ok(Change::new("truncate", table))));
            }
            _ => {}
        }
        Ok(changes)
    }

    /// A change names the published table. Only the first change of a partition reveals that partition, whose description
    /// comes directly before it.
    fn note_partition(&mut self, message: &[u8]) {
        if let Some(partition) = self.just_described.take()
            && matches!(message.first(), Some(b'I' | b'U' | b'D'))
            && let Some(root) = table_id(message).filter(|id| *id != partition)
            && let Some(root) = self.tables.get_mut(&root)
        {
            root.has_key_only_partition = true;
        }
    }

    fn format(&self, type_id: u32) -> Format {
        match Type::from_oid(type_id) {
            Some(built_in) => Format::built_in(built_in.name()),
            None => self.formats.get(&type_id).copied().unwrap_or_default(),
        }
    }
}

/// Row and relation messages have the table's OID after their type byte.
fn table_id(data: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(data.get(1..5)?.try_into().ok()?))
}

fn too_large(bytes: usize) -> String {
    format!("it has {bytes} bytes, and a payload may have {MAX_PAYLOAD}")
}

fn fire(change: &Change, table: &Table, transaction: &Transaction, index: u64) -> Result<Event, String> {
    if [&change.new, &change.old].into_iter().flatten().any(|row| row.columns.len() != table.columns.len()) {
        return Err("its columns differ from the table's".into());
    }
    let mut payload = ObjectWriter::new(String::new());
    payload.string("operation", change.operation);
    payload.string("schema", &table.schema);
    payload.string("table", &table.name);
    let old_row = change.old.as_ref().filter(|row| !change.old_is_key || has_key(table, row));
    if old_row.is_none() && change.old.is_some() && change.new.is_none() {
        return Err("its partition does not log the table's key; give both the same replica identity".into());
    }
    let old = |at: usize| {
        let value = old_row?.columns.get(at)?;
        let is_logged = match change.old_is_key {
            true => table.columns[at].is_key,
            false => !(table.has_key_only_partition && value.is_null()),
        };
        (is_logged && !value.is_unchanged()).then_some(value)
    };
    let mut keys: Vec<Option<String>> = Vec::new();
    if let Some(row) = &change.new {
        // The log omits a large (TOAST) value that an update did not change, unless the old row has it.
        let new = |at: usize| row.columns.get(at).filter(|value| !value.is_unchanged()).or_else(|| old(at));
        payload.raw("new", &object(table, new)?);
        keys.push(row_key(table, new));
        let columns = table.columns.iter().enumerate();
        let unchanged: Vec<&str> = columns.filter(|(at, _)| new(*at).is_none()).map(|(_, c)| &*c.name).collect();
        if !unchanged.is_empty() {
            payload.raw("unchanged", &serde_json::json!(unchanged).to_string());
        }
    }
    if old_row.is_some() {
        payload.raw("old", &object(table, old)?);
        keys.push(row_key(table, old));
    }
    payload.string("lsn", &PgLsn::from(transaction.progress.lsn).to_string());
    payload.raw("index", &index.to_string());
    payload.raw("xid", &transaction.xid.to_string());
    payload.string("commitTime", &transaction.commit_time);
    let payload = payload.into_json();
    if payload.as_str().len() > MAX_PAYLOAD {
        return Err(too_large(payload.as_str().len()));
    }
    // A JSON column can be nested deeper than an action's arguments may be.
    Members::parse(payload.as_str()).map_err(|error| error.to_string())?;
    keys.dedup();
    let keys: Vec<String> = keys.into_iter().collect::<Option<_>>().unwrap_or_default();
    Ok(if keys.is_empty() { Event::Fire(payload) } else { Event::KeyedFire(payload, keys) })
}

/// Whether `row` has the table's replica identity. Its columns cannot be null, so a null is one that was not logged.
fn has_key(table: &Table, row: &TupleData) -> bool {
    let mut key = table.columns.iter().zip(&row.columns).filter(|(column, _)| column.is_key).peekable();
    key.peek().is_some() && key.all(|(_, value)| !value.is_null())
}

/// The texts of the row's key columns, separated by commas. `None` unless it has them all.
fn row_key<'a>(table: &Table, value: impl Fn(usize) -> Option<&'a ColumnData>) -> Option<String> {
    let texts: Vec<_> = table.key_columns.iter().map(|at| value(*at)?.as_str()).collect::<Option<_>>()?;
    (!texts.is_empty()).then(|| shortened(&texts.join(","), MAX_KEY_BYTES))
}

/// The columns for whose index `value` has one, as a JSON object.
fn object<'a>(table: &Table, value: impl Fn(usize) -> Option<&'a ColumnData>) -> Result<String, String> {
    let mut row = ObjectWriter::new(String::new());
    for (at, column) in table.columns.iter().enumerate() {
        match value(at) {
            None => {}
            Some(value) if value.is_null() => row.raw(&column.name, "null"),
            Some(value) => {
                let text = value.as_str().ok_or_else(|| format!("column {} is not UTF-8", column.name))?;
                column.format.write(&text, row.value(&column.name));
            }
        }
    }
    Ok(row.finish())
}

#[cfg(test)]
mod tests;
