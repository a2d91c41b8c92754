//! Decides whether a feed waits for its rules, and skips its events if it must not.
//!
//! Every feed may wait, except one whose server would fill its disk meanwhile. Such a feed reports one gap for all the
//! events that it skips until the next fire, because a busy source has several batches a second.

use std::time::Duration;

use tokio::time::Instant;

use crate::{context::Context, host::Counts, source::Event, subscription::Loaded};

/// How long the server's answer holds. Each question takes a connection.
const ANSWER_TTL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Waiting {
    /// Whether the server lets the feed wait, and when it said so.
    answer: Option<(bool, Instant)>,
    /// Whether a gap covers the events that are skipped now.
    has_gap: bool,
    /// The events that were skipped since the last commit.
    skipped: u32,
}

impl Waiting {
    fn recent_answer(&self) -> Option<bool> {
        self.answer.filter(|(_, since)| since.elapsed() < ANSWER_TTL).map(|(can_wait, _)| can_wait)
    }

    pub fn is_ruled_out(&self) -> bool {
        self.recent_answer() == Some(false)
    }

    /// If the server does not answer, the feed waits, because skipping cannot be undone.
    pub async fn is_allowed(&mut self, context: &Context, loaded: &Loaded) -> bool {
        if !loaded.source.may_fill_server() {
            return true;
        }
        if let Some(can_wait) = self.recent_answer() {
            return can_wait;
        }
        let can_wait = context.connectors.can_wait(loaded.source, &loaded.feed).await.unwrap_or(true);
        self.answer = Some((can_wait, Instant::now()));
        can_wait
    }

    /// Removes the fires from `events`, which no rule takes because of `reason`.
    pub fn skip(&mut self, events: &mut Vec<Event>, reason: &str) {
        let before = events.len();
        events.retain(|event| event.payload().is_none());
        self.skipped += (before - events.len()) as u32;
        if !std::mem::replace(&mut self.has_gap, true) {
            events.push(Event::Gap(format!(
                "{reason} The feed skips all changes until a rule can run, because the server would retain its log \
                 without bound. Set max_slot_wal_keep_size to let the feed wait instead."
            )));
        }
    }

    /// The `admitted` events of a commit, and those that it passes over.
    pub fn with_skipped(&self, admitted: Counts) -> Counts {
        Counts { without_rules: admitted.without_rules + self.skipped, ..admitted }
    }

    pub fn committed(&mut self, counts: Counts) {
        self.skipped = 0;
        self.has_gap &= counts.fired == 0;
    }
}

#[cfg(test)]
mod tests {
    use protocol::RawJson;

    use super::*;

    #[test]
    fn one_gap_covers_all_skipped_events_until_the_next_fire() {
        let (fire, failed) = (Event::Fire(RawJson::empty_object()), Event::Failed("too large".to_owned()));
        let mut waiting = Waiting::default();
        for (fired_before, has_gap) in [(0, true), (0, false), (1, true)] {
            waiting.committed(Counts { fired: fired_before, ..Counts::default() });
            let mut events = vec![fire.clone(), failed.clone(), fire.clone()];
            waiting.skip(&mut events, "No rule.");
            assert_eq!((&events[0], events.len()), (&failed, 1 + usize::from(has_gap)));
            assert!(events[1..].iter().all(|event| matches!(event, Event::Gap(text) if text.starts_with("No rule. "))));
            assert_eq!(waiting.with_skipped(Counts::default()).without_rules, 2);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_of_the_server_expires() {
        let waiting = Waiting { answer: Some((false, Instant::now())), ..Waiting::default() };
        assert!(waiting.is_ruled_out());
        tokio::time::advance(ANSWER_TTL).await;
        assert!(!waiting.is_ruled_out());
    }
}
