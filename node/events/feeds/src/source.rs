//! The interface between the feed mechanism and an event source.
//!
//! | runs in | methods |
//! | --- | --- |
//! | the node, without I/O | [`Source`], [`Schedule`] |
//! | a sandboxed connector process | [`Connector`] |

use async_trait::async_trait;
use protocol::{FullyQualifiedName, RawJson, json::Members, kv::watch::Watch, ordering::OrderingKeys};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
#[doc(inline)]
pub use whisp_egress::parameters::Invalid;

/// Maximum size of one event's payload in bytes, as in OpenWhisk's Kafka provider.
pub const MAX_PAYLOAD: usize = 900_000;
/// Maximum size of a [`Position`] in bytes.
pub const MAX_POSITION: usize = 64 << 10;
/// Maximum number of events in a [`Batch`].
pub const MAX_BATCH_EVENTS: usize = 256;
/// Maximum total size of the payloads in a [`Batch`], in bytes.
pub const MAX_BATCH_BYTES: usize = MAX_PAYLOAD;

pub type Parameters = Map<String, Value>;

/// A source's own encoding of how far a feed has read. It contains no credentials.
pub type Position = String;

/// One subscription. It has no `Debug`, because `config` contains credentials.
#[derive(Clone, Serialize, Deserialize)]
pub struct Feed {
    pub trigger: FullyQualifiedName,
    /// 32 random hexadecimal digits, new with each CREATE and kept by UPDATE.
    pub id: String,
    /// From [`Source::configure`]. Stored encrypted.
    pub config: Value,
}

/// A CREATE or UPDATE.
pub struct Request<'a> {
    /// The feed action below `/whisk.system`, such as `alarms/once`.
    pub action: &'a str,
    pub trigger: &'a FullyQualifiedName,
    pub id: &'a str,
    /// The invocation's arguments, including bound and unrelated ones.
    pub parameters: &'a Parameters,
    /// The current configuration in an UPDATE.
    pub current: Option<&'a Value>,
    /// The URL at which other machines reach the API, without a trailing slash.
    pub public_url: &'a str,
    pub now_ms: u64,
}

/// Whether an UPDATE with these `parameters` resets what it omits.
pub(crate) fn asks_to_replace(parameters: &Parameters) -> bool {
    parameters.get("replace") == Some(&Value::Bool(true))
}

/// Which OpenWhisk provider's results and errors a source's feed actions return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// `{"status": "success"}` and `{"error": {"error": text}}`.
    Alarms,
    /// `{"uuid": id}` or `{}`, and `{"error": text}`.
    Kafka,
}

/// How a source's events arrive.
#[derive(Clone, Copy)]
pub enum Delivery {
    /// The feed's owner runs [`Connector::stream`].
    Stream,
    /// The feed's owner computes them from the clock.
    Schedule(&'static dyn Schedule),
    /// Any node receives them over HTTP.
    Push,
}

pub trait Source: Send + Sync {
    /// Stored with each feed, and the `source` label of metrics.
    fn name(&self) -> &'static str;

    /// Its feed actions below `/whisk.system`.
    fn actions(&self) -> &'static [&'static str];

    fn dialect(&self) -> Dialect;

    fn delivery(&self) -> Delivery;

    /// `None` if the source contacts no server.
    fn connector(&self) -> Option<&'static dyn Connector>;

    /// Validates the allow-listed parameters and returns the feed's configuration.
    ///
    /// # Errors
    /// [`Invalid`].
    fn configure(&self, request: &Request<'_>) -> Result<Value, Invalid>;

    /// The member `config` of READ, without credentials.
    fn describe(&self, feed: &Feed, public_url: &str) -> Parameters;

    /// Additional members of the results of CREATE and UPDATE.
    fn created(&self, _feed: &Feed, _public_url: &str) -> Parameters {
        Parameters::new()
    }

    /// The credentials in `config`, which are removed from every error text.
    fn secrets(&self, config: &Value) -> Vec<String>;

    /// The number of fires after which the feed is disabled.
    fn max_fires(&self, _config: &Value) -> Option<u64> {
        None
    }

    /// Whether an event is skipped while the activations of the feed's last fire are unfinished.
    fn skips_overlaps(&self, _config: &Value) -> bool {
        false
    }

    /// Whether the server keeps more and more for a feed that waits, so that [`Connector::can_wait`] must allow it.
    fn may_fill_server(&self) -> bool {
        false
    }

    /// Adds to `config` what [`Connector::update`] must know about the `previous` one. The result is not stored.
    fn add_previous(&self, _config: &mut Value, _previous: &Value) {}

    /// The keys of the namespace's state whose changes a stream delivers, in place of a connector's events.
    fn watch(&self, _config: &Value) -> Option<Watch> {
        None
    }

    /// The keys by which a rule with `ordered: true` orders `event`, if the source has keys of its own.
    fn ordering_keys(&self, _event: &Event) -> Option<OrderingKeys> {
        None
    }
}

/// Events computed from the clock. The position is the time up to which all ticks have fired or been skipped.
pub trait Schedule: Send + Sync {
    /// The time of the first tick after `after_ms`, or how the feed ends if there is none.
    ///
    /// # Errors
    /// [`End`].
    fn next(&self, feed: &Feed, after_ms: u64) -> Result<u64, End>;

    /// The events for the ticks in `after_ms + 1 ..= now_ms`, within the limits of a [`Batch`], and the new position.
    fn due(&self, feed: &Feed, after_ms: u64, now_ms: u64) -> (Vec<Event>, u64);

    /// False for a feed with a single tick, which fires however late it is, even after a pause or a restore.
    fn repeats(&self, feed: &Feed) -> bool;
}

/// What happens to a feed that has no more events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    /// With this reason in READ.
    Disable(String),
    DeleteTrigger,
    DeleteTriggerAndRules,
}

/// The part of a source that talks to its server. The feeds of one namespace share a process, so no method may block
/// its thread, and the mechanism stops a call by dropping its future.
#[async_trait]
pub trait Connector: Send + Sync {
    /// For CREATE: checks the server and credentials, creates what the feed needs there, and returns the position
    /// after which events fire. Idempotent, because a stream whose position was lost in a restore is prepared again.
    async fn prepare(&self, feed: &Feed) -> Result<Position, SourceError>;

    /// For UPDATE: checks or applies the new configuration. The position is kept.
    async fn update(&self, feed: &Feed, position: &Position) -> Result<(), SourceError>;

    /// Delivers the events after `position` until an error occurs. It is called again after a backoff, with the
    /// committed position. After a failover, the previous node's connection may still be open.
    async fn stream(&self, feed: &Feed, position: Position, sink: &mut dyn Sink) -> SourceError;

    /// Whether the server bounds what it keeps for the feed. See [`Source::may_fill_server`].
    async fn can_wait(&self, _feed: &Feed) -> Result<bool, SourceError> {
        Ok(true)
    }

    /// Removes what [`Connector::prepare`] created, also if that failed. Idempotent, and retried after an error.
    async fn release(&self, _feed: &Feed) -> Result<(), SourceError> {
        Ok(())
    }

    /// Whether [`Connector::release`] does anything.
    fn needs_release(&self) -> bool {
        false
    }
}

/// The cause of a failure, as CREATE and READ show it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct SourceError(pub String);

/// Where a stream sends its events.
#[async_trait]
pub trait Sink: Send {
    /// Returns once the events and the position are committed together; only then may the source be acknowledged.
    /// Backpressure delays it without limit. Not cancel safe.
    ///
    /// # Errors
    /// If the stream must end.
    async fn deliver(&mut self, batch: Batch) -> Result<(), SourceError>;

    /// Reports that the stream is connected, with its lag if known: messages, changes or bytes of log, by source.
    async fn report(&mut self, lag: Option<u64>);
}

/// Events that are committed atomically. An empty batch only advances the position.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    pub events: Vec<Event>,
    pub position: Position,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Event {
    /// Fires the trigger with this JSON object, of at most [`MAX_PAYLOAD`] bytes.
    Fire(RawJson),
    /// An oversized or undecodable event. Leaves a failed record of the trigger with this text.
    Failed(String),
    /// Events that the source no longer has, or skipped ticks. Leaves a failed record and is counted as a gap.
    Gap(String),
    /// A fire with what [`Source::ordering_keys`] cannot read from its payload: a row's keys before and after a change.
    KeyedFire(RawJson, Vec<String>),
}

impl Event {
    /// The payload of either kind of fire.
    pub fn payload(&self) -> Option<&RawJson> {
        match self {
            Self::Fire(payload) | Self::KeyedFire(payload, _) => Some(payload),
            Self::Failed(_) | Self::Gap(_) => None,
        }
    }

    /// The string `member` of the payload, as an ordering key.
    pub(crate) fn key_at(&self, member: &str) -> Option<OrderingKeys> {
        let value = Members::parse(self.payload()?.as_str()).ok()?.get(member)?;
        let key: String = serde_json::from_str(value.get()).ok()?;
        Some(OrderingKeys::single(&key))
    }
}
