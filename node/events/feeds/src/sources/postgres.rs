//! `postgres/changes`: row changes from a logical replication slot, exactly once.
//!
//! The slot is read with PostgreSQL's SQL functions rather than the streaming protocol. A session then holds the slot
//! only while the server decodes, so neither a paused owner nor backpressure occupies it, and the server can cut off an
//! oversized row before sending it.
//!
//! | module | job |
//! | --- | --- |
//! | `config` | the parameters |
//! | `session` | a connection, with TLS |
//! | `publication`, `slot` | the feed's two objects on the server |
//! | `identity` | replica identities that the feed refuses |
//! | `membership` | tables that the publication has lost |
//! | `stream` | the polling loop, gaps and batches |
//! | `progress` | the position |
//! | `decode`, `values` | `pgoutput` messages to events |
//! | `keys` | the ordering keys of events |

mod config;
mod decode;
mod identity;
mod keys;
mod membership;
mod progress;
mod publication;
mod session;
mod slot;
mod stream;
mod values;

use protocol::ordering::OrderingKeys;
use serde_json::Value;
use tokio_postgres::error::SqlState;
use whisp_base::task::boxed;

use self::{
    config::{Config, Publication},
    progress::Progress,
    session::{Error, Session},
    slot::Slot,
};
use crate::source::{
    Connector, Delivery, Dialect, Event, Feed, Invalid, Parameters, Position, Request, Sink, Source, SourceError,
};

/// In the configuration of an UPDATE, the `tables` that the feed had.
const PREVIOUS_TABLES: &str = "previousTables";

/// In the configuration of an update, asks only whether the server accepts a connection.
const ONLY_CONNECT: &str = "onlyConnect";

pub struct Postgres;

impl Postgres {
    /// The name of the slot of `feed`, and a feed whose update succeeds if a release could connect, and changes nothing.
    pub(crate) fn release_probe(mut feed: Feed) -> (String, Feed) {
        // A connector of release 0.7 ignores the request, and leaves a publication with the same tables as it is.
        feed.config[PREVIOUS_TABLES] = feed.config["tables"].clone();
        feed.config[ONLY_CONNECT] = true.into();
        (object_name(&feed), feed)
    }
}

impl Source for Postgres {
    fn name(&self) -> &'static str {
        "postgres"
    }

    fn actions(&self) -> &'static [&'static str] {
        &["postgres/changes"]
    }

    fn dialect(&self) -> Dialect {
        Dialect::Kafka
    }

    fn delivery(&self) -> Delivery {
        Delivery::Stream
    }

    fn connector(&self) -> Option<&'static dyn Connector> {
        Some(&Postgres)
    }

    fn configure(&self, request: &Request<'_>) -> Result<Value, Invalid> {
        let config = match request.current {
            None => Config::parse(request.parameters)?,
            Some(current) => Config::stored(current)?.updated(request.parameters)?,
        };
        Ok(config.to_parameters().into())
    }

    fn describe(&self, feed: &Feed, public_url: &str) -> Parameters {
        let mut shown = feed.config.as_object().cloned().unwrap_or_default();
        shown.remove("password");
        shown.extend(self.created(feed, public_url));
        shown
    }

    fn created(&self, feed: &Feed, _public_url: &str) -> Parameters {
        let name = Value::from(object_name(feed));
        let publication = feed.config.get("publication").unwrap_or(&name).clone();
        Parameters::from_iter([("slot".into(), name), ("publication".into(), publication)])
    }

    fn may_fill_server(&self) -> bool {
        true
    }

    fn add_previous(&self, config: &mut Value, previous: &Value) {
        config[PREVIOUS_TABLES] = previous["tables"].clone();
    }

    fn ordering_keys(&self, event: &Event) -> Option<OrderingKeys> {
        keys::ordering_keys(event)
    }

    fn secrets(&self, config: &Value) -> Vec<String> {
        super::credentials::values(self.name(), config)
    }
}

#[boxed]
impl Connector for Postgres {
    async fn prepare(&self, feed: &Feed) -> Result<Position, SourceError> {
        let session = Session::open(feed).await?;
        session.check_server().await?;
        // The slot decodes with the catalog of each change's time, so the publication must be the older of the two.
        publication::apply(&session, &[]).await?;
        if let Publication::Existing(_) = session.config.publication {
            identity::check_partitions(&session).await?;
        }
        match Slot(&session).create().await {
            Ok(lsn) => Ok(Progress::at(lsn).to_string()),
            Err(error) => {
                // The cause of the first failure is the useful one.
                let _ = publication::drop(&session).await;
                Err(error.into())
            }
        }
    }

    async fn update(&self, feed: &Feed, _position: &Position) -> Result<(), SourceError> {
        if feed.config[ONLY_CONNECT] == true {
            return open_for_release(feed).await.map(drop);
        }
        let previous: Vec<String> = serde_json::from_value(feed.config[PREVIOUS_TABLES].clone()).unwrap_or_default();
        Ok(publication::apply(&Session::open(feed).await?, &previous).await?)
    }

    async fn stream(&self, feed: &Feed, position: Position, sink: &mut dyn Sink) -> SourceError {
        let Err(error) = stream::run(feed, &position, sink).await;
        error.into()
    }

    async fn can_wait(&self, feed: &Feed) -> Result<bool, SourceError> {
        let session = Session::open(feed).await?;
        Ok(Slot(&session).is_bounded().await?)
    }

    async fn release(&self, feed: &Feed) -> Result<(), SourceError> {
        let Some(session) = open_for_release(feed).await? else { return Ok(()) };
        Slot(&session).drop().await?;
        Ok(publication::drop(&session).await?)
    }

    fn needs_release(&self) -> bool {
        true
    }
}

/// `None` if the database is gone, which has dropped its slots and publications.
async fn open_for_release(feed: &Feed) -> Result<Option<Session>, SourceError> {
    match Session::open(feed).await {
        Err(error) if error.is(&SqlState::INVALID_CATALOG_NAME) => Ok(None),
        session => Ok(Some(session?)),
    }
}

/// The name of the feed's slot, of its sessions, and of the publication that it creates.
fn object_name(feed: &Feed) -> String {
    format!("whisp_{}", feed.id)
}

impl From<Error> for SourceError {
    fn from(error: Error) -> Self {
        Self(error.to_string())
    }
}
