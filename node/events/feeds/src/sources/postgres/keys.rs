//! The ordering keys of changes. A change whose row cannot be identified holds its whole table, which is always safe.

use pg_walstream::ColumnInfo;
use protocol::ordering::OrderingKeys;
use serde::Deserialize;

use crate::source::Event;

/// Values of `pg_class.relreplident`.
const IDENTITY_DEFAULT: u8 = b'd';
const IDENTITY_INDEX: u8 = b'i';

#[derive(Deserialize)]
struct Origin {
    schema: String,
    table: String,
}

/// The keys `schema.table/key` of the changed row, or `schema.table`.
pub(super) fn ordering_keys(event: &Event) -> Option<OrderingKeys> {
    let Origin { schema, table } = event.payload()?.read().ok()?;
    let rows: Vec<&str> = match event {
        Event::KeyedFire(_, keys) => keys.iter().map(String::as_str).collect(),
        _ => Vec::new(),
    };
    Some(OrderingKeys::in_group(&format!("{schema}.{table}"), &rows))
}

/// The indexes of the published `columns` that identify a row in every kind of change, if there are such columns.
/// `primary_key` is from the current catalog, while `identity` and `columns` are as of the change.
pub(super) fn key_columns(identity: u8, columns: &[ColumnInfo], primary_key: &[String]) -> Vec<usize> {
    let indexes = || 0..columns.len();
    let in_identity: Vec<usize> = indexes().filter(|at| columns[*at].is_key()).collect();
    let identity_is_key = identity == IDENTITY_DEFAULT || (identity == IDENTITY_INDEX && primary_key.is_empty());
    if identity_is_key && !in_identity.is_empty() {
        return in_identity;
    }
    // Old rows have only the identity's columns. A table without an identity publishes no old rows.
    let is_always_sent = |at: &usize| in_identity.is_empty() || columns[*at].is_key();
    let is_primary = |at: &usize| primary_key.iter().any(|name| **name == *columns[*at].name);
    let found: Vec<usize> = indexes().filter(is_primary).filter(is_always_sent).collect();
    if found.len() == primary_key.len() { found } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_identified_by_a_key_that_every_change_has() {
        let key = |identity: u8, flags: [u8; 3], primary_key: &[&str]| {
            let column = |(flag, name): (u8, &str)| ColumnInfo::new(flag, name.into(), 25, -1);
            let columns: Vec<ColumnInfo> = flags.into_iter().zip(["a", "b", "c"]).map(column).collect();
            let primary_key: Vec<String> = primary_key.iter().copied().map(str::to_owned).collect();
            key_columns(identity, &columns, &primary_key)
        };
        assert_eq!(key(b'd', [0, 1, 0], &["renamed since"]), [1]);
        assert_eq!(key(b'f', [1, 1, 1], &["c", "a"]), [0, 2]);
        assert_eq!(key(b'i', [1, 1, 0], &["a"]), [0]);
        assert_eq!(key(b'i', [0, 1, 0], &[]), [1]);
        assert_eq!(key(b'n', [0, 0, 0], &["a"]), [0]);
        assert!(key(b'i', [0, 1, 0], &["a"]).is_empty());
        assert!(key(b'f', [1, 1, 1], &[]).is_empty());
        assert!(key(b'd', [0, 0, 0], &["a", "unpublished"]).is_empty());
    }
}
