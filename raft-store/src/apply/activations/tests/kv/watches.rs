//! The change logs of feeds that watch keys.

use protocol::{
    Revision,
    feed::{FeedChange, FeedCommit, FeedId, FeedOp, Guard, Progress},
    kv::watch::{Event, Events, MAX_DEPTH, MAX_EVENT_VALUE, MAX_LOG_BYTES, MAX_LOG_EVENTS, Operation, Watch},
};

use super::*;
use crate::{
    apply::activations::feeds,
    key_spaces::{KvEvents, KvLogs, KvWatches},
};

fn at(position: u64) -> Progress {
    Progress { position: position.to_string(), remaining: 0, deferred: Vec::new() }
}

fn delete(key: &str) -> Change {
    Change::unconditional(key.to_owned(), Effect::Delete)
}

impl Store {
    fn feed_op(&mut self, op: &FeedOp) {
        feeds::apply(&mut self.state, self.now_ms, op, &mut Batch::default()).unwrap();
    }

    /// The feed was created at the index of `meta` that equals its id.
    fn watch(&mut self, id: u64, prefix: &str, includes_values: bool) {
        let (feed, watch) = (FeedId(id.into()), Watch { prefix: prefix.to_owned(), includes_values });
        self.feed_op(&FeedOp::OpenWatch { feed, namespace: namespace(), seen: Revision(id), progress: at(0), watch });
    }

    fn consume(&mut self, id: u128, sequence: u64, position: u64) {
        let guard = Guard::Position { sequence, progress: at(position) };
        let change = FeedChange { feed: FeedId(id), guard, events: 0, gaps: 0, last_gap: None };
        let (fires, failures) = Default::default();
        self.feed_op(&FeedOp::Commit(FeedCommit {
            session: session(1, 1),
            namespace: namespace(),
            change,
            fires,
            failures,
        }));
    }

    fn changes(&self, id: u128) -> Option<Events> {
        match self.read(Read::Changes { feed: FeedId(id), after: 0 }) {
            Answer::Changes(events) => events,
            other => panic!("{other:?}"),
        }
    }

    fn logged(&self, id: u128) -> Vec<(String, Operation)> {
        self.changes(id).unwrap().events.into_iter().map(|Event { key, operation, .. }| (key, operation)).collect()
    }

    fn watch_rows(&self) -> Vec<String> {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let rows = self
            .state
            .0
            .iter()
            .filter(|(key, _)| [KvWatches::NUMBER, KvLogs::NUMBER, KvEvents::NUMBER].contains(&key[0]));
        rows.map(|(key, value)| format!("{}={}", hex(key), hex(value))).collect()
    }
}

#[test]
fn each_change_is_logged_once_for_each_feed_that_watches_it() {
    let mut store = Store::default();
    store.write(put("a.old", "", None)).unwrap();
    for _ in 0..2 {
        store.watch(1, "a.", true);
    }
    store.watch(2, "", false);
    let long = "x".repeat(MAX_EVENT_VALUE + 1);
    let mut write =
        store.proposal(vec![put("a.1", "v", Some(5)), put("a.2", &long, None), increment(1), delete("a.absent")]);
    write.request = Some(RequestId { digest: 1, fingerprint: 1 });
    assert_eq!(store.apply(&write), store.apply(&write));
    store.write_with(write.changes.clone(), |again| again.request = write.request).unwrap();
    store.write_with(vec![delete("a.2"), Change { condition: Condition::Absent, ..delete("n") }], |_| {}).unwrap_err();
    store.write_with(vec![put("a.1", "", None)], |write| write.namespace = EntityName::new("ns2").unwrap()).unwrap();
    store.write(delete("a.old")).unwrap();
    store.now_ms = RECEIPT_TTL_MS;
    for (_, key) in query::kv::expired(&store.state, &namespace(), 0, store.now_ms).unwrap() {
        store.write(Change::unconditional(key, Effect::Check)).unwrap();
    }

    let named = |events: &[(&str, Operation)]| {
        events.iter().map(|(key, it)| ((*key).to_owned(), it.clone())).collect::<Vec<_>>()
    };
    let stored = |length: usize, value: Option<&'static str>| Operation::Put {
        length: length as u32,
        value: value.map(Into::into),
    };
    let end = [("a.old", Operation::Delete), ("a.1", Operation::Expire)];
    let first = [("a.1", stored(1, Some("v"))), ("a.2", stored(long.len(), None))];
    assert_eq!(store.logged(1), [named(&first), named(&end)].concat());
    let second = [("a.1", stored(1, None)), ("a.2", stored(long.len(), None)), ("n", stored(1, None))];
    assert_eq!(store.logged(2), [named(&second), named(&end)].concat());
}

#[test]
fn a_full_log_refuses_watched_writes_until_its_feed_has_advanced() {
    let large = "x".repeat(MAX_EVENT_VALUE - 1);
    for (value, fitting) in [("", MAX_LOG_EVENTS), (&large, MAX_LOG_BYTES / MAX_EVENT_VALUE as u64)] {
        let mut store = Store::default();
        store.watch(1, "w", true);
        for _ in 0..fitting {
            store.write(put("w", value, Some(5))).unwrap();
        }
        let request = Some(RequestId { digest: 1, fingerprint: 1 });
        let write =
            |store: &mut Store| store.write_with(vec![increment(1), put("w", "new", None)], |it| it.request = request);
        assert_eq!(write(&mut store), Err(Refusal::ChangeLogFull(1)));
        assert_eq!(store.write(increment(1)).unwrap().counters, [1]);
        store.now_ms = 5;
        store.write(Change::unconditional("w".to_owned(), Effect::Check)).unwrap();
        let read = store.changes(1).unwrap();
        assert_eq!(read.last + read.remaining, fitting + 1, "an expiry is logged beyond the limit");

        store.consume(1, 7, read.last);
        assert_eq!(write(&mut store), Err(Refusal::ChangeLogFull(1)), "an outdated commit trims nothing");
        store.consume(1, 0, read.last);
        assert_eq!(write(&mut store).unwrap().counters, [2]);
        store.consume(1, 1, fitting + 2);
        assert_eq!(store.watch_rows().len(), 2);
        assert_eq!(apply::get::<KvLogs>(&store.state, &FeedId(1)).unwrap().unwrap().bytes, 0);
    }
}

#[test]
fn only_changes_of_watched_keys_have_a_depth_limit() {
    let mut store = Store::default();
    store.watch(1, "w", false);
    let mut write = |change, depth| store.write_with(vec![change], |write| write.depth = depth).err();
    assert_eq!(write(put("w", "", Some(5)), MAX_DEPTH - 1), None);
    assert_eq!(write(put("w", "", None), MAX_DEPTH), Some(Refusal::TooDeep(0)));
    assert_eq!(write(delete("w"), u8::MAX), Some(Refusal::TooDeep(0)));
    assert_eq!(write(put("other", "", None), MAX_DEPTH), None);
    store.now_ms = 5;
    store.write(put("w", "", None)).unwrap();
    let depths: Vec<u8> = store.changes(1).unwrap().events.iter().map(|event| event.depth).collect();
    assert_eq!(depths, [MAX_DEPTH, MAX_DEPTH, 1], "an expiry does not begin a new chain");
}

#[test]
fn a_deleted_feed_and_one_that_a_backup_lacks_leave_no_log() {
    let mut store = Store::default();
    for id in 1..=3 {
        store.watch(id, "k", true);
    }
    store.write(put("k", "v", None)).unwrap();
    feeds::remove_watches_after(&mut store.state, Revision(2)).unwrap();
    store.feed_op(&FeedOp::Remove { feed: FeedId(2), namespace: namespace(), deleted: Revision(4) });
    store.watch(2, "k", true);
    assert_eq!([1, 2, 3].map(|id| store.changes(id).is_some()), [true, false, false]);
    let frozen = [
        "45 6e73 = 01 ONE ONE0000000000000000 ONE ONE6b 01",
        "46 00000000000000000000000000000001 = 01 0000000000000000 ONE 0200000000000000",
        "47 00000000000000000000000000000001 0000000000000001 = 01 ONE6b 00000000 01000000 01ONE76 ONE 0000000000000000 01",
    ];
    assert_eq!(store.watch_rows(), frozen.map(|row| row.replace("ONE", "0100000000000000").replace(' ', "")));
    store.feed_op(&FeedOp::Remove { feed: FeedId(1), namespace: namespace(), deleted: Revision(5) });
    assert_eq!(store.watch_rows(), [""; 0]);
}
