//! Kafka: the feeds `messaging/kafkaFeed` and `messaging/messageHubFeed`, and the actions that produce a message.
//!
//! A feed assigns itself all partitions and keeps their offsets in its position, which is committed with each fire.
//! The consumer group only mirrors those offsets for Kafka's tools.
//!
//! | module | purpose |
//! | --- | --- |
//! | `config` | parameters, and the librdkafka properties that they allow |
//! | `position` | offsets, and the gaps between them and the topic |
//! | `payload` | the JSON of a batch of messages |
//! | `split` | its division for a lower payload limit or an ordered rule |
//! | `reader` | the thread that builds batches and follows their commits |
//! | `assignment` | its consumer |
//! | `inspector` | requests about the topic, and the cause of their failure |
//! | `native` | librdkafka calls that the `rdkafka` crate does not wrap |
//! | `producer` | [`produce`] |

mod assignment;
mod config;
mod inspector;
mod native;
mod payload;
mod position;
mod producer;
mod reader;
mod split;

pub use config::Service;
pub use producer::produce;
use protocol::ordering::OrderingKeys;
use rdkafka::Offset;
use serde_json::{Value, json};
pub(crate) use split::{split, split_by_partition};
use whisp_base::task::boxed;

use self::{config::Config, inspector::Inspector, position::Offsets};
use super::broker::{blocking, stored};
use crate::source::{
    Connector, Delivery, Dialect, Event, Feed, Invalid, Parameters, Position, Request, Sink, Source, SourceError,
};

pub struct Kafka;

const MESSAGE_HUB_FEED: &str = "messaging/messageHubFeed";

impl Source for Kafka {
    fn name(&self) -> &'static str {
        "kafka"
    }

    fn actions(&self) -> &'static [&'static str] {
        &["messaging/kafkaFeed", MESSAGE_HUB_FEED]
    }

    fn dialect(&self) -> Dialect {
        Dialect::Kafka
    }

    fn delivery(&self) -> Delivery {
        Delivery::Stream
    }

    fn connector(&self) -> Option<&'static dyn Connector> {
        Some(&Kafka)
    }

    fn configure(&self, request: &Request<'_>) -> Result<Value, Invalid> {
        let service = if request.action == MESSAGE_HUB_FEED { Service::MessageHub } else { Service::Kafka };
        Config::from_request(request, service).map(|config| json!(config))
    }

    fn describe(&self, feed: &Feed, _public_url: &str) -> Parameters {
        stored(&feed.config).map(|config: Config| config.describe(&group(feed))).unwrap_or_default()
    }

    fn ordering_keys(&self, event: &Event) -> Option<OrderingKeys> {
        split::partition_key(event.payload()?)
    }

    fn secrets(&self, config: &Value) -> Vec<String> {
        super::credentials::values(self.name(), config)
    }
}

#[boxed]
impl Connector for Kafka {
    async fn prepare(&self, feed: &Feed) -> Result<Position, SourceError> {
        let config: Config = stored(&feed.config)?;
        blocking(move || {
            let inspector = Inspector::connect(&config)?;
            let topic = inspector.describe()?;
            let next = inspector.offsets(topic.partitions, Offset::End)?;
            Ok(Offsets { topic_id: topic.id, next }.encode())
        })
        .await
    }

    async fn update(&self, feed: &Feed, _position: &Position) -> Result<(), SourceError> {
        let config: Config = stored(&feed.config)?;
        blocking(move || Inspector::connect(&config)?.describe().map(drop)).await
    }

    async fn stream(&self, feed: &Feed, position: Position, sink: &mut dyn Sink) -> SourceError {
        match (stored(&feed.config), Offsets::decode(&position)) {
            (Ok(config), Ok(offsets)) => reader::stream(config, group(feed), offsets, sink).await,
            (Err(error), _) | (_, Err(error)) => error,
        }
    }
}

/// The consumer group is the trigger's name, as in OpenWhisk.
fn group(feed: &Feed) -> String {
    format!("/{}", feed.trigger)
}
