//! The key-value store.

mod watches;
mod writers;

use std::collections::BTreeMap;

use protocol::{
    command::Origin,
    kv::{Answer, Change, Condition, Effect, Outcome, RECEIPT_TTL_MS, Read, Refusal, RequestId, Size, Write},
};

use super::*;
use crate::{
    apply::activations::kv::{self, OUTCOME_SLOTS},
    key_spaces::{KvExpiries, KvHeads, KvValues},
    query,
};

#[derive(Default)]
struct Store {
    state: MapState,
    now_ms: u64,
    sequence: u64,
}

impl Store {
    fn proposal(&mut self, changes: Vec<Change>) -> Write {
        self.sequence += 1;
        let origin = Origin { session: session(1, 1), sequence: self.sequence };
        Write { namespace: namespace(), origin, request: None, max_bytes: u64::MAX, depth: 0, changes, writer: None }
    }

    fn apply(&mut self, write: &Write) -> Outcome {
        kv::apply(&mut self.state, self.now_ms, write, &mut Batch::default()).unwrap()
    }

    fn write_with(&mut self, changes: Vec<Change>, edit: impl FnOnce(&mut Write)) -> Outcome {
        let mut write = self.proposal(changes);
        edit(&mut write);
        self.apply(&write)
    }

    fn write(&mut self, change: Change) -> Outcome {
        self.write_with(vec![change], |_| {})
    }

    fn read(&self, read: Read) -> Answer {
        query::kv::read(&self.state, &namespace(), read, self.now_ms).unwrap()
    }

    fn get(&self, key: &str) -> Option<String> {
        match self.read(Read::Get { key: key.to_owned(), max_bytes: u32::MAX }) {
            Answer::Entry(Some(entry)) => Some(String::from_utf8(entry.value.unwrap().into()).unwrap()),
            _ => None,
        }
    }

    fn pages(&self, pattern: &str) -> Vec<Vec<String>> {
        let page = |after| match self.read(Read::List { pattern: pattern.to_owned(), after }) {
            Answer::Page(page) => page,
            other => panic!("{other:?}"),
        };
        let pages = std::iter::successors(Some(page(None)), |last| Some(page(Some(last.next.clone()?))));
        pages.map(|page| page.keys).collect()
    }

    /// Heads, long values and expiries.
    fn rows(&self) -> [usize; 3] {
        let count = |space| self.state.0.keys().filter(|key| key[0] == space).count();
        [KvHeads::NUMBER, KvValues::NUMBER, KvExpiries::NUMBER].map(count)
    }
}

fn put(key: &str, value: &str, ttl_ms: Option<u64>) -> Change {
    Change::unconditional(key.to_owned(), Effect::Put { value: value.to_owned().into(), ttl_ms })
}

fn increment(by: i64) -> Change {
    Change::unconditional("n".to_owned(), Effect::Increment { by, ttl_ms: None })
}

#[test]
fn a_repeated_proposal_is_applied_once_even_after_its_outcome_is_gone() {
    for (incarnation, sequence) in [(1, 1 + OUTCOME_SLOTS), (2, 1)] {
        let mut store = Store::default();
        let first = store.proposal(vec![increment(1)]);
        assert_eq!(store.apply(&first), store.apply(&first));
        let origin = Origin { session: session(1, incarnation), sequence };
        store.apply(&Write { origin, ..first.clone() }).unwrap();
        assert_eq!(store.apply(&first), Err(Refusal::Forgotten));
        assert_eq!(store.get("n").unwrap(), "2");
    }
}

#[test]
fn a_repeated_request_is_applied_once_until_its_receipt_expires() {
    let mut store = Store::default();
    let send = |store: &mut Store, fingerprint| {
        let request = Some(RequestId { digest: 7, fingerprint });
        store.write_with(vec![increment(1)], |write| write.request = request).map(|applied| applied.counters[0])
    };
    assert_eq!([1, 1, 2].map(|fingerprint| send(&mut store, fingerprint)), [Ok(1), Ok(1), Err(Refusal::Mismatch)]);
    assert_eq!(store.pages("*"), [["n"]]);
    store.now_ms = RECEIPT_TTL_MS;
    assert_eq!(send(&mut store, 1), Ok(2));
    assert_eq!(store.read(Read::Size), Answer::Size(Size { keys: 1, key_bytes: 1, value_bytes: 1, receipts: 1 }));
}

#[test]
fn neither_an_expired_key_nor_its_version_comes_back() {
    let mut store = Store::default();
    let condition = Condition::Version(store.write(put("lock", "a", Some(10))).unwrap().version);
    let renewal = Change { condition, ..put("lock", "a", Some(10)) };
    for now_ms in [10, 9] {
        store.now_ms = now_ms;
        assert_eq!(store.write(renewal.clone()), Err(Refusal::ConditionFailed(0)));
    }
    store.write(put("lock", "b", None)).unwrap();
    assert_eq!(store.write(renewal), Err(Refusal::ConditionFailed(0)));
}

#[test]
fn the_limit_refuses_only_growth_and_a_counter_does_not_wrap() {
    let mut store = Store::default();
    for (value, max_bytes, fits) in [("abc", 67, false), ("abc", 68, true), ("abcd", 68, false), ("xyz", 0, true)] {
        let outcome = store.write_with(vec![put("k", value, None)], |write| write.max_bytes = max_bytes);
        assert_eq!(outcome.err(), (!fits).then_some(Refusal::Full), "{value} in {max_bytes}");
    }
    store.write(increment(i64::MAX)).unwrap();
    assert_eq!(store.write(increment(1)), Err(Refusal::NotAnInteger(0)));
}

#[test]
fn pages_are_bounded_and_miss_no_key() {
    let (mut store, keys) = (Store::default(), (0..10_500).map(|n| format!("k{n:05}")).collect::<Vec<_>>());
    store.write_with(keys.iter().map(|key| put(key, "", None)).collect(), |_| {}).unwrap();
    assert_eq!(store.pages("*"), keys.chunks(1000).collect::<Vec<_>>());
    assert_eq!(store.pages("*10499"), [vec![], vec!["k10499"]]);
    assert_eq!(store.pages("k10499"), [["k10499"]]);
}

#[test]
fn a_purge_spares_other_namespaces_and_later_writes() {
    let (mut store, change) = (Store::default(), put("k", &"x".repeat(600), Some(5)));
    store.write_with(vec![change.clone()], |write| write.namespace = EntityName::new("ns2").unwrap()).unwrap();
    for rows in [1, 2] {
        store.write(change.clone()).unwrap();
        kv::purge(&mut store.state, &namespace(), 1).unwrap();
        assert_eq!((store.rows(), store.get("k").is_some()), ([rows; 3], rows == 2));
    }
}

#[test]
fn the_stored_bytes_are_frozen() {
    let mut store = Store::default();
    store.write(put("k", "v", Some(5))).unwrap();
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let rows: Vec<_> = store.state.0.iter().map(|(key, value)| format!("{}={}", hex(key), hex(value))).collect();
    let frozen = [
        "40 00026e73 6b = 01 ONE 010500000000000000 01000000 01 01 ONE 76",
        "42 00026e73 0000000000000005 6b = 01",
        "43 6e73 = 01 ONE ONE ONE ONE 0000000000000000",
        "44 0000000000000001 00000001 = 01 ONE ONE ONE 00000000 ONE 00000000 0000000000000000",
    ];
    assert_eq!(rows, frozen.map(|row| row.replace("ONE", "0100000000000000").replace(' ', "")));
}

proptest! {
    #[test]
    fn batches_act_atomically_on_a_map_and_leave_no_stray_rows(
        batches in prop::collection::vec(
            prop::collection::btree_map("[abc]", (0..4, prop::option::of(any::<bool>()), prop::option::of(1..4_u64)), 1..3),
            1..30,
        )
    ) {
        let (mut store, mut model) = (Store::default(), BTreeMap::<String, (String, Option<u64>)>::new());
        for batch in batches {
            let (mut next, mut is_valid, mut changes) = (model.clone(), true, Vec::new());
            for (key, (kind, must_exist, ttl_ms)) in batch {
                let (old, expires_ms) = (next.remove(&key), ttl_ms.map(|ttl_ms| store.now_ms + ttl_ms));
                is_valid &= must_exist.is_none_or(|must_exist| must_exist == old.is_some());
                let effect = match kind {
                    0 => Effect::Delete,
                    1 => {
                        let (number, expires_ms) = old.map_or((Ok(0), expires_ms), |old| (old.0.parse::<i64>(), old.1));
                        is_valid &= number.is_ok();
                        next.insert(key.clone(), ((number.unwrap_or(0) + 7).to_string(), expires_ms));
                        Effect::Increment { by: 7, ttl_ms }
                    }
                    _ => {
                        let value = "5".repeat(if kind == 2 { 1 } else { 600 });
                        next.insert(key.clone(), (value.clone(), expires_ms));
                        Effect::Put { value: value.into(), ttl_ms }
                    }
                };
                let condition = must_exist.map(|exists| if exists { Condition::Exists } else { Condition::Absent });
                changes.push(Change { key, condition: condition.unwrap_or(Condition::Always), effect });
            }
            prop_assert_eq!(store.write_with(changes, |_| {}).is_ok(), is_valid);
            if is_valid {
                model = next;
            }
            store.now_ms += 1;
            model.retain(|_, (_, expires_ms)| expires_ms.is_none_or(|expires_ms| store.now_ms < expires_ms));
            prop_assert_eq!(store.pages("*").concat(), model.keys().cloned().collect::<Vec<_>>());
            for key in ["a", "b", "c"] {
                prop_assert_eq!(store.get(key), model.get(key).map(|entry| entry.0.clone()));
            }
        }
        for (_, key) in query::kv::expired(&store.state, &namespace(), 0, store.now_ms).unwrap() {
            store.write(Change::unconditional(key, Effect::Check)).unwrap();
        }
        let long = model.values().filter(|entry| entry.0.len() == 600).count();
        prop_assert_eq!(store.rows(), [model.len(), long, model.values().filter(|entry| entry.1.is_some()).count()]);
        let (keys, value_bytes) = (model.len() as u64, model.values().map(|entry| entry.0.len() as u64).sum());
        prop_assert_eq!(store.read(Read::Size), Answer::Size(Size { keys, key_bytes: keys, value_bytes, receipts: 0 }));
    }
}
