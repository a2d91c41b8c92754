//! Opens `fixtures/level-7.zip`, which version 0.7.0 wrote with [`write`]. Each module writes and checks one feature.
//!
//! Regenerate it only to add content: `UPDATE_FIXTURES=1 ./dev test upgrade::slow::fresh_data`.
//! Delayed calls and retries come due, and counts, incidents and unstarted maps expire. The tests that read them
//! set the node's clock to a fixed time after the fixture was written.

mod delayed;
mod events;
mod history;
mod jobs;
mod maps;
mod purge;
mod requests;

use cluster_tests::{apps, node::Options};
use protocol::{EntityName, ShardId};

use super::*;

const LEVEL: u32 = 7;
const DAY_SECONDS: i64 = 24 * 3600;
/// As in [`fixture::CONFIG`].
const SHARDS: u16 = 2;
const STARTS: [fn(&Fixture) -> TestNode; 2] = [Fixture::start_on_data_dir, Fixture::start_on_backup];

fn options() -> Options {
    Options { config: fixture::CONFIG.to_owned(), ..Options::default() }
}

/// For a node whose clock may be set back. libfaketime also shifts the CPU clocks of real containers, to below zero.
fn simulated() -> Options {
    with_config(fixture::CONFIG)
}

/// Fills a new node with what level 7 adds.
pub fn write(start: impl FnOnce(Options) -> TestNode) -> Fixture {
    let node = start(options());
    let api = node.api();
    apps::deploy(&api, "shop", &apps::server(&[]));
    let successor = purge::write(&node);
    let delayed = delayed::write(&api);
    let jobs = jobs::write(&api);
    let events = events::write(&api);
    let lookup = requests::write(&node);
    let upload = maps::write_unstarted(&node);
    let map = maps::write_running(&api);

    let expected = json!({
        "key": node.key(),
        "reads": { lookup.as_str(): api.get(&lookup).expect(200) },
        "written": jiff::Timestamp::now().as_second(),
        "audit": api.get("/audit").expect(200),
        "successor": successor,
        "delayed": delayed,
        "jobs": jobs,
        "events": events,
        "upload": upload,
        "map": map,
    });
    Fixture::capture(node, expected).opened_with(options())
}

/// Checks the data that never expires.
pub fn assert_is_whole(fixture: &Fixture, node: &TestNode) {
    let api = node.api();
    fixture.assert_reads(&api);
    let apps = api.get("/apps").expect(200);
    assert_eq!((&apps[0]["name"], &apps[1]), (&json!("shop"), &Value::Null));
    purge::assert_separates_the_generations(node, fixture.text("successor"));
    maps::assert_continues_alone(&api, fixture.text("map"));
}

/// Checks a node whose clock shows less than an hour after the fixture was written, and stops it.
fn assert_keeps_recent_data(fixture: &Fixture, mut node: TestNode) {
    let (api, expected) = (node.api(), &fixture.expected);
    assert_eq!(api.get("/audit").expect(200), expected["audit"]);
    delayed::assert_wait(&api, &expected["delayed"]);
    requests::assert_refusals_are_counted(&api);
    events::assert_incident_continues(&api, &expected["events"]);
    jobs::assert_can_be_found_and_cancelled(&api, &expected["jobs"]);
    maps::assert_only_its_creator_starts(&node, &expected["upload"]);
    node.stop();
    assert_sizes_are_counted(&node);
}

/// The shares of a low disk come from these sizes. The API shows them only once the disk is low.
fn assert_sizes_are_counted(node: &TestNode) {
    let namespace = EntityName::new("tester").expect("a name");
    let (records, payloads) = with_store(node, |store| {
        let shard = store.shard(ShardId::of(&namespace, SHARDS));
        (shard.record_sizes_by_name(&namespace).expect("a read"), shard.payload_sizes().expect("a read"))
    });
    assert!(records["pay"] > requests::LOG_BYTES, "{records:?}");
    let [(_, name, bytes)] = payloads.as_slice() else { panic!("only one large call waits: {payloads:?}") };
    assert!(&**name == "remind" && *bytes > delayed::LARGE_BYTES, "{payloads:?}");
}

#[test]
fn a_data_directory_opens_whole() {
    let fixture = Fixture::of_level(LEVEL).opened_with(options());
    assert_is_whole(&fixture, &fixture.start_on_data_dir());
}

#[test]
fn a_backup_opens_whole() {
    let fixture = Fixture::of_level(LEVEL).opened_with(options());
    assert_eq!(backup_version(&fixture.backup()), LEVEL);
    assert_is_whole(&fixture, &fixture.start_on_backup());
}

#[test]
fn waiting_work_counts_and_incidents_remain() {
    let (fixture, _clock) = Fixture::at_age(LEVEL, simulated(), 60);
    for start in STARTS {
        assert_keeps_recent_data(&fixture, start(&fixture));
    }
}

#[test]
fn a_delayed_call_runs_when_its_time_has_come() {
    let (fixture, _clock) = Fixture::at_age(LEVEL, simulated(), (delayed::KEYED_DAYS + 1) * DAY_SECONDS);
    for start in STARTS {
        delayed::assert_only_the_keyed_one_runs(&start(&fixture).api(), &fixture.expected["delayed"]);
    }
}

mod slow {
    use super::*;

    #[test]
    fn what_this_build_writes_opens_whole() {
        let fixture = write(|options| TestNode::start(current(), options));
        for start in STARTS {
            assert_is_whole(&fixture, &start(&fixture));
            assert_keeps_recent_data(&fixture, start(&fixture));
        }
    }

    #[test]
    fn the_fixture_opens_whole_after_ten_years() {
        let (fixture, _clock) = Fixture::at_age(LEVEL, options(), 10 * 365 * DAY_SECONDS);
        for start in STARTS {
            let node = start(&fixture);
            assert_is_whole(&fixture, &node);
            delayed::assert_both_run(&node.api(), &fixture.expected["delayed"]);
        }
    }
}
