//! The payload of a fire, as in OpenWhisk: `{"messages": [{"value", "topic", "partition", "offset", "key"}, …]}`.
//! A message has further members only for what OpenWhisk would drop.

use protocol::RawJson;
use rdkafka::Message;

use super::native::Header;
use crate::{
    source::{Event, MAX_BATCH_EVENTS, MAX_PAYLOAD},
    sources::broker::{Encoding, Undecodable, write_base64, write_json},
};

pub(super) const HEAD: &[u8] = br#"{"messages":["#;
pub(super) const TAIL: &[u8] = b"]}";

/// The events of one batch: at most one fire, and a failure for each message that cannot be part of any.
pub(super) struct Payload {
    topic: String,
    encoding: Encoding,
    is_binary_key: bool,
    /// [`HEAD`] and the messages so far.
    json: Vec<u8>,
    failures: Vec<Event>,
}

/// The message was not added, and belongs in the next batch.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Full;

impl Payload {
    /// `topic` must need no escaping in JSON, as no valid name does.
    pub(super) fn new(topic: &str, encoding: Encoding, is_binary_key: bool) -> Self {
        Self { topic: topic.to_owned(), encoding, is_binary_key, json: HEAD.to_vec(), failures: Vec::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.json.len() == HEAD.len() && self.failures.is_empty()
    }

    pub(super) fn push(&mut self, message: &impl Message, headers: &[Header<'_>]) -> Result<(), Full> {
        if self.failures.len() + 1 == MAX_BATCH_EVENTS {
            return Err(Full);
        }
        let parts = headers.iter().flat_map(|&(name, value)| [Some(name), value]);
        let size: usize = parts.chain([message.payload(), message.key()]).flatten().map(<[u8]>::len).sum();
        let too_large = || format!("has {size} bytes and does not fit a payload of {MAX_PAYLOAD} bytes");
        let before = self.json.len();
        let is_first = before == HEAD.len();
        let problem = if size > MAX_PAYLOAD {
            Some(too_large())
        } else {
            match self.write(message, headers, is_first) {
                Ok(()) if self.json.len() + TAIL.len() <= MAX_PAYLOAD => return Ok(()),
                Ok(()) => is_first.then(too_large),
                Err(problem) => Some(problem.to_string()),
            }
        };
        self.json.truncate(before);
        let problem = problem.ok_or(Full)?;
        let (topic, partition, offset) = (&self.topic, message.partition(), message.offset());
        let text = format!("The message at offset {offset} of partition {partition} of the topic '{topic}' {problem}.");
        self.failures.push(Event::Failed(text));
        Ok(())
    }

    /// Returns the events and starts an empty batch.
    pub(super) fn take(&mut self) -> Vec<Event> {
        let mut events = std::mem::take(&mut self.failures);
        if self.json.len() > HEAD.len() {
            self.json.extend_from_slice(TAIL);
            let json = str::from_utf8(&self.json).expect("only JSON was written");
            events.insert(0, Event::Fire(RawJson::checked(json)));
        }
        self.json.truncate(HEAD.len());
        // Escapes can make a rejected message six times as large as a payload.
        self.json.shrink_to(2 * MAX_PAYLOAD);
        events
    }

    fn write(&mut self, message: &impl Message, headers: &[Header<'_>], is_first: bool) -> Result<(), Undecodable> {
        let out = &mut self.json;
        if !is_first {
            out.push(b',');
        }
        out.extend_from_slice(br#"{"value":"#);
        match message.payload() {
            None => out.extend_from_slice(b"null"),
            Some(value) => match self.encoding.write(out, value) {
                Err(Undecodable::NotJson) => write_json(out, &String::from_utf8_lossy(value)),
                result => result?,
            },
        }
        out.extend_from_slice(br#","topic":""#);
        out.extend_from_slice(self.topic.as_bytes());
        out.extend_from_slice(br#"","partition":"#);
        write_json(out, &message.partition());
        out.extend_from_slice(br#","offset":"#);
        write_json(out, &message.offset());
        out.push(b',');
        match message.key() {
            Some(key) if self.is_binary_key => {
                out.extend_from_slice(br#""key":"#);
                write_base64(out, key);
            }
            key => write_text(out, "key", key),
        }
        for (index, &(name, value)) in headers.iter().enumerate() {
            out.extend_from_slice(if index == 0 { br#","headers":[{"# } else { b"},{" });
            write_text(out, "key", Some(name));
            out.push(b',');
            write_text(out, "value", value);
        }
        out.extend_from_slice(if headers.is_empty() { b"}" } else { b"}]}" });
        Ok(())
    }
}

/// Appends the member `name`. Binary keys and headers are common and often unused, so they fail no message: the text has
/// U+FFFD for invalid bytes, as in OpenWhisk, and the member `{name}Base64` has the exact ones.
fn write_text(out: &mut Vec<u8>, name: &str, bytes: Option<&[u8]>) {
    write_json(out, name);
    out.push(b':');
    write_json(out, &bytes.map(String::from_utf8_lossy));
    if let Some(bytes) = bytes.filter(|bytes| str::from_utf8(bytes).is_err()) {
        out.extend_from_slice(format!(r#","{name}Base64":"#).as_bytes());
        write_base64(out, bytes);
    }
}

#[cfg(test)]
mod tests {
    use rdkafka::{Timestamp, message::OwnedMessage};
    use serde_json::{Value, json};

    use super::*;

    fn message(offset: i64, value: Option<&[u8]>, key: Option<&[u8]>) -> OwnedMessage {
        let (value, key) = (value.map(<[u8]>::to_vec), key.map(<[u8]>::to_vec));
        OwnedMessage::new(value, key, "t".to_owned(), Timestamp::NotAvailable, 2, offset, None)
    }

    fn text_payload() -> Payload {
        Payload::new("t", Encoding::default(), false)
    }

    fn fire(event: &Event) -> &RawJson {
        let Event::Fire(json) = event else { panic!("not a fire: {event:?}") };
        json
    }

    #[test]
    fn messages_have_the_shape_of_openwhisk() {
        let mut payload = Payload::new("t", Encoding { is_json: true, is_binary: false }, false);
        payload.push(&message(7, Some(b"\xff"), None), &[]).unwrap();
        payload.push(&message(8, Some(br#"{"a":1}"#), Some(b"k\xff")), &[]).unwrap();
        payload.push(&message(9, Some(b"no json"), None), &[]).unwrap();
        payload.push(&message(10, None, Some(b"")), &[]).unwrap();
        let events = payload.take();
        let expected = json!({ "messages": [
            { "value": { "a": 1 }, "topic": "t", "partition": 2, "offset": 8, "key": "k\u{fffd}", "keyBase64": "a/8=" },
            { "value": "no json", "topic": "t", "partition": 2, "offset": 9, "key": null },
            { "value": null, "topic": "t", "partition": 2, "offset": 10, "key": "" },
        ] });
        assert_eq!(fire(&events[0]).read::<Value>().unwrap(), expected);
        assert!(matches!(&events[1..], [Event::Failed(text)] if text.contains("offset 7 of partition 2")));
        assert!(payload.is_empty() && payload.take().is_empty());
    }

    #[test]
    fn headers_keep_their_order_repeats_and_bytes() {
        let mut payload = text_payload();
        let headers: [Header<'_>; 3] = [(b"tag", Some(b"a")), (b"tag", None), (b"\xff", Some(b"\xff"))];
        payload.push(&message(0, None, None), &headers).unwrap();
        let expected = json!([
            { "key": "tag", "value": "a" },
            { "key": "tag", "value": null },
            { "key": "\u{fffd}", "keyBase64": "/w==", "value": "\u{fffd}", "valueBase64": "/w==" },
        ]);
        assert_eq!(fire(&payload.take()[0]).read::<Value>().unwrap()["messages"][0]["headers"], expected);
    }

    #[test]
    fn a_payload_is_filled_to_the_last_byte() {
        let mut payload = text_payload();
        payload.push(&message(0, Some(b""), None), &[]).unwrap();
        let room = MAX_PAYLOAD - fire(&payload.take()[0]).as_str().len();

        payload.push(&message(0, Some(&vec![b'x'; room]), None), &[]).unwrap();
        assert_eq!(payload.push(&message(1, Some(b""), None), &[]), Err(Full));
        assert_eq!(fire(&payload.take()[0]).as_str().len(), MAX_PAYLOAD);

        for value in [vec![b'x'; room + 1], vec![0; room / 5], vec![b'x'; MAX_PAYLOAD + 1]] {
            payload.push(&message(0, Some(&value), None), &[]).unwrap();
            assert!(matches!(&payload.take()[..], [Event::Failed(text)] if text.contains("does not fit")));
        }
    }

    #[test]
    fn failures_respect_the_limit_of_a_batch() {
        let mut payload = text_payload();
        payload.push(&message(0, Some(b"fine"), None), &[]).unwrap();
        let accepted = (1..1000).take_while(|&offset| payload.push(&message(offset, Some(b"\xff"), None), &[]).is_ok());
        assert_eq!(accepted.count(), MAX_BATCH_EVENTS - 1);
        assert_eq!(payload.take().len(), MAX_BATCH_EVENTS);
    }
}
