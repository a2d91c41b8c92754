//! Requests about a topic, and the cause when they fail. Everything here blocks, including `Drop`.

use std::{
    ffi::CString,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rdkafka::{
    ClientConfig, ClientContext, Offset, TopicPartitionList,
    client::Client,
    config::FromClientConfigAndContext,
    consumer::{BaseConsumer, Consumer, ConsumerContext},
    error::{KafkaError, KafkaResult},
    types::RDKafkaErrorCode as Code,
};

use super::{
    config::Config,
    native::{Describe, Topic},
    position::MAX_PARTITIONS,
};
use crate::source::SourceError;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a waiting request looks for connection errors, and the pause before a retry.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A client that does not fetch. On a consumer's connection, its requests would wait behind each long poll.
pub(super) struct Inspector {
    client: BaseConsumer<Errors>,
    errors: Errors,
    topic: String,
}

impl Inspector {
    pub(super) fn connect(config: &Config) -> Result<Self, SourceError> {
        let (client, errors) = create(config.connection.client_config().set("isolation.level", "read_committed"))?;
        Ok(Self { client, errors, topic: config.topic.clone() })
    }

    pub(super) fn describe(&self) -> Result<Topic, SourceError> {
        let topic = describe(self.client.client(), &self.errors, &self.topic, || self.collect_errors())?;
        if !(1..=MAX_PARTITIONS).contains(&topic.partitions) {
            let (name, count) = (&self.topic, topic.partitions);
            let text = format!("The topic '{name}' has {count} partitions; a feed reads 1 to {MAX_PARTITIONS}.");
            return Err(SourceError(text));
        }
        Ok(topic)
    }

    /// The offset of each partition at [`Offset::Beginning`] or [`Offset::End`]. The end precedes open transactions.
    pub(super) fn offsets(&self, partitions: usize, at: Offset) -> Result<Vec<i64>, SourceError> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            let error = match self.list_offsets(partitions, at, deadline.saturating_duration_since(Instant::now())) {
                Ok(offsets) => return Ok(offsets),
                Err(error) => error,
            };
            // A partition has no leader for a moment after its creation and during an election.
            std::thread::sleep(POLL_INTERVAL);
            self.collect_errors();
            if Instant::now() + POLL_INTERVAL >= deadline {
                let cause = self.errors.latest().unwrap_or_else(|| error.to_string());
                return Err(SourceError(format!("Cannot read the offsets of the topic '{}': {cause}", self.topic)));
            }
        }
    }

    fn list_offsets(&self, partitions: usize, at: Offset, timeout: Duration) -> KafkaResult<Vec<i64>> {
        // The numbers of these two logical offsets are also the protocol's timestamps for them.
        let request = partition_list(&self.topic, std::iter::repeat_n(at, partitions))?;
        let answer = self.client.offsets_for_times(request, timeout)?;
        let mut elements = answer.elements();
        elements.sort_by_key(|element| element.partition());
        let offsets = elements.iter().map(|element| match (element.error(), element.offset()) {
            (Ok(()), Offset::Offset(offset)) => Ok(offset),
            (result, _) => result.and(Err(KafkaError::MetadataFetch(Code::OffsetNotAvailable))),
        });
        offsets.collect()
    }

    fn collect_errors(&self) {
        while self.client.poll(Duration::ZERO).is_some() {}
    }
}

/// The latest connection error of a client. A failed request itself only reports a timeout.
#[derive(Clone, Default)]
pub(super) struct Errors(Arc<Mutex<Option<Cause>>>);

struct Cause {
    text: String,
    /// The broker refused the credentials or has an untrusted certificate, so waiting will not help.
    is_permanent: bool,
}

impl Errors {
    pub(super) fn latest(&self) -> Option<String> {
        self.0.lock().as_ref().map(|cause| cause.text.clone())
    }

    fn is_permanent(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|cause| cause.is_permanent)
    }
}

impl ClientContext for Errors {
    fn error(&self, error: KafkaError, reason: &str) {
        let code = error.rdkafka_error_code();
        // "1/1 brokers are down" follows the error that says why.
        if code != Some(Code::AllBrokersDown) {
            let is_permanent = matches!(code, Some(Code::Authentication | Code::SSL));
            *self.0.lock() = Some(Cause { text: reason.to_owned(), is_permanent });
        }
    }
}

impl ConsumerContext for Errors {}

/// Creates a client that records its errors.
pub(super) fn create<T: FromClientConfigAndContext<Errors>>(config: &ClientConfig) -> Result<(T, Errors), SourceError> {
    let errors = Errors::default();
    let cause = match config.create_with_context(errors.clone()) {
        Ok(client) => return Ok((client, errors)),
        // The text of this error would include the property's value.
        Err(KafkaError::ClientConfig(_, _, property, _)) => format!("invalid {property}"),
        Err(KafkaError::ClientCreation(cause)) => cause,
        Err(error) => error.to_string(),
    };
    Err(SourceError(format!("Cannot create a Kafka client: {cause}")))
}

/// Describes the topic `name` without creating it. `collect_errors` must poll the client, unless another thread does.
pub(super) fn describe<C: ClientContext>(
    client: &Client<C>,
    errors: &Errors,
    name: &str,
    collect_errors: impl Fn(),
) -> Result<Topic, SourceError> {
    let request = Describe::send(client, &c_name(name)?);
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let code = loop {
        let answer = request.wait(POLL_INTERVAL);
        collect_errors();
        match answer {
            Some(Ok(topic)) => {
                *errors.0.lock() = None;
                return Ok(topic);
            }
            Some(Err(code)) => break code,
            None if errors.is_permanent() || Instant::now() >= deadline => break Code::OperationTimedOut,
            None => {}
        }
    };
    Err(SourceError(match code {
        Code::UnknownTopicOrPartition => format!("Topic does not exist. You must create the topic first: {name}"),
        Code::TopicAuthorizationFailed => format!("The account is not authorized for the topic '{name}'."),
        _ => format!("Cannot connect to Kafka: {}", errors.latest().unwrap_or_else(|| code.to_string())),
    }))
}

/// `offsets` are those of the partitions from 0 on.
pub(super) fn partition_list(topic: &str, offsets: impl Iterator<Item = Offset>) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    for (partition, offset) in (0..).zip(offsets) {
        list.add_partition(topic, partition).set_offset(offset)?;
    }
    Ok(list)
}

pub(super) fn c_name(topic: &str) -> Result<CString, SourceError> {
    CString::new(topic).map_err(|_| SourceError("The topic's name contains NUL.".to_owned()))
}
