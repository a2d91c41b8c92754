//! Divides a fire's messages for a namespace whose payload limit is below the size of a batch, and for a trigger with
//! an ordered rule. It runs in the node, which knows the limit and the rules at the moment of each commit.

use std::collections::BTreeMap;

use protocol::{RawJson, ordering::OrderingKeys};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::payload::{HEAD, TAIL};
use crate::source::Event;

#[derive(Deserialize)]
struct Fire<M> {
    messages: Vec<M>,
}

#[derive(Deserialize)]
struct Origin {
    topic: String,
    partition: i32,
    offset: i64,
}

/// Replaces an untrusted payload above `limit` bytes with fires of fewer messages, or with a failure if it has only one.
pub(crate) fn split(payload: &RawJson, limit: usize) -> Vec<Event> {
    let bytes = payload.as_str().len();
    let failed = |subject: &str| {
        let problem = format!("needs a payload of {bytes} bytes; the namespace's payload limit is {limit}");
        vec![Event::Failed(format!("{subject} {problem}."))]
    };
    let messages =
        serde_json::from_str(payload.as_str()).map(|fire: Fire<&RawValue>| fire.messages).unwrap_or_default();
    let origins: Result<Vec<Origin>, _> = messages.iter().map(|message| serde_json::from_str(message.get())).collect();
    match origins.as_deref() {
        Err(_) | Ok([]) => failed("The event"),
        Ok([Origin { topic, partition, offset }]) => {
            failed(&format!("The message at offset {offset} of partition {partition} of the topic '{topic:.256}'"))
        }
        Ok(_) => pack(&messages, limit),
    }
}

/// Replaces a fire with one for each of its partitions.
pub(crate) fn split_by_partition(event: Event) -> Vec<Event> {
    match event.payload().and_then(partitions) {
        Some(partitions) if partitions.len() > 1 => {
            partitions.values().flat_map(|messages| pack(messages, usize::MAX)).collect()
        }
        _ => vec![event],
    }
}

fn partitions(payload: &RawJson) -> Option<BTreeMap<i32, Vec<&RawValue>>> {
    let fire: Fire<&RawValue> = serde_json::from_str(payload.as_str()).ok()?;
    let mut partitions: BTreeMap<i32, Vec<&RawValue>> = BTreeMap::new();
    for message in fire.messages {
        let origin: Origin = serde_json::from_str(message.get()).ok()?;
        partitions.entry(origin.partition).or_default().push(message);
    }
    Some(partitions)
}

/// The key `topic/partition`. If a rule became ordered just after the decision not to split, the fire holds the whole
/// topic.
pub(super) fn partition_key(payload: &RawJson) -> Option<OrderingKeys> {
    let fire: Fire<Origin> = payload.read().ok()?;
    let first = fire.messages.first()?;
    if fire.messages.iter().any(|message| message.partition != first.partition) {
        return Some(OrderingKeys::in_group(&first.topic, &[]));
    }
    Some(OrderingKeys::in_group(&first.topic, &[&first.partition.to_string()]))
}

/// Fills each fire up to `limit`. A message above it gets a fire of its own.
fn pack(messages: &[&RawValue], limit: usize) -> Vec<Event> {
    let mut parts: Vec<Vec<u8>> = Vec::new();
    for message in messages.iter().map(|message| message.get().as_bytes()) {
        match parts.last_mut() {
            Some(part) if part.len() + 1 + message.len() + TAIL.len() <= limit => {
                part.push(b',');
                part.extend_from_slice(message);
            }
            _ => parts.push([HEAD, message].concat()),
        }
    }
    let finish = |mut part: Vec<u8>| {
        part.extend_from_slice(TAIL);
        Event::Fire(RawJson::checked(str::from_utf8(&part).expect("only JSON was written")))
    };
    parts.into_iter().map(finish).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn payload(messages: &[(u32, &str)]) -> RawJson {
        let message = |(offset, value): &(u32, &str)| {
            format!(r#"{{"value":{value},"topic":"t","partition":2,"offset":{offset},"key":null}}"#)
        };
        RawJson::checked(&format!(r#"{{"messages":[{}]}}"#, messages.iter().map(message).collect::<Vec<_>>().join(",")))
    }

    #[test]
    fn parts_are_filled_to_the_last_byte_and_keep_the_order_and_text_of_messages() {
        let large = "7".repeat(500);
        let messages = [(0, "1.10"), (1, "2.20"), (2, "3.30"), (3, large.as_str()), (4, "1e3")];
        let part = |range: std::ops::Range<usize>| Event::Fire(payload(&messages[range]));
        let two = payload(&messages[..2]).as_str().len();
        assert_eq!(split(&payload(&messages), two), [0..2, 2..3, 3..4, 4..5].map(part));
        assert_eq!(split(&payload(&messages), two - 1), [0..1, 1..2, 2..3, 3..4, 4..5].map(part));
    }

    #[test]
    fn each_partition_gets_one_fire_and_its_own_key() {
        let fire = |origins: &[(i32, i64)]| {
            let message =
                |(partition, offset): &(i32, i64)| json!({"topic": "t", "partition": partition, "offset": offset});
            RawJson::from(json!({"messages": origins.iter().map(message).collect::<Vec<_>>()}))
        };
        let mixed = fire(&[(1, 7), (0, 3), (1, 8)]);
        let parts = [fire(&[(0, 3)]), fire(&[(1, 7), (1, 8)])];
        assert_eq!(partition_key(&parts[1]).unwrap().as_slice(), ["t/1"]);
        assert_eq!(partition_key(&mixed), Some(OrderingKeys::in_group("t", &[])));
        assert_eq!(split_by_partition(Event::Fire(mixed)), parts.map(Event::Fire));
        for other in [Event::Gap("gap".into()), Event::Fire(fire(&[])), Event::Fire(RawJson::empty_object())] {
            assert_eq!(split_by_partition(other.clone()), [other]);
        }
    }

    #[test]
    fn what_cannot_be_divided_fails() {
        let text = "The message at offset 9 of partition 2 of the topic 't' needs a payload of 74 bytes; the \
                    namespace's payload limit is 10.";
        assert_eq!(split(&payload(&[(9, "1")]), 10), [Event::Failed(text.to_owned())]);
        for json in ["{}", r#"{"messages":[]}"#, r#"{"messages":[1,2]}"#] {
            let events = split(&RawJson::checked(json), 1);
            assert!(matches!(&events[..], [Event::Failed(text)] if text.starts_with("The event needs")), "{json}");
        }
    }
}
