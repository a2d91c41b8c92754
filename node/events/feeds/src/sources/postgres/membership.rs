//! Notices listed tables that the feed's publication lacks. A publication holds OIDs, so it loses a replaced table.

use std::{collections::HashMap, time::Duration};

use tokio::time::Instant;
use tokio_postgres::types::Type;

use super::{
    config::Publication,
    session::{Error, Session},
};

/// UPDATE removes a table from the publication shortly before it ends the stream that still lists the table.
const UPDATE_GRACE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Membership {
    /// The OID that each name had when it was last seen in the publication.
    published: HashMap<String, u32>,
    incomplete_since: Option<Instant>,
    was_complete: bool,
}

impl Membership {
    /// The listed tables that exist and must be published again.
    pub(super) async fn lost(&mut self, session: &Session, log_has_grown: bool) -> Result<Vec<String>, Error> {
        let Publication::Managed { tables, .. } = &session.config.publication else { return Ok(Vec::new()) };
        if self.was_complete && !log_has_grown {
            return Ok(Vec::new());
        }
        let sql = "SELECT name, id, EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = id)
                   FROM pg_publication p, unnest($2) AS name, LATERAL (SELECT to_regclass(name)::oid AS id) AS found
                   WHERE pubname = $1 AND id IS NOT NULL";
        let rows = session.client.query_typed(sql, &[(&session.name, Type::NAME), (tables, Type::TEXT_ARRAY)]).await;
        let (mut lost, mut is_replaced) = (Vec::new(), false);
        for row in rows.map_err(Error::during("look up the tables"))? {
            let (name, id): (String, u32) = (row.try_get(0)?, row.try_get(1)?);
            if row.try_get(2)? {
                self.published.insert(name, id);
            } else {
                is_replaced |= self.published.get(&name).is_some_and(|known| *known != id);
                lost.push(name);
            }
        }
        self.was_complete = lost.is_empty();
        if self.was_complete {
            self.incomplete_since = None;
        } else if !is_replaced && self.incomplete_since.get_or_insert_with(Instant::now).elapsed() < UPDATE_GRACE {
            lost.clear();
        }
        Ok(lost)
    }
}
