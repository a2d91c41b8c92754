//! Feeds on three nodes that are killed and paused, while their source restarts. Fires are counted.

mod ordering;

use std::time::Duration;

use cluster_tests::{
    client::Api,
    cluster::Cluster,
    feeds::{HANDLER, TIMEOUT, TestFeed, dev_options},
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};
use whisp_base::clock;

const ALARM: &str = "tick";

fn start(options: Options) -> Cluster {
    Cluster::start_like(program(), 3, options)
}

/// Waits until the status of `trigger`'s feed satisfies `wanted`. Unlike READ, the list needs no working shard.
#[track_caller]
fn wait_for_status(node: &TestNode, trigger: &str, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    let api = Api::with_timeout(node.address(), node.key(), Duration::from_secs(10));
    wait::eventually(TIMEOUT, what, || {
        let list = api.request("GET", "/feeds", None).map_err(|error| error.to_string())?.json();
        let feed = list.as_array().into_iter().flatten().find(|feed| feed["name"] == trigger);
        let status = feed.map(|feed| feed["status"].clone()).filter(|status| status["events"].is_u64());
        status.filter(&wanted).ok_or_else(|| list.to_string())
    })
}

/// The index of the node that runs the feed of `trigger`.
fn owner(node: &TestNode, trigger: &str) -> usize {
    let status = wait_for_status(node, trigger, "the feed to run", |status| status["state"] == "active");
    status["node"].as_str().unwrap()[1..].parse::<usize>().unwrap() - 1
}

fn events(node: &TestNode, trigger: &str) -> u64 {
    wait_for_status(node, trigger, "the feed's status", |_| true)["events"].as_u64().unwrap()
}

#[track_caller]
fn wait_for_more(node: &TestNode, trigger: &str, events: u64) {
    wait_for_status(node, trigger, &format!("{trigger} to go on"), |status| status["events"].as_u64() > Some(events));
}

/// An alarm that ticks every second.
struct Alarm {
    feed: TestFeed,
    created_ms: u64,
}

impl Alarm {
    fn create(node: &TestNode) -> Self {
        let feed = TestFeed::create(node, ALARM, "alarms/alarm", &json!({ "cron": "* * * * * *" }));
        Self { created_ms: feed.read()["status"]["dateChanged"].as_u64().unwrap(), feed }
    }

    /// Ends it, and returns the numbers of its fires and of its ticks.
    fn finish(&self, node: &TestNode) -> (u64, u64) {
        // UPDATE must commit before this date, or later ticks still fire. Its two reads and its write may take 2 s each.
        let (feed, stop_ms) = (self.feed.through(node), clock::unix_ms() + 8000);
        feed.succeeds("UPDATE", &json!({ "stopDate": stop_ms }));
        feed.wait_for_state("disabled");
        assert_eq!(feed.failures(), [""; 0]);
        (feed.payloads().len() as u64, stop_ms / 1000 - self.created_ms / 1000)
    }
}

/// Waits until each of the `fires` has the record of its rule's activation. One that ran on a lost node says so.
fn wait_for_activations(node: &TestNode, fires: u64) {
    wait::eventually(4 * TIMEOUT, &format!("{fires} activations"), || {
        let count = node.api().get(&format!("/activations?name={HANDLER}&count=true")).json();
        if count["activations"] == fires { Ok(()) } else { Err(count) }
    });
}

#[test]
fn each_change_of_state_fires_once_when_the_feeds_node_is_killed() {
    const WRITES: u64 = 300;
    let mut cluster = start(dev_options());
    let watch = json!({ "prefix": "n", "includeValue": true });
    let feed = TestFeed::create(&cluster.nodes[0], "changed", "state/changes", &watch);
    let victim = owner(&cluster.nodes[0], "changed");
    let survivor = (victim + 1) % 3;
    let (api, feed) = (cluster.nodes[survivor].api(), feed.through(&cluster.nodes[survivor]));
    let writer = std::thread::spawn(move || {
        for number in 1..=WRITES {
            let api = api.with_header("Idempotency-Key", &number.to_string());
            let write = || api.post(&crate::state::at("n?increment=1"), &json!({}));
            let reply =
                wait::eventually(TIMEOUT, "a quorum", || Some(write()).filter(|it| it.status != 503).ok_or(503));
            assert_eq!(reply.expect(200)["value"], number);
        }
    });
    wait_for_more(&cluster.nodes[survivor], "changed", 10);
    cluster.nodes[victim].kill();
    writer.join().unwrap();
    let last = WRITES.to_string();
    let payloads = feed.wait_for("the last change", |payloads| payloads.iter().any(|it| it["value"] == last));
    let mut values: Vec<u64> = payloads.iter().map(|it| it["value"].as_str().unwrap().parse().unwrap()).collect();
    values.sort_unstable();
    assert_eq!(values, (1..=WRITES).collect::<Vec<_>>());
    wait_for_activations(&cluster.nodes[survivor], WRITES);
}

mod slow {
    use std::{ops::Range, time::Instant};

    use cluster_tests::servers::{couchdb::CouchDb, kafka::Kafka, postgres::Postgres};
    use raft_store::mistakes::{Mistake, VARIABLE};
    use rand::{Rng, SeedableRng, rngs::StdRng};
    use rustix::process::Signal;

    use super::*;

    const STREAM: &str = "numbers";
    /// Events written around each fault: half before it, and half while it lasts.
    const PER_FAULT: u64 = 1000;

    #[derive(Debug, Clone, Copy)]
    enum Fault {
        /// Of the node that runs this trigger's feed.
        Kill(&'static str),
        Pause(&'static str),
        Drain(&'static str),
        KillShardLeader,
        RestartSource,
    }

    const FAULTS: [Fault; 10] = [
        Fault::Kill(STREAM),
        Fault::Pause(STREAM),
        Fault::RestartSource,
        Fault::KillShardLeader,
        Fault::Kill(ALARM),
        Fault::Pause(ALARM),
        Fault::Drain(STREAM),
        Fault::RestartSource,
        Fault::Pause(STREAM),
        Fault::Kill(STREAM),
    ];

    trait Server {
        const ACTION: &str;
        fn subscribe(&self) -> Value;
        fn write(&self, numbers: Range<u64>);
        fn crash_and_restart(&mut self);
        fn numbers(payload: &Value) -> Vec<u64>;
    }

    impl Server for Kafka {
        const ACTION: &str = "messaging/kafkaFeed";

        fn subscribe(&self) -> Value {
            self.create_topic(STREAM, 3);
            json!({ "brokers": self.address().to_string(), "topic": STREAM, "isJSONData": true })
        }

        fn write(&self, numbers: Range<u64>) {
            self.produce_numbers(STREAM, numbers);
        }

        fn crash_and_restart(&mut self) {
            self.kill();
            self.start_again();
        }

        fn numbers(payload: &Value) -> Vec<u64> {
            payload["messages"].as_array().unwrap().iter().map(|message| message["value"].as_u64().unwrap()).collect()
        }
    }

    impl Server for Postgres {
        const ACTION: &str = "postgres/changes";

        fn subscribe(&self) -> Value {
            self.feed_parameters()
        }

        fn write(&self, numbers: Range<u64>) {
            self.write_numbers(numbers);
        }

        fn crash_and_restart(&mut self) {
            self.kill();
            self.start_again();
        }

        fn numbers(payload: &Value) -> Vec<u64> {
            vec![payload["new"]["n"].as_u64().unwrap()]
        }
    }

    impl Server for CouchDb {
        const ACTION: &str = "cloudant/changes";

        fn subscribe(&self) -> Value {
            self.feed_parameters()
        }

        fn write(&self, numbers: Range<u64>) {
            self.write_numbers(numbers);
        }

        fn crash_and_restart(&mut self) {
            self.kill();
            self.start_again();
        }

        fn numbers(payload: &Value) -> Vec<u64> {
            vec![payload["id"].as_str().unwrap().parse().unwrap()]
        }
    }

    #[derive(Debug, Default, PartialEq, Eq)]
    struct Verdict {
        missing: usize,
        repeated: usize,
        /// Fires of the alarm minus its ticks.
        alarm_surplus: i64,
    }

    fn run<S: Server>(mut server: S, faults: &[Fault], options: Options) -> Verdict {
        let mut random = StdRng::seed_from_u64(whisp_testkit::seed());
        let mut cluster = start(options);
        let alarm = Alarm::create(&cluster.nodes[0]);
        let feed = TestFeed::create(&cluster.nodes[0], STREAM, S::ACTION, &server.subscribe());
        for (first, fault) in (0..).step_by(PER_FAULT as usize).zip(faults) {
            let victim = match fault {
                Fault::Kill(trigger) | Fault::Pause(trigger) | Fault::Drain(trigger) => {
                    owner(&cluster.nodes[0], trigger)
                }
                Fault::KillShardLeader | Fault::RestartSource => {
                    let shard = cluster.shard_of("tester");
                    wait::eventually(TIMEOUT, "a leader", || cluster.leader_of(&shard).ok_or("there is none"))
                }
            };
            eprintln!("{fault:?} of node {} at event {first}", victim + 1);
            let before = events(&cluster.nodes[0], STREAM);
            server.write(first..first + PER_FAULT / 2);
            // Strike at some point between the first commit of these events and shortly after.
            wait_for_more(&cluster.nodes[0], STREAM, before);
            std::thread::sleep(Duration::from_millis(random.random_range(0..50)));
            match fault {
                Fault::Kill(_) | Fault::KillShardLeader => cluster.nodes[victim].kill(),
                Fault::Pause(_) => cluster.nodes[victim].signal(Signal::STOP),
                Fault::Drain(_) => cluster.nodes[victim].signal(Signal::TERM),
                Fault::RestartSource => server.crash_and_restart(),
            }
            let survivor = &cluster.nodes[(victim + 1) % 3];
            let before = [STREAM, ALARM].map(|trigger| (trigger, events(survivor, trigger)));
            server.write(first + PER_FAULT / 2..first + PER_FAULT);
            before.into_iter().for_each(|(trigger, events)| wait_for_more(survivor, trigger, events));
            match fault {
                Fault::Kill(_) | Fault::KillShardLeader => _ = cluster.nodes[victim].start_again(),
                Fault::Pause(_) => cluster.nodes[victim].signal(Signal::CONT),
                Fault::Drain(_) => {
                    assert!(cluster.nodes[victim].ended(TIMEOUT).success());
                    cluster.nodes[victim].start_again();
                }
                Fault::RestartSource => {}
            }
            cluster.settle();
        }

        let (node, total) = (&cluster.nodes[0], faults.len() * PER_FAULT as usize);
        let feed = feed.through(node);
        let count = |payloads: &[Value]| {
            let mut counts = vec![0_usize; total];
            payloads.iter().flat_map(S::numbers).for_each(|number| counts[number as usize] += 1);
            counts
        };
        // Missing events end the wait at its timeout and appear in the verdict.
        let deadline = Instant::now() + TIMEOUT;
        wait::until(2 * TIMEOUT, "all events to fire", || {
            !count(&feed.payloads()).contains(&0) || Instant::now() > deadline
        });
        let (alarm_fires, ticks) = alarm.finish(node);
        feed.succeeds("DELETE", &json!({}));
        let payloads = feed.payloads();
        assert_eq!(feed.failures(), [""; 0]);
        wait_for_activations(node, payloads.len() as u64 + alarm_fires);
        assert_eq!(node.different_copies(), [Value::Null; 0]);
        let counts = count(&payloads);
        let verdict = Verdict {
            missing: counts.iter().filter(|count| **count == 0).count(),
            repeated: counts.iter().filter(|count| **count > 1).count(),
            alarm_surplus: alarm_fires.cast_signed() - ticks.cast_signed(),
        };
        eprintln!("{total} events in {} fires, {ticks} ticks: {verdict:?}", payloads.len());
        verdict
    }

    #[test]
    fn kafka_and_an_alarm_fire_exactly_once() {
        let Some(kafka) = Kafka::start() else { return };
        assert_eq!(run(kafka, &FAULTS, dev_options()), Verdict::default());
    }

    #[test]
    fn postgres_and_an_alarm_fire_exactly_once() {
        let Some(postgres) = Postgres::start() else { return };
        assert_eq!(run(postgres, &FAULTS, dev_options()), Verdict::default());
    }

    #[test]
    fn couchdb_fires_at_least_once_and_an_alarm_exactly_once() {
        let Some(couchdb) = CouchDb::start() else { return };
        let verdict = run(couchdb, &FAULTS, dev_options());
        assert_eq!((verdict.missing, verdict.alarm_surplus), (0, 0), "{verdict:?}");
    }

    #[test]
    fn a_position_that_is_not_committed_with_its_fires_is_found() {
        let Some(kafka) = Kafka::start() else { return };
        let environment = vec![(VARIABLE, format!("{:?}", Mistake::StoresFeedPositionsLate))];
        let verdict = run(kafka, &FAULTS[..2], Options { environment, ..dev_options() });
        assert!(verdict.repeated > 0 && verdict.alarm_surplus > 0, "{verdict:?}");
    }

    #[test]
    fn an_alarm_neither_skips_nor_repeats_a_tick_when_its_node_is_killed() {
        let mut cluster = start(dev_options());
        let alarm = Alarm::create(&cluster.nodes[0]);
        alarm.feed.wait_for_fires(1);
        let victim = owner(&cluster.nodes[0], ALARM);
        cluster.nodes[victim].kill();
        let survivor = &cluster.nodes[(victim + 1) % 3];
        wait_for_more(survivor, ALARM, events(survivor, ALARM));
        assert_ne!(owner(survivor, ALARM), victim);
        let (fires, ticks) = alarm.finish(survivor);
        assert_eq!(fires, ticks);
        wait_for_activations(survivor, fires);
    }
}
