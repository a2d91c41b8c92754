//! MQTT 3.1.1: the feed `mqtt/feed` and the action `mqtt/publish`.
//!
//! The broker holds a feed's progress in a persistent session, so the position only says whether that session is
//! known to have the subscription. A message is acknowledged after its fire is committed, and the broker sends it again
//! if the connection ends in between.
//!
//! | module | purpose |
//! | --- | --- |
//! | `config` | parameters |
//! | `client` | one connection, and the texts of its errors |
//! | `stream` | receiving, committing and acknowledging |
//! | `queue` | received messages that wait for their commit |
//! | `publisher` | [`publish`] |

mod client;
mod config;
mod publisher;
mod queue;
mod stream;

use protocol::ordering::OrderingKeys;
pub use publisher::publish;
use serde_json::{Value, json};
use whisp_base::task::boxed;

use self::{
    client::{Client, Session},
    config::Config,
};
use super::broker::stored;
use crate::source::{
    Connector, Delivery, Dialect, Event, Feed, Invalid, Parameters, Position, Request, Sink, Source, SourceError,
};

pub struct Mqtt;

impl Source for Mqtt {
    fn name(&self) -> &'static str {
        "mqtt"
    }

    fn actions(&self) -> &'static [&'static str] {
        &["mqtt/feed"]
    }

    fn dialect(&self) -> Dialect {
        Dialect::Kafka
    }

    fn delivery(&self) -> Delivery {
        Delivery::Stream
    }

    fn connector(&self) -> Option<&'static dyn Connector> {
        Some(&Mqtt)
    }

    fn configure(&self, request: &Request<'_>) -> Result<Value, Invalid> {
        Config::from_request(request).map(|config| json!(config))
    }

    fn describe(&self, feed: &Feed, _public_url: &str) -> Parameters {
        let describe = |config: Config| config.describe(&format!("/{}", feed.trigger), &client::id(&feed.id));
        stored(&feed.config).map(describe).unwrap_or_default()
    }

    fn ordering_keys(&self, event: &Event) -> Option<OrderingKeys> {
        event.key_at("topic")
    }

    fn secrets(&self, config: &Value) -> Vec<String> {
        super::credentials::values(self.name(), config)
    }
}

#[boxed]
impl Connector for Mqtt {
    /// Creates the session, so that the broker keeps every message published after CREATE.
    async fn prepare(&self, feed: &Feed) -> Result<Position, SourceError> {
        let config: Config = stored(&feed.config)?;
        let options = client::options(&config.broker, client::id(&feed.id), Session::Persistent).await?;
        let mut client = Client::connect(options).await?;
        client.subscribe(&config.topics)?;
        client.wait_for_subscription(&config.topics).await?;
        client.disconnect().await;
        Ok(stream::position(true))
    }

    /// Connects under another id, which leaves the running stream connected.
    async fn update(&self, feed: &Feed, _position: &Position) -> Result<(), SourceError> {
        let config: Config = stored(&feed.config)?;
        let options = client::options(&config.broker, client::random_id(), Session::Clean).await?;
        Client::connect(options).await?.disconnect().await;
        Ok(())
    }

    async fn stream(&self, feed: &Feed, position: Position, sink: &mut dyn Sink) -> SourceError {
        let Err(error) = stream::run(feed, &position, sink).await;
        error
    }

    /// A clean connection with the feed's id discards its session.
    async fn release(&self, feed: &Feed) -> Result<(), SourceError> {
        let config: Config = stored(&feed.config)?;
        let options = client::options(&config.broker, client::id(&feed.id), Session::Clean).await?;
        match Client::connect(options).await {
            Ok(client) => client.disconnect().await,
            // A retry would only repeat the failed login.
            Err(error) if error.is_unauthorized() => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn needs_release(&self) -> bool {
        true
    }
}
