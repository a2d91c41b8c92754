//! A feed's position in a topic, and how it follows changes of the topic.

use serde::{Deserialize, Serialize};

use super::native::Topic;
use crate::source::{Event, Position, SourceError};

/// Keeps the encoded position below [`crate::source::MAX_POSITION`].
pub(super) const MAX_PARTITIONS: usize = 2048;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Offsets {
    pub topic_id: Option<String>,
    /// The offset of the next message, by partition.
    pub next: Vec<i64>,
}

impl Offsets {
    pub(super) fn decode(position: &str) -> Result<Self, SourceError> {
        serde_json::from_str(position).map_err(|error| SourceError(format!("The feed's position is invalid: {error}")))
    }

    pub(super) fn encode(&self) -> Position {
        serde_json::to_string(self).expect("strings and numbers are JSON")
    }

    /// Whether the offsets belong to an earlier topic of the same name. A topic never loses partitions, but a broker's
    /// metadata may lag, so their number is evidence only where there are no ids.
    pub(super) fn is_replaced_by(&self, topic: &Topic) -> bool {
        match (&self.topic_id, &topic.id) {
            (Some(old), Some(new)) => old != new,
            _ => topic.partitions < self.next.len(),
        }
    }

    /// Starts new partitions, and all those of a recreated topic, at their beginning.
    pub(super) fn follow(&mut self, name: &str, topic: &Topic) -> Option<Event> {
        let gap = self.is_replaced_by(topic).then(|| {
            self.next.clear();
            Event::Gap(format!(
                "The topic '{name}' was deleted and created again. Its unread messages are lost, and the feed \
                 continues at the beginning of the new topic."
            ))
        });
        self.topic_id = topic.id.clone().or(self.topic_id.take());
        self.next.resize(topic.partitions.max(self.next.len()), 0);
        gap
    }

    /// Moves each offset between the first and the end offset of its partition. One gap describes all moves.
    pub(super) fn clamp(&mut self, name: &str, first: &[i64], end: &[i64]) -> Option<Event> {
        let mut losses = Vec::new();
        for (partition, (next, (&first, &end))) in self.next.iter_mut().zip(first.iter().zip(end)).enumerate() {
            if *next < first {
                losses.push(format!("offsets {next} to {} of partition {partition} were removed", first - 1));
                *next = first;
            } else if *next > end {
                // Without an id, the likely cause is a recreated topic, all of whose messages are new.
                let resume = if self.topic_id.is_some() { end } else { first };
                losses.push(format!("partition {partition} ends before offset {next} and continues at {resume}"));
                *next = resume;
            }
        }
        let text = format!("Messages of the topic '{name}' are no longer available: {}.", losses.join("; "));
        (!losses.is_empty()).then_some(Event::Gap(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::MAX_POSITION;

    fn offsets(id: Option<&str>, next: &[i64]) -> Offsets {
        Offsets { topic_id: id.map(str::to_owned), next: next.to_vec() }
    }

    fn topic(id: Option<&str>, partitions: usize) -> Topic {
        Topic { id: id.map(str::to_owned), partitions }
    }

    #[test]
    fn the_encoding_is_frozen_and_bounded() {
        let frozen = r#"{"topicId":"a","next":[3,0]}"#;
        assert_eq!(offsets(Some("a"), &[3, 0]).encode(), frozen);
        assert_eq!(Offsets::decode(frozen).unwrap(), offsets(Some("a"), &[3, 0]));
        assert!(offsets(Some(&"f".repeat(32)), &[i64::MAX; MAX_PARTITIONS]).encode().len() <= MAX_POSITION);
    }

    #[test]
    fn only_a_recreated_topic_resets_the_offsets() {
        for (id, now, expected, is_gap) in [
            (Some("a"), topic(Some("a"), 3), offsets(Some("a"), &[3, 5, 0]), false),
            (Some("a"), topic(Some("a"), 1), offsets(Some("a"), &[3, 5]), false),
            (Some("a"), topic(None, 2), offsets(Some("a"), &[3, 5]), false),
            (None, topic(Some("a"), 2), offsets(Some("a"), &[3, 5]), false),
            (Some("a"), topic(Some("b"), 2), offsets(Some("b"), &[0, 0]), true),
            (None, topic(None, 1), offsets(None, &[0]), true),
        ] {
            let mut position = offsets(id, &[3, 5]);
            assert_eq!(position.follow("t", &now).is_some(), is_gap, "{now:?}");
            assert_eq!(position, expected);
        }
    }

    #[test]
    fn offsets_outside_the_log_are_moved_and_reported() {
        let mut position = offsets(Some("a"), &[3, 5, 9]);
        let Some(Event::Gap(text)) = position.clamp("t", &[7, 5, 1], &[8, 5, 4]) else { panic!("no gap") };
        assert!(text.contains("offsets 3 to 6 of partition 0") && text.contains("partition 2 ends before"), "{text}");
        assert_eq!(position.next, [7, 5, 4]);
        assert_eq!(position.clamp("t", &[7, 5, 1], &[8, 5, 4]), None);

        let mut without_id = offsets(None, &[9]);
        assert!(without_id.clamp("t", &[1], &[4]).is_some());
        assert_eq!(without_id.next, [1]);
    }
}
