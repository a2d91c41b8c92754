//! A librdkafka consumer that is assigned all partitions of a topic. Everything here blocks, including `Drop`.

use std::{
    ffi::CString,
    time::{Duration, Instant},
};

use rdkafka::{
    Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, CommitMode, Consumer},
    error::{KafkaError, KafkaResult},
    message::BorrowedMessage,
    types::RDKafkaErrorCode as Code,
};

use super::{
    config::Config,
    inspector::{Errors, c_name, create, partition_list},
    native::{cached_end_offset, headers},
    payload::{Full, Payload},
    position::Offsets,
};
use crate::source::SourceError;

/// After this time, a partition whose leader has never answered is an error.
const FIRST_FETCH_TIMEOUT: Duration = Duration::from_secs(30);

const CONSUMER_PROPERTIES: [(&str, &str); 12] = [
    ("enable.auto.commit", "false"),
    ("enable.auto.offset.store", "false"),
    ("auto.offset.reset", "error"),
    ("isolation.level", "read_committed"),
    // Fetching stops at either limit. One response per broker can exceed them, by more if it is compressed.
    ("queued.min.messages", "10000"),
    ("queued.max.messages.kbytes", "2048"),
    // A broker returns a larger batch all the same. librdkafka requires the second to be no larger than the first.
    ("fetch.max.bytes", "524288"),
    ("message.max.bytes", "524288"),
    ("max.partition.fetch.bytes", "524288"),
    // librdkafka triples its buffer for a zstd batch until the batch fits, and gives up when the buffer exceeds this.
    ("receive.message.max.bytes", "315000000"),
    // With the default of a second, so small a queue would be empty most of the time.
    ("fetch.queue.backoff.ms", "10"),
    // Bounds how long closing waits for a commit that has not found its coordinator.
    ("session.timeout.ms", "10000"),
];

/// A consumer with all partitions assigned.
pub(super) struct Assignment {
    consumer: BaseConsumer<Errors>,
    errors: Errors,
    created: Instant,
    topic: String,
    c_topic: CString,
}

/// The batch being built.
pub(super) struct Pending<'a> {
    pub payload: Payload,
    /// The position after the messages in `payload`.
    pub position: Offsets,
    /// The first message of the next batch.
    overflow: Option<BorrowedMessage<'a>>,
}

/// Why [`Assignment::fill`] returned.
#[derive(PartialEq, Eq)]
pub(super) enum Filled {
    Drained,
    Full,
    Interrupted(Interruption),
}

/// Why the partitions must be assigned again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Interruption {
    TopicChanged,
    OutOfRange,
    /// A new leader lacks messages that were already read.
    Truncated,
}

impl Pending<'_> {
    pub(super) fn new(config: &Config, position: &Offsets) -> Self {
        let payload = Payload::new(&config.topic, config.encoding, config.is_binary_key);
        Self { payload, position: position.clone(), overflow: None }
    }
}

impl Assignment {
    pub(super) fn new(config: &Config, group: &str, position: &Offsets) -> Result<Self, SourceError> {
        let mut properties = config.connection.client_config();
        for (name, value) in CONSUMER_PROPERTIES {
            properties.set(name, value);
        }
        let (consumer, errors) = create(properties.set("group.id", group))?;
        let (topic, c_topic) = (config.topic.clone(), c_name(&config.topic)?);
        let assignment = Self { consumer, errors, created: Instant::now(), topic, c_topic };
        let assigned = assignment.list(position).and_then(|list| assignment.consumer.assign(&list));
        assigned.map_err(|error| assignment.error(&error.to_string()))?;
        Ok(assignment)
    }

    /// Adds messages to `pending` until it is full or none is available. It waits for the first for `idle`, and for
    /// more until `linger_until`.
    pub(super) fn fill<'a>(
        &'a self,
        pending: &mut Pending<'a>,
        idle: Duration,
        linger_until: Instant,
    ) -> Result<Filled, SourceError> {
        let idle_until = Instant::now() + idle;
        loop {
            let mut polled = pending.overflow.take().map(Ok).or_else(|| self.consumer.poll(Duration::ZERO));
            if polled.is_none() {
                // A poll also returns nothing after an internal event, so the first does not show an empty queue.
                let until = if pending.payload.is_empty() { idle_until } else { linger_until };
                polled = self.consumer.poll(until.saturating_duration_since(Instant::now()));
                if polled.is_none() && Instant::now() >= until {
                    return Ok(Filled::Drained);
                }
            }
            match polled {
                Some(Ok(message)) => {
                    let partition = usize::try_from(message.partition()).ok();
                    let next = partition.and_then(|partition| pending.position.next.get_mut(partition));
                    let Some(next) = next.filter(|next| **next <= message.offset()) else { continue };
                    if let Err(Full) = pending.payload.push(&message, &headers(&message)) {
                        pending.overflow = Some(message);
                        return Ok(Filled::Full);
                    }
                    *next = message.offset().saturating_add(1);
                }
                Some(Err(error)) => {
                    if let Some(interruption) = self.classify(&error)? {
                        return Ok(Filled::Interrupted(interruption));
                    }
                }
                None => {}
            }
        }
    }

    /// `None` for an error from which librdkafka recovers, or which concerns only the consumer group.
    fn classify(&self, error: &KafkaError) -> Result<Option<Interruption>, SourceError> {
        match error.rdkafka_error_code() {
            Some(Code::AutoOffsetReset) => Ok(Some(Interruption::OutOfRange)),
            Some(Code::LogTruncation) => Ok(Some(Interruption::Truncated)),
            Some(Code::UnknownTopic | Code::UnknownPartition | Code::UnknownTopicOrPartition) => {
                Ok(Some(Interruption::TopicChanged))
            }
            Some(
                Code::BrokerTransportFailure
                | Code::AllBrokersDown
                | Code::Resolve
                | Code::OperationTimedOut
                | Code::RequestTimedOut
                | Code::GroupAuthorizationFailed
                | Code::CoordinatorLoadInProgress
                | Code::CoordinatorNotAvailable
                | Code::NotCoordinator,
            ) => Ok(None),
            _ => Err(self.error(&self.errors.latest().unwrap_or_else(|| error.to_string()))),
        }
    }

    /// Advances `position` over transaction markers and aborted messages, which would otherwise remain as lag and be
    /// reported as a gap once retention removes them. `position` must include every message polled so far.
    pub(super) fn skip_markers(&self, position: &mut Offsets) {
        if self.lag(position) == Some(0) {
            return;
        }
        let Ok(consumed) = self.consumer.position() else { return };
        for element in consumed.elements() {
            let next = usize::try_from(element.partition()).ok().and_then(|partition| position.next.get_mut(partition));
            if let (Some(next), Offset::Offset(offset)) = (next, element.offset()) {
                *next = offset.max(*next);
            }
        }
    }

    /// Fails if a partition's leader has been unreachable from the start, as when it advertises a wrong address.
    pub(super) fn check_leaders(&self, position: &Offsets) -> Result<(), SourceError> {
        let is_stuck = self.created.elapsed() > FIRST_FETCH_TIMEOUT && self.lag(position).is_none();
        self.errors.latest().filter(|_| is_stuck).map_or(Ok(()), |cause| Err(self.error(&cause)))
    }

    /// The number of offsets after `position`, once every partition has been fetched.
    pub(super) fn lag(&self, position: &Offsets) -> Option<u64> {
        (0..).zip(&position.next).try_fold(0_u64, |total, (partition, &next)| {
            let end = cached_end_offset(self.consumer.client(), &self.c_topic, partition)?;
            Some(total.saturating_add(u64::try_from(end.saturating_sub(next)).unwrap_or(0)))
        })
    }

    /// Copies a committed position to the consumer group. The feed never reads it back, so a failure is ignored.
    pub(super) fn commit(&self, position: &Offsets) {
        let _ = self.list(position).and_then(|list| self.consumer.commit(&list, CommitMode::Async));
    }

    /// Closing waits for commits in flight, which can take minutes if their broker is down.
    pub(super) fn close_in_background(self) {
        // If no thread can be started, the closure is dropped and the consumer closes here.
        let _ = std::thread::Builder::new().name("kafka-close".to_owned()).spawn(move || drop(self));
    }

    fn list(&self, position: &Offsets) -> KafkaResult<TopicPartitionList> {
        partition_list(&self.topic, position.next.iter().map(|&offset| Offset::Offset(offset)))
    }

    fn error(&self, cause: &str) -> SourceError {
        SourceError(format!("Cannot read the topic '{}': {cause}", self.topic))
    }
}
