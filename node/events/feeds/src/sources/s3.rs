//! `s3/changes`: the created, changed and deleted objects of an S3-compatible bucket, at least once.
//!
//! S3 has no change log, so the feed compares each listing with an index in the connector's memory. The position is a
//! summary of that index, from which another connector rebuilds it.
//!
//! | module | job |
//! | --- | --- |
//! | `actions` | the package's other actions |
//! | `config` | the feed's parameters |
//! | `poll` | listings, events and batches |
//! | `index`, `indexes` | what a feed has reported, and keeping that between its connections |
//! | `summary`, `sketch` | the position |
//!
//! Source: docs/internals/decisions/0039-s3-feed.md.

pub mod actions;
mod config;
mod index;
mod indexes;
mod poll;
mod sketch;
mod summary;
#[cfg(test)]
mod tests;

use std::convert::Infallible;

use protocol::ordering::OrderingKeys;
use serde_json::Value;
use whisp_base::task::boxed;
use whisp_s3::{Client, ListRequest, MAX_KEYS, Page, RetrySchedule};

use self::{
    config::Config,
    poll::{Pages, Poller},
};
use crate::source::{
    Connector, Delivery, Dialect, Event, Feed, Invalid, Parameters, Position, Request, Sink, Source, SourceError,
};

pub struct S3;

impl Source for S3 {
    fn name(&self) -> &'static str {
        "s3"
    }

    fn actions(&self) -> &'static [&'static str] {
        &["s3/changes"]
    }

    fn dialect(&self) -> Dialect {
        Dialect::Kafka
    }

    fn delivery(&self) -> Delivery {
        Delivery::Stream
    }

    fn connector(&self) -> Option<&'static dyn Connector> {
        Some(&S3)
    }

    fn configure(&self, request: &Request<'_>) -> Result<Value, Invalid> {
        config::configure(request).map(Value::Object)
    }

    fn describe(&self, feed: &Feed, _public_url: &str) -> Parameters {
        let mut shown = super::credentials::without_hidden(self.name(), &feed.config);
        shown.remove("caCertificate");
        shown
    }

    fn ordering_keys(&self, event: &Event) -> Option<OrderingKeys> {
        event.key_at("key")
    }

    fn secrets(&self, config: &Value) -> Vec<String> {
        super::credentials::values(self.name(), config)
    }
}

#[boxed]
impl Connector for S3 {
    async fn prepare(&self, feed: &Feed) -> Result<Position, SourceError> {
        let watched = Watched::open(feed).await?;
        watched.poller(feed).start(&mut *indexes::lock(&feed.id).await).await
    }

    async fn update(&self, feed: &Feed, _position: &Position) -> Result<(), SourceError> {
        Watched::open(feed).await?.page(None).await.map(drop)
    }

    async fn stream(&self, feed: &Feed, position: Position, sink: &mut dyn Sink) -> SourceError {
        let Err(error) = follow(feed, &position, sink).await;
        error
    }
}

async fn follow(feed: &Feed, position: &Position, sink: &mut dyn Sink) -> Result<Infallible, SourceError> {
    let watched = Watched::open(feed).await?;
    let (poller, mut kept) = (watched.poller(feed), indexes::lock(&feed.id).await);
    let index = poller.resume(&mut kept, position, sink).await?;
    loop {
        poller.poll(index, sink).await?;
        tokio::time::sleep(watched.config.interval).await;
    }
}

/// A feed's bucket.
struct Watched {
    client: Client,
    config: Config,
}

impl Watched {
    async fn open(feed: &Feed) -> Result<Self, SourceError> {
        let config = Config::stored(&feed.config)?;
        let client = Client::new(config.bucket.clone(), RetrySchedule::FEED)
            .await
            .map_err(|error| SourceError(error.to_string()))?;
        Ok(Self { client, config })
    }

    fn poller<'a>(&'a self, feed: &'a Feed) -> Poller<'a> {
        Poller { pages: self, config: &self.config, salt: &feed.id, budget: &index::BUDGET }
    }
}

#[boxed]
impl Pages for Watched {
    async fn page(&self, cursor: Option<&str>) -> Result<Page, SourceError> {
        let request = ListRequest { prefix: &self.config.prefix, delimiter: None, cursor, limit: MAX_KEYS };
        let page = self.client.list(&request).await;
        page.map_err(|error| SourceError(format!("cannot list bucket {}: {error}", self.config.bucket.name)))
    }
}
