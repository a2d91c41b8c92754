use cluster_tests::{
    archive::{Zip, input_text},
    client::{ActionOptions, Api},
    cluster::{Cluster, RELAXED},
    feeds::{HANDLER, TIMEOUT, TestFeed},
    node::{Options, TestNode},
    packages,
    servers::{
        kafka::Kafka,
        postgres::{DATABASE, PASSWORD, Postgres, USER},
    },
    wait,
};
use serde_json::{Value, json};
use whisp_testkit::skip;

use super::changes::{Change, ChangeGenerator, Source};
use crate::feeds::chaos::{events, owner, start, wait_for_more};

const TRIGGER: &str = "changed";
/// Written before each kill, and again after it.
const TRANSACTIONS: usize = 10;
const CHANGES_PER_TRANSACTION: usize = 8;
/// The size of the last transaction before a kill, which leaves a backlog.
const BURST: usize = 40;

/// `journal` has the first write of each version to `copy`.
const SCHEMA: &str = "
    CREATE TABLE original (id int PRIMARY KEY, version int NOT NULL);
    CREATE TABLE copy (LIKE original INCLUDING ALL);
    CREATE TABLE journal (id int, version int PRIMARY KEY, position serial);
    CREATE SEQUENCE attempts";
const DIFFERENT_ROWS: &str = "
    SELECT id, original.version, copy.version FROM original FULL JOIN copy USING (id)
    WHERE original.version IS DISTINCT FROM copy.version";
const LATE_WRITES: &str = "
    SELECT * FROM (SELECT id, version, lag(version) OVER (PARTITION BY id ORDER BY position) FROM journal) AS writes
    WHERE version < lag";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    Ordered,
    Unordered,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Victim {
    FeedOwner,
    ShardLeader,
    BusiestNode,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Verdict {
    /// Collected after each fault, so that the TRUNCATE hides none.
    different_rows: Vec<String>,
    /// Versions that were written after a newer one, even if a later change repaired the row.
    late_writes: Vec<String>,
}

#[test]
fn an_ordered_copy_from_postgres_ends_equal() {
    let Some(verdict) = run(&Source::Postgres, Rule::Ordered) else { return };
    assert_eq!(verdict, Verdict::default());
}

#[test]
fn an_ordered_copy_from_kafka_ends_equal() {
    let Some(kafka) = Kafka::start() else { return };
    let Some(verdict) = run(&Source::Kafka(&kafka), Rule::Ordered) else { return };
    assert_eq!(verdict, Verdict::default());
}

#[test]
fn an_unordered_copy_from_postgres_differs() {
    let Some(verdict) = run(&Source::Postgres, Rule::Unordered) else { return };
    assert!(!verdict.different_rows.is_empty() && !verdict.late_writes.is_empty(), "{verdict:?}");
}

#[test]
fn an_unordered_copy_from_kafka_differs() {
    let Some(kafka) = Kafka::start() else { return };
    let Some(verdict) = run(&Source::Kafka(&kafka), Rule::Unordered) else { return };
    assert!(!verdict.different_rows.is_empty() && !verdict.late_writes.is_empty(), "{verdict:?}");
}

/// `None` after a skip.
fn run(source: &Source, rule: Rule) -> Option<Verdict> {
    let code = action_code()?;
    let postgres = Postgres::start()?;
    postgres.sql(SCHEMA);
    let mut cluster = start(options(&postgres));
    let (feed_action, parameters) = source.prepare(&postgres);
    let feed = TestFeed::new(&cluster.nodes[0], TRIGGER, feed_action);
    deploy(&cluster.nodes[0].api(), &code, &postgres, source, rule);
    feed.succeeds("CREATE", &parameters);

    let mut generator = ChangeGenerator::seeded();
    let mut verdict = Verdict::default();
    let mut written = 0;
    for victim in [Victim::ShardLeader, Victim::FeedOwner, Victim::BusiestNode] {
        written += change_rows(source, &postgres, &mut generator);
        let fired = events(&cluster.nodes[0], TRIGGER);
        let mut burst: Vec<Change> = (0..BURST).map(|_| generator.change_row()).collect();
        if victim == Victim::FeedOwner {
            // PostgreSQL's feed holds this event back until the rows' work has ended, and is killed meanwhile.
            burst.push(generator.truncate());
        }
        written += source.write(&postgres, &burst);
        wait_for_more(&cluster.nodes[0], TRIGGER, fired);
        let index = find(&cluster, victim);
        let backlog = unfinished(&cluster.nodes[0]);
        cluster.nodes[index].kill();
        eprintln!("killed {victim:?}, node {}, at event {written} with {backlog} unfinished activations", index + 1);
        written += change_rows(source, &postgres, &mut generator);

        wait_until_copied(&feed, &cluster.nodes[(index + 1) % 3], written);
        assert_ne!(postgres.sql("SELECT count(*) FROM original"), "0");
        verdict.different_rows.extend(rows(&postgres, DIFFERENT_ROWS));
        cluster.nodes[index].start_again();
        cluster.settle();
    }
    verdict.late_writes = rows(&postgres, LATE_WRITES);

    assert_eq!(feed.through(&cluster.nodes[0]).failures(), [""; 0]);
    assert_failures_were_retried(&cluster.nodes[0].api());
    assert_eq!(cluster.nodes[0].different_copies(), [Value::Null; 0]);
    let Verdict { different_rows, late_writes } = &verdict;
    eprintln!("{written} events: {} different rows, {} late writes", different_rows.len(), late_writes.len());
    Some(verdict)
}

fn action_code() -> Option<String> {
    let folder = packages::postgres_client().map_err(skip).ok()?;
    let zip = Zip::default().file("index.js", 0o644, input_text("copy-rows.js"));
    Some(zip.folder("node_modules", &folder.join("node_modules")).code())
}

/// Each node has memory for two containers, so that the work spreads.
fn options(postgres: &Postgres) -> Options {
    let allowed = [postgres.address().to_string()];
    let config = format!("dev = true\ncontainers.prewarm = []\ncontainers.allowed_networks = {allowed:?}\n{RELAXED}");
    Options { config, memory: "512MB", ..Options::default() }
}

fn deploy(api: &Api, code: &str, postgres: &Postgres, source: &Source, rule: Rule) {
    // Kafka's fires are fewer and further apart, so a retry must wait longer to be overtaken.
    let backoff = match source {
        Source::Postgres => "100ms",
        Source::Kafka(_) => "500ms",
    };
    let database = format!("postgres://{USER}:{PASSWORD}@{}/{DATABASE}", postgres.address());
    let options = ActionOptions {
        parameters: Some(json!([{ "key": "database", "value": database }])),
        annotations: Some(json!([{ "key": "retry", "value": { "max": 20, "backoff": backoff } }])),
        ..ActionOptions::default()
    };
    api.put_action(HANDLER, "nodejs:default", code, options);
    if rule == Rule::Ordered {
        let body = json!({
            "trigger": format!("/_/{TRIGGER}"),
            "action": format!("/_/{HANDLER}"),
            "annotations": [{ "key": "ordered", "value": true }],
        });
        api.put(&format!("/rules/{TRIGGER}-rule?overwrite=true"), &body).expect(200);
    }
}

/// Returns the number of events.
fn change_rows(source: &Source, postgres: &Postgres, generator: &mut ChangeGenerator) -> usize {
    let transaction = |_| {
        let changes: Vec<Change> = (0..CHANGES_PER_TRANSACTION).map(|_| generator.change_row()).collect();
        source.write(postgres, &changes)
    };
    (0..TRANSACTIONS).map(transaction).sum()
}

fn find(cluster: &Cluster, victim: Victim) -> usize {
    match victim {
        Victim::FeedOwner => owner(&cluster.nodes[0], TRIGGER),
        Victim::ShardLeader => {
            let shard = cluster.shard_of("tester");
            wait::eventually(TIMEOUT, "a leader", || cluster.leader_of(&shard).ok_or("there is none"))
        }
        Victim::BusiestNode => (0..3).max_by_key(|index| cluster.nodes[*index].busy(HANDLER)).unwrap(),
    }
}

/// Null while the shard has no leader.
fn unfinished(node: &TestNode) -> Value {
    node.api().get("/active-activations?count=true").json()["activations"].take()
}

fn wait_until_copied(feed: &TestFeed, node: &TestNode, written: usize) {
    let events_in = |payload: &Value| payload["messages"].as_array().map_or(1, Vec::len);
    let all_fired = |payloads: &[Value]| payloads.iter().map(events_in).sum::<usize>() == written;
    feed.through(node).wait_for(&format!("{written} events"), all_fired);
    wait::eventually(2 * TIMEOUT, "all activations to end", || match unfinished(node) {
        count if count == 0 => Ok(()),
        count => Err(format!("{count} are unfinished")),
    });
}

fn assert_failures_were_retried(api: &Api) {
    let records = api.all_records();
    let errors: Vec<&str> =
        records.iter().filter_map(|record| record["response"]["result"]["error"].as_str()).collect();
    let injected = errors.iter().filter(|error| error.starts_with("injected failure")).count();
    let lost = errors.iter().filter(|error| error.contains("was lost while it ran")).count();
    eprintln!("{} failed attempts: {injected} injected, {lost} lost with their node", errors.len());
    assert_ne!(injected, 0);
    assert_eq!(api.get("/dead-letters").expect(200), json!([]));
}

fn rows(postgres: &Postgres, query: &str) -> Vec<String> {
    postgres.sql(query).lines().map(str::to_owned).collect()
}
