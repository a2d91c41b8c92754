//! `cloudant/changes`: the changes feed of a CouchDB or Cloudant database, at least once.
//!
//! The position is the server's opaque sequence. A server may repeat changes after it, for example when another replica
//! of a shard answers.
//!
//! | module | job |
//! | --- | --- |
//! | `account`, `client` | address, credentials and requests; shared with the package's actions |
//! | `config` | the feed's parameters |
//! | `changes` | long polling and batches |
//!
//! Source: apache/openwhisk-package-cloudant `actions/event-actions/changesWebAction.js`, `provider/lib/utils.js`.

mod account;
mod changes;
mod client;
mod config;

use protocol::ordering::OrderingKeys;
use serde_json::Value;
use whisp_base::task::boxed;

pub use self::{
    account::Account,
    client::{Body, Client, ClientError, Query, Reply, Target},
};
use self::{changes::Changes, config::Config};
use crate::source::{
    Connector, Delivery, Dialect, Event, Feed, Invalid, Parameters, Position, Request, Sink, Source, SourceError,
};

pub struct CouchDb;

impl Source for CouchDb {
    fn name(&self) -> &'static str {
        "couchdb"
    }

    fn actions(&self) -> &'static [&'static str] {
        &["cloudant/changes"]
    }

    fn dialect(&self) -> Dialect {
        Dialect::Alarms
    }

    fn delivery(&self) -> Delivery {
        Delivery::Stream
    }

    fn connector(&self) -> Option<&'static dyn Connector> {
        Some(&CouchDb)
    }

    fn configure(&self, request: &Request<'_>) -> Result<Value, Invalid> {
        match request.current.and_then(Value::as_object) {
            None => config::create(request.parameters),
            Some(current) => config::update(current, request.parameters),
        }
        .map(Value::Object)
    }

    fn describe(&self, feed: &Feed, _public_url: &str) -> Parameters {
        let mut shown = super::credentials::without_hidden(self.name(), &feed.config);
        shown.insert("name".into(), feed.trigger.name.as_str().into());
        shown.insert("namespace".into(), feed.trigger.path.namespace.as_str().into());
        shown
    }

    fn ordering_keys(&self, event: &Event) -> Option<OrderingKeys> {
        event.key_at("id")
    }

    fn secrets(&self, config: &Value) -> Vec<String> {
        super::credentials::values(self.name(), config)
    }

    fn max_fires(&self, config: &Value) -> Option<u64> {
        config["maxTriggers"].as_u64()
    }
}

#[boxed]
impl Connector for CouchDb {
    async fn prepare(&self, feed: &Feed) -> Result<Position, SourceError> {
        Changes::open(Config::stored(&feed.config)?).await?.start().await
    }

    async fn update(&self, feed: &Feed, _position: &Position) -> Result<(), SourceError> {
        Changes::open(Config::stored(&feed.config)?).await?.check_filter().await
    }

    async fn stream(&self, feed: &Feed, position: Position, sink: &mut dyn Sink) -> SourceError {
        let Err(error) =
            async { Changes::open(Config::stored(&feed.config)?).await?.follow(position, sink).await }.await;
        error
    }
}
