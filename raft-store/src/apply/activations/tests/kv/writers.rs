//! Writers, which have one receipt for all their writes.

use protocol::{
    kv::{MAX_RECEIPTS, writer::Writer},
    level::FeatureLevel,
};

use super::*;
use crate::key_spaces::{KvSummaries, KvSummary, Level};

const MINUTE_MS: u64 = 60_000;

impl Store {
    fn at_level(level: FeatureLevel) -> Self {
        let mut store = Self::default();
        store.set_level(level);
        store
    }

    fn set_level(&mut self, level: FeatureLevel) {
        crate::apply::put::<Level>(&mut self.state, &(), &level);
    }

    /// A new proposal of an increment, which is write `number` of the writer `name`.
    fn attempt(&mut self, name: char, number: u64) -> Write {
        let request = Some(RequestId { digest: (u128::from(name) << 64) | u128::from(number), fingerprint: 9 });
        let writer = Some(Writer { name: name.to_string(), number });
        Write { request, writer, ..self.proposal(vec![increment(1)]) }
    }

    fn sum_after(&mut self, name: char, number: u64) -> Result<i64, Refusal> {
        let write: Write = self.attempt(name, number);
        self.apply(&write).map(|applied| applied.counters[0])
    }

    fn summary(&self) -> KvSummary {
        crate::apply::get::<KvSummaries>(&self.state, &namespace()).unwrap().unwrap()
    }

    fn sweep_at(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        for (_, key) in query::kv::expired(&self.state, &namespace(), 0, now_ms).unwrap() {
            self.write(Change::unconditional(key, Effect::Check)).unwrap();
        }
    }
}

#[test]
fn a_writers_last_write_is_replayed_and_earlier_ones_are_refused() {
    let mut store = Store::at_level(FeatureLevel::V4);
    let sums = [1, 1, 2, 2, 1, 7].map(|number| store.sum_after('a', number));
    assert_eq!(sums, [Ok(1), Ok(1), Ok(2), Ok(2), Err(Refusal::Superseded), Ok(3)]);
    let mut other: Write = store.attempt('a', 7);
    other.request.as_mut().unwrap().fingerprint += 1;
    assert_eq!(store.apply(&other), Err(Refusal::Mismatch));
    assert_eq!(store.sum_after('b', 1), Ok(4));
    assert_eq!(store.pages("*"), [["n"]]);

    // A new leader's clock is a day ahead.
    store.now_ms = 1440 * MINUTE_MS;
    assert_eq!(store.sum_after('a', 7), Ok(3));
}

#[test]
fn a_writer_has_one_receipt_which_outlasts_each_write_by_ten_minutes() {
    let mut store = Store::at_level(FeatureLevel::V4);
    for number in 1..=200 {
        store.sweep_at(number * 7000);
        let sum: i64 = store.sum_after('a', number).unwrap();
        assert_eq!((store.rows(), store.summary().size.receipts), ([2, 0, 1], 1));

        let mut idle = Store { state: store.state.clone(), ..store };
        idle.sweep_at(store.now_ms + RECEIPT_TTL_MS - 1);
        assert_eq!(idle.sum_after('a', number), Ok(sum));
        idle.sweep_at(store.now_ms + RECEIPT_TTL_MS + MINUTE_MS);
        assert_eq!((idle.rows(), idle.summary().size.receipts), ([1, 0, 0], 0));
        assert_eq!(idle.sum_after('a', number + 1), Ok(sum + 1));
    }
}

#[test]
fn a_writers_write_changes_as_many_rows_as_a_plain_one() {
    let mut store = Store::at_level(FeatureLevel::V4);
    store.sum_after('a', 1).unwrap();
    store.now_ms = MINUTE_MS;
    let writes: [Write; 2] = [store.proposal(vec![increment(1)]), store.attempt('a', 2)];
    let rows: [usize; 2] = writes.map(|write| {
        let mut overlay = crate::apply::overlay::Overlay::new(store.state.clone());
        kv::apply(&mut overlay, store.now_ms, &write, &mut Batch::default()).unwrap().unwrap();
        overlay.into_writes().1.len()
    });
    assert_eq!(rows, [3, 3]);
}

#[test]
fn the_limit_on_receipts_refuses_only_new_writers() {
    let mut store = Store::at_level(FeatureLevel::V4);
    store.sum_after('a', 1).unwrap();
    let mut summary: KvSummary = store.summary();
    summary.size.receipts = MAX_RECEIPTS;
    crate::apply::put::<KvSummaries>(&mut store.state, &namespace(), &summary);
    let refused: Write = store.attempt('b', 1);
    assert_eq!(store.apply(&refused), Err(Refusal::TooManyReceipts));
    assert_eq!(store.sum_after('a', 2), Ok(2));

    store.sweep_at(RECEIPT_TTL_MS + MINUTE_MS);
    assert_eq!(store.apply(&refused), Err(Refusal::TooManyReceipts));
    assert_eq!(store.sum_after('b', 1), Ok(3));
}

#[test]
fn a_write_without_room_is_applied_by_a_new_attempt_but_not_by_a_repeated_proposal() {
    let mut store = Store::at_level(FeatureLevel::V4);
    store.write(put("other", "x", None)).unwrap();
    let refused: [Write; 2] = [1, 1].map(|number| Write { max_bytes: 100, ..store.attempt('a', number) });
    assert_eq!(refused.each_ref().map(|write| store.apply(write).err()), [Some(Refusal::Full); 2]);
    store.write(Change::unconditional("other".to_owned(), Effect::Delete)).unwrap();
    assert_eq!(refused.each_ref().map(|write| store.apply(write).err()), [Some(Refusal::Full); 2]);
    assert_eq!([1, 1].map(|number| store.sum_after('a', number)), [Ok(1), Ok(1)]);
}

#[test]
fn below_level_four_a_writer_stores_what_other_clients_store() {
    let [mut marked, mut unmarked] = [FeatureLevel::V3; 2].map(Store::at_level);
    for number in [1, 2, 1, 3] {
        let mut write: Write = marked.attempt('a', number);
        let outcome: Outcome = marked.apply(&write);
        write.writer = None;
        assert_eq!(unmarked.apply(&write), outcome);
    }
    assert_eq!(marked.state, unmarked.state);

    marked.set_level(FeatureLevel::V4);
    assert_eq!([3, 4, 4, 5].map(|number| marked.sum_after('a', number)), [Ok(3), Ok(4), Ok(4), Ok(5)]);
    assert_eq!(marked.summary().size.receipts, 4);
}

#[test]
fn a_purge_deletes_only_the_namespaces_own_writers() {
    let mut store = Store::at_level(FeatureLevel::V4);
    store.sum_after('a', 5).unwrap();
    let foreign = Write { namespace: EntityName::new("ns2").unwrap(), ..store.attempt('a', 1) };
    store.apply(&foreign).unwrap();
    kv::purge(&mut store.state, &namespace(), 1).unwrap();
    assert_eq!((store.rows(), store.summary().size.receipts), ([2, 0, 1], 0));
    assert_eq!(store.sum_after('a', 1), Ok(1));
}

#[test]
fn a_writers_receipt_has_its_frozen_bytes() {
    let mut store = Store::at_level(FeatureLevel::V4);
    store.sum_after('a', 5).unwrap();
    let head = crate::apply::get::<KvHeads>(&store.state, &(namespace(), "~wa".to_owned())).unwrap().unwrap();
    assert_eq!(head.expires_ms, Some(660_000));
    let frozen = "01 0500000000000000 09000000000000000000000000000000 ONE ONE ONE 00000000 ONE 00000000 ONE ONE";
    assert_eq!(format!("{:x}", head.short_value.unwrap()), frozen.replace("ONE", "0100000000000000").replace(' ', ""));
}

proptest! {
    /// Each step sends a writer's next write, a new attempt of any earlier write, or a copy of any earlier proposal.
    #[test]
    fn every_write_is_applied_once_whenever_the_level_rises(
        steps in prop::collection::vec((0..3_u8, any::<prop::sample::Index>()), 1..60),
        upgrade in 0..30_u64,
    ) {
        let mut store = Store::at_level(FeatureLevel::V3);
        let mut sent: Vec<(Write, Outcome)> = Vec::new();
        for (step, (kind, choice)) in (0_u64..).zip(steps) {
            if step == upgrade {
                store.set_level(FeatureLevel::V4);
            }
            store.sweep_at(step * 9000);
            if kind == 0 || sent.is_empty() {
                let write: Write = store.attempt(*choice.get(&['a', 'b', 'c']), step);
                let outcome: Outcome = store.apply(&write);
                sent.push((write, outcome));
            } else {
                let (mut write, first) = choice.get(&sent).clone();
                if kind == 1 {
                    write.origin = store.proposal(Vec::new()).origin;
                }
                let outcome: Outcome = store.apply(&write);
                prop_assert!(outcome == first || outcome == Err(Refusal::Superseded));
            }
            prop_assert_eq!(store.get("n"), Some(sent.len().to_string()));
        }
    }
}
