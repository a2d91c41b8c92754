//! Random changes to the table `original`, and the two ways in which they reach a feed.

use std::collections::BTreeSet;

use cluster_tests::servers::{kafka::Kafka, postgres::Postgres};
use rand::{Rng, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};

const TOPIC: &str = "rows";
/// Changes go to a sliding window of this many ids. Rows that have left it keep any wrong value until the comparison.
const WINDOW: u64 = 6;
/// Changes after which the window moves by one id.
const CHANGES_PER_ID: u64 = 5;

/// Versions increase across the whole table.
pub enum Change {
    Insert { id: u64, version: u64 },
    Update { id: u64, new_id: u64, version: u64 },
    Delete { id: u64 },
    Truncate { ids: BTreeSet<u64> },
}

impl Change {
    fn sql(&self) -> String {
        match self {
            Self::Insert { id, version } => format!("INSERT INTO original VALUES ({id}, {version});"),
            Self::Update { id, new_id, version } => {
                format!("UPDATE original SET id = {new_id}, version = {version} WHERE id = {id};")
            }
            Self::Delete { id } => format!("DELETE FROM original WHERE id = {id};"),
            Self::Truncate { .. } => "TRUNCATE original;".to_owned(),
        }
    }

    /// One line `KEY=VALUE` per affected row, because Kafka has no order between partitions.
    fn messages(&self) -> Vec<String> {
        let upsert = |id: &u64, version: &u64| {
            format!("{id}={}\n", json!({ "operation": "upsert", "new": { "id": id, "version": version } }))
        };
        let delete = |id: &u64| format!("{id}={}\n", json!({ "operation": "delete", "old": { "id": id } }));
        match self {
            Self::Update { id, new_id, version } if id != new_id => vec![delete(id), upsert(new_id, version)],
            Self::Insert { id, version } | Self::Update { id, version, .. } => vec![upsert(id, version)],
            Self::Delete { id } => vec![delete(id)],
            Self::Truncate { ids } => ids.iter().map(delete).collect(),
        }
    }
}

pub struct ChangeGenerator {
    random: StdRng,
    ids: BTreeSet<u64>,
    version: u64,
}

impl ChangeGenerator {
    pub fn seeded() -> Self {
        Self { random: StdRng::seed_from_u64(whisp_testkit::seed()), ids: BTreeSet::new(), version: 0 }
    }

    pub fn change_row(&mut self) -> Change {
        self.version += 1;
        let version = self.version;
        let id = self.random_id();
        if self.ids.insert(id) {
            return Change::Insert { id, version };
        }
        if self.random.random_bool(0.2) {
            self.ids.remove(&id);
            return Change::Delete { id };
        }
        let new_id = self.random_id();
        if self.ids.insert(new_id) {
            self.ids.remove(&id);
            return Change::Update { id, new_id, version };
        }
        Change::Update { id, new_id: id, version }
    }

    pub fn truncate(&mut self) -> Change {
        Change::Truncate { ids: std::mem::take(&mut self.ids) }
    }

    fn random_id(&mut self) -> u64 {
        self.version / CHANGES_PER_ID + self.random.random_range(0..WINDOW)
    }
}

pub enum Source<'a> {
    /// The database's own change feed.
    Postgres,
    /// A topic to which the writer publishes each change, keyed by the row's id.
    Kafka(&'a Kafka),
}

impl Source<'_> {
    /// Returns the feed action and its parameters.
    pub fn prepare(&self, postgres: &Postgres) -> (&'static str, Value) {
        match self {
            Self::Postgres => {
                let mut parameters = postgres.feed_parameters();
                parameters["tables"] = "original".into();
                ("postgres/changes", parameters)
            }
            Self::Kafka(kafka) => {
                kafka.create_topic(TOPIC, 3);
                let brokers = kafka.address().to_string();
                ("messaging/kafkaFeed", json!({ "brokers": brokers, "topic": TOPIC, "isJSONData": true }))
            }
        }
    }

    /// Commits `changes` in one transaction, and returns the number of events that they cause.
    pub fn write(&self, postgres: &Postgres, changes: &[Change]) -> usize {
        let statements: String = changes.iter().map(Change::sql).collect();
        postgres.sql(&format!("BEGIN; {statements} COMMIT"));
        let Self::Kafka(kafka) = self else { return changes.len() };
        let messages: Vec<String> = changes.iter().flat_map(Change::messages).collect();
        kafka.produce(TOPIC, &["-K", "=", "-X", "max.in.flight=1", "-X", "retries=0"], messages.concat().as_bytes());
        messages.len()
    }
}
