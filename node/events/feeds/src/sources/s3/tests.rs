//! The feed's guarantees, against a bucket in memory.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use jiff::Timestamp;
use parking_lot::Mutex;
use rand::{Rng, SeedableRng, rngs::StdRng};
use serde_json::json;
use whisp_s3::Object;

use super::{
    index::{Budget, Index},
    *,
};
use crate::source::{Batch, Event, MAX_BATCH_BYTES, MAX_BATCH_EVENTS, MAX_POSITION};

const PAGE: usize = 1000;
const NOW: i64 = 1_800_000_000;

#[derive(Default)]
struct Objects {
    by_key: Mutex<BTreeMap<String, Object>>,
    latency: Duration,
}

#[boxed]
impl Pages for Objects {
    /// In descending order, on which nothing may depend.
    async fn page(&self, cursor: Option<&str>) -> Result<Page, SourceError> {
        tokio::time::sleep(self.latency).await;
        let by_key = self.by_key.lock();
        let rest = by_key.range(..cursor.unwrap_or("~").to_owned()).rev();
        let objects: Vec<Object> = rest.take(PAGE).map(|(_, object)| object.clone()).collect();
        let cursor = objects.get(PAGE - 1).map(|last| last.key.clone());
        Ok(Page { objects, prefixes: Vec::new(), cursor, date: Timestamp::from_second(NOW).ok() })
    }
}

/// The node's side of a feed.
#[derive(Default)]
struct Committed {
    position: Position,
    fires: Vec<Value>,
    problems: Vec<String>,
    batches: usize,
    /// The stream ends at this batch, before its commit.
    fails_at: Option<usize>,
}

#[boxed]
impl Sink for Committed {
    async fn deliver(&mut self, batch: Batch) -> Result<(), SourceError> {
        if self.fails_at.take_if(|at| *at == self.batches).is_some() {
            return Err(SourceError("stopped".to_owned()));
        }
        assert!(batch.events.len() <= MAX_BATCH_EVENTS && batch.position.len() <= MAX_POSITION);
        let mut bytes = 0;
        for event in batch.events {
            match event {
                Event::Fire(payload) | Event::KeyedFire(payload, _) => {
                    bytes += payload.as_str().len();
                    self.fires.push(payload.read().unwrap());
                }
                Event::Failed(text) | Event::Gap(text) => self.problems.push(text),
            }
        }
        assert!(bytes <= MAX_BATCH_BYTES);
        (self.position, self.batches) = (batch.position, self.batches + 1);
        Ok(())
    }

    async fn report(&mut self, _lag: Option<u64>) {}
}

struct Scenario {
    objects: Objects,
    config: Config,
    budget: &'static Budget,
    index: Option<Index>,
    committed: Committed,
    writes: u64,
}

impl Scenario {
    /// A bucket with `existing` old objects, and no feed yet.
    fn new(existing: Range<u64>, mut parameters: Value) -> Self {
        parameters["bucket"] = "b".into();
        let (config, budget) = (Config::stored(&parameters).unwrap(), budget(usize::MAX / 2, usize::MAX / 2));
        let (objects, committed) = (Objects::default(), Committed::default());
        let mut scenario = Self { objects, config, budget, index: None, committed, writes: 0 };
        scenario.write(existing, -1000);
        scenario
    }

    async fn created(mut self) -> Self {
        let poller = Poller { pages: &self.objects, config: &self.config, salt: "salt", budget: self.budget };
        self.committed.position = poller.start(&mut self.index).await.unwrap();
        self
    }

    /// `age` is in seconds after the feed's creation.
    fn write(&mut self, numbers: Range<u64>, age: i64) {
        numbers.for_each(|number| self.write_key(&key(number), age));
    }

    fn write_key(&mut self, key: &str, age: i64) {
        self.writes += 1;
        let (etag, modified) = (self.writes.to_string(), Timestamp::from_second(NOW + age).unwrap());
        let object = Object { key: key.to_owned(), is_encoded: key.ends_with("%FF"), size: 1, etag, modified };
        self.objects.by_key.lock().insert(key.to_owned(), object);
    }

    fn delete(&self, numbers: Range<u64>) {
        numbers.for_each(|number| _ = self.objects.by_key.lock().remove(&key(number)));
    }

    fn restart(&mut self) {
        self.index = None;
    }

    async fn try_poll(&mut self) -> Result<(), SourceError> {
        let poller = Poller { pages: &self.objects, config: &self.config, salt: "salt", budget: self.budget };
        let position = self.committed.position.clone();
        let index = poller.resume(&mut self.index, &position, &mut self.committed).await?;
        poller.poll(index, &mut self.committed).await
    }

    /// Polls, and expects exactly these new fires, and one gap or failure with each of `problems`.
    async fn expect(&mut self, fires: &[(&str, Range<u64>)], problems: &[&str]) {
        self.try_poll().await.unwrap();
        let describe = |fire: &Value| format!("{} {}", text(&fire["event"]), text(&fire["key"]));
        let mut fired: Vec<String> = std::mem::take(&mut self.committed.fires).iter().map(describe).collect();
        let mut expected = Vec::new();
        for (event, numbers) in fires {
            expected.extend(numbers.clone().map(|number| format!("{event} {}", key(number))));
        }
        fired.sort_unstable();
        expected.sort_unstable();
        assert!(fired == expected, "{} fires instead of {}: {:?}", fired.len(), expected.len(), fired.first());
        let reported = std::mem::take(&mut self.committed.problems);
        let is_expected = reported.iter().zip(problems).all(|(text, part)| text.contains(part));
        assert!(is_expected && reported.len() == problems.len(), "{reported:?}");
    }
}

fn key(number: u64) -> String {
    format!("{number:07}")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn budget(objects: usize, key_bytes: usize) -> &'static Budget {
    Box::leak(Box::new(Budget::new(objects, key_bytes)))
}

#[tokio::test(start_paused = true)]
async fn each_difference_fires_once_and_an_idle_bucket_commits_nothing() {
    let mut feed = Scenario::new(0..2500, json!({})).created().await;
    feed.expect(&[], &[]).await;
    assert_eq!(feed.committed.batches, 0);
    feed.delete(0..900);
    feed.write(2000..3500, 1);
    feed.expect(&[("deleted", 0..900), ("changed", 2000..2500), ("created", 2500..3500)], &[]).await;
    feed.expect(&[], &[]).await;
    let batches = feed.committed.batches;
    feed.restart();
    feed.expect(&[], &[]).await;
    assert_eq!(feed.committed.batches, batches);
}

#[tokio::test(start_paused = true)]
async fn a_restart_finds_writes_of_any_date_and_counts_the_deletions() {
    let mut feed = Scenario::new(0..3000, json!({})).created().await;
    feed.restart();
    feed.delete(0..7);
    // A multipart upload has the time at which it began.
    feed.write(2900..3100, -5000);
    feed.expect(&[("changed", 2900..3000), ("created", 3000..3100)], &["unknown: 7."]).await;

    feed.restart();
    feed.write(3090..6000, 10);
    feed.expect(&[("changed", 3090..3100), ("created", 3100..6000)], &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_during_a_burst_repeats_only_the_burst() {
    let mut feed = Scenario::new(0..2000, json!({})).created().await;
    feed.write(2000..5000, 10);
    feed.committed.fails_at = Some(6);
    assert!(feed.try_poll().await.is_err());
    assert!((1000..2000).contains(&std::mem::take(&mut feed.committed.fires).len()));
    feed.expect(&[("created", 2000..5000)], &["Recent objects fire again"]).await;
}

#[tokio::test(start_paused = true)]
async fn after_too_many_changes_everything_fires_whatever_the_filter() {
    for event in ["created", "changed"] {
        let mut feed = Scenario::new(0..3000, json!({ "events": event })).created().await;
        feed.restart();
        feed.write(0..1500, 10);
        // The feed stops once more, after it has committed the gap.
        feed.committed.fails_at = Some(1);
        assert!(feed.try_poll().await.is_err());
        feed.restart();
        feed.expect(&[(event, 0..3000)], &["All objects fire again"]).await;
        feed.write(2999..3001, 20);
        feed.delete(0..1);
        feed.expect(&[(event, if event == "created" { 3000..3001 } else { 2999..3000 })], &[]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_bucket_that_create_cannot_list_starts_by_the_servers_time() {
    let mut feed = Scenario::new(0..3500, json!({}));
    feed.objects.latency = Duration::from_secs(8);
    let mut feed = feed.created().await;
    feed.write(3500..3510, 0);
    feed.expect(&[("created", 3500..3510)], &["too large to list"]).await;
    feed.restart();
    feed.write(0..1, 5);
    feed.expect(&[("changed", 0..1)], &[]).await;
}

#[tokio::test(start_paused = true)]
async fn existing_objects_with_the_suffix_fire_on_request() {
    let mut feed = Scenario::new(0..15, json!({"includeExisting": true, "suffix": "7"})).created().await;
    feed.restart();
    feed.expect(&[("created", 7..8)], &[]).await;
}

#[tokio::test(start_paused = true)]
async fn beyond_the_budget_deletions_are_gaps_and_new_objects_wait() {
    let mut feed = Scenario::new(0..10, json!({}));
    feed.budget = budget(12, 8 * 16);
    let mut feed = feed.created().await;
    feed.delete(0..3);
    feed.expect(&[("deleted", 2..3)], &["unknown: 2."]).await;

    feed.write(10..16, 1);
    assert!(feed.try_poll().await.unwrap_err().0.contains("narrower prefix"));
    feed.delete(3..4);
    assert!(feed.try_poll().await.is_err());
    feed.expect(&[("created", 10..16), ("deleted", 3..4)], &[]).await;
    // The dropped index returns its share.
    feed.restart();
    feed.expect(&[], &[]).await;
}

#[tokio::test(start_paused = true)]
async fn unusual_keys_fail_alone_and_long_ones_fit_their_batches() {
    let mut feed = Scenario::new(0..0, json!({})).created().await;
    feed.write_key("b%FF", 1);
    feed.write_key(&"a".repeat(70_000), 1);
    feed.write(0..1, 1);
    feed.expect(&[("created", 0..1)], &["not UTF-8: b%FF", "above 65536"]).await;
    (0..300).for_each(|number| feed.write_key(&format!("{}{number}", "\u{1}".repeat(1020)), 2));
    feed.try_poll().await.unwrap();
    assert_eq!(feed.committed.fires.len(), 300);
}

/// A consumer that applies the events has every object's last version, and without a gap no others.
#[tokio::test(start_paused = true)]
async fn no_write_is_lost_in_random_histories() {
    let seed: u64 = std::env::var("WHISP_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    for seed in 100 * seed..100 * seed + 12 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut feed = Scenario::new(0..1500, json!({"includeExisting": true})).created().await;
        for round in 0..8 {
            let (largest, start) = ([3, 100, 1200][random.random_range(0..3)], random.random_range(0..2000));
            let numbers = start..start + random.random_range(0..largest);
            match random.random_range(0..4) {
                0 => feed.delete(numbers),
                1 => feed.write(numbers, random.random_range(-2000..2000)),
                _ => feed.write(numbers, round),
            }
            if random.random_bool(0.4) {
                feed.restart();
            }
            feed.committed.fails_at =
                random.random_bool(0.4).then(|| feed.committed.batches + random.random_range(0..5));
            if feed.try_poll().await.is_err() {
                continue;
            }
            let mut known = BTreeMap::new();
            for fire in &feed.committed.fires {
                known.insert(text(&fire["key"]), fire["etag"].as_str());
            }
            known.retain(|_, etag| etag.is_some());
            let objects = feed.objects.by_key.lock();
            let lost = objects.values().find(|it| known.get(it.key.as_str()) != Some(&Some(it.etag.as_str())));
            assert_eq!(lost, None, "seed {seed}, round {round}");
            assert!(known.len() == objects.len() || !feed.committed.problems.is_empty(), "seed {seed}, round {round}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_position_is_frozen() {
    let feed = Scenario::new(0..3, json!({})).created().await;
    let digest = hex::encode(<sha2::Sha256 as sha2::Digest>::digest(&feed.committed.position));
    assert_eq!(
        digest, "bae29af2a84d8e36ca66c1b785161cf2aa1c747d032923916b6ffa51a50e55f8",
        "{}",
        feed.committed.position
    );
}

#[tokio::test(start_paused = true)]
async fn an_index_is_kept_while_it_is_used_and_a_little_longer() {
    let mut kept = indexes::lock("feed").await;
    *kept = Some(Index::new("salt", 0, budget(0, 0)));
    tokio::time::sleep(Duration::from_secs(295)).await;
    drop(kept);
    tokio::time::sleep(Duration::from_secs(29)).await;
    assert!(indexes::lock("feed").await.is_some());
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert!(indexes::lock("feed").await.is_none());
}
