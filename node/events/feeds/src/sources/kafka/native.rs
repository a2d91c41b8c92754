//! The librdkafka calls that the `rdkafka` crate does not wrap, or not for every input.

use std::{ffi::CStr, marker::PhantomData, ptr, slice, time::Duration};

use rdkafka::{ClientContext, bindings as sys, client::Client, message::BorrowedMessage, types::RDKafkaErrorCode};

/// A header's name, and its value unless that is null.
pub(super) type Header<'a> = (&'a [u8], Option<&'a [u8]>);

/// The headers of `message` in their order. The crate's own accessor panics on a name that is not UTF-8.
pub(super) fn headers<'a>(message: &'a BorrowedMessage<'_>) -> Vec<Header<'a>> {
    let (mut list, mut headers) = (ptr::null_mut(), Vec::new());
    let (mut name, mut value, mut size) = (ptr::null(), ptr::null(), 0);
    let ok = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR;
    // SAFETY: the message owns the list with its names and values, and each pointer is read only after a successful call.
    unsafe {
        if sys::rd_kafka_message_headers(message.ptr(), &raw mut list) != ok {
            return headers;
        }
        while sys::rd_kafka_header_get_all(list, headers.len(), &raw mut name, &raw mut value, &raw mut size) == ok {
            let bytes = (!value.is_null()).then(|| slice::from_raw_parts(value.cast::<u8>(), size));
            headers.push((CStr::from_ptr(name).to_bytes(), bytes));
        }
    }
    headers
}

/// What a broker knows about a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Topic {
    /// Differs between a deleted topic and a new one of the same name. Brokers before Kafka 2.8 have none.
    pub id: Option<String>,
    pub partitions: usize,
}

/// A `DescribeTopics` request in flight. Unlike a metadata request through the crate, it returns the topic's id.
pub(super) struct Describe<'client> {
    results: *mut sys::rd_kafka_queue_t,
    /// The queue must be destroyed before its client.
    client: PhantomData<&'client ()>,
}

impl<'client> Describe<'client> {
    pub(super) fn send<C: ClientContext>(client: &'client Client<C>, topic: &CStr) -> Self {
        let mut names = [topic.as_ptr()];
        // SAFETY: the client and the name are valid, librdkafka copies the name, and null selects the default options.
        let results = unsafe {
            let results = sys::rd_kafka_queue_new(client.native_ptr());
            let topics = sys::rd_kafka_TopicCollection_of_topic_names(names.as_mut_ptr(), names.len());
            sys::rd_kafka_DescribeTopics(client.native_ptr(), topics, ptr::null(), results);
            sys::rd_kafka_TopicCollection_destroy(topics);
            results
        };
        Self { results, client: PhantomData }
    }

    /// The answer, if it arrives within `timeout`.
    pub(super) fn wait(&self, timeout: Duration) -> Option<Result<Topic, RDKafkaErrorCode>> {
        let timeout_ms = timeout.as_millis().try_into().unwrap_or(i32::MAX);
        // SAFETY: the queue is valid until `drop`. The event is read before it is destroyed, and nothing borrows it.
        unsafe {
            let event = sys::rd_kafka_queue_poll(self.results, timeout_ms);
            if event.is_null() {
                return None;
            }
            let topic = read_topic(event);
            sys::rd_kafka_event_destroy(event);
            Some(topic)
        }
    }
}

impl Drop for Describe<'_> {
    fn drop(&mut self) {
        // SAFETY: this is the only owner. A request that is still in flight holds its own reference.
        unsafe { sys::rd_kafka_queue_destroy(self.results) }
    }
}

/// # Safety
/// `event` must be a valid event.
unsafe fn read_topic(event: *mut sys::rd_kafka_event_t) -> Result<Topic, RDKafkaErrorCode> {
    // SAFETY: every pointer belongs to the event, and is checked for null or against its count before it is used.
    unsafe {
        let code = RDKafkaErrorCode::from(sys::rd_kafka_event_error(event));
        if code != RDKafkaErrorCode::NoError {
            return Err(code);
        }
        let (result, mut count) = (sys::rd_kafka_event_DescribeTopics_result(event), 0);
        if result.is_null() {
            return Err(RDKafkaErrorCode::BadMessage);
        }
        let topics = sys::rd_kafka_DescribeTopics_result_topics(result, &raw mut count);
        if count != 1 {
            return Err(RDKafkaErrorCode::BadMessage);
        }
        let topic = *topics;
        let error = sys::rd_kafka_TopicDescription_error(topic);
        if !error.is_null() {
            return Err(sys::rd_kafka_error_code(error).into());
        }
        let mut partitions = 0;
        sys::rd_kafka_TopicDescription_partitions(topic, &raw mut partitions);
        let uuid = sys::rd_kafka_TopicDescription_topic_id(topic);
        let (high, low) =
            (sys::rd_kafka_Uuid_most_significant_bits(uuid), sys::rd_kafka_Uuid_least_significant_bits(uuid));
        Ok(Topic { id: ((high, low) != (0, 0)).then(|| format!("{high:016x}{low:016x}")), partitions })
    }
}

/// The end offset of an assigned partition in its latest fetch response, without a request. `None` before the first.
pub(super) fn cached_end_offset<C: ClientContext>(client: &Client<C>, topic: &CStr, partition: i32) -> Option<i64> {
    let (mut first, mut end) = (-1, -1);
    // SAFETY: the client and the name are valid, and the call writes only the two numbers. On an error they stay -1.
    unsafe {
        sys::rd_kafka_get_watermark_offsets(
            client.native_ptr(),
            topic.as_ptr(),
            partition,
            &raw mut first,
            &raw mut end,
        );
    }
    (end >= 0).then_some(end)
}
