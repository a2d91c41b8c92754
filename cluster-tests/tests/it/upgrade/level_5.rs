//! Opens `fixtures/level-5.zip`, which version 0.5.0 wrote with [`write`]. Each module writes and checks one feature.
//!
//! To add content, run `UPDATE_FIXTURES=1 ./dev test upgrade::slow::fresh_data` in a checkout of version 0.6.0.
//! It has no ended map or unused upload, because those expire. Frozen samples cover their bytes. An incident expires
//! too, so the one test that reads it sets the node's clock to the time of writing.

mod app;
mod feeds;
pub(super) mod large_files;
mod map;
mod notifications;

use std::env::consts::ARCH;

use cluster_tests::node::Options;
use whisp_testkit::channel::Channel;

use super::*;

const LEVEL: u32 = 5;
const READS: [&str; 7] = [
    "/actions/bot?code=false",
    "/actions/image?code=false",
    "/actions/model?code=false",
    "/actions/math/scale?code=true",
    "/versions/bot",
    "/schedules",
    "/dead-letters",
];
const STARTS: [fn(&Fixture) -> TestNode; 2] = [Fixture::start_on_data_dir, Fixture::start_on_backup];

/// The roster stores the zone, the tag and the shared settings of [`fixture::CONFIG`].
fn options() -> Options {
    Options { config: format!("zone = 'a'\ntags = ['ssd']\n{}", fixture::CONFIG), ..Options::default() }
}

/// Fills a new node with what level 5 adds.
pub fn write(start: impl FnOnce(Options) -> TestNode) -> Fixture {
    let channel = Channel::start();
    let config = [&options().config, notifications::CONFIG, &channel.config()].concat();
    let node = start(Options { config, ..options() });
    let api = node.api();
    large_files::write(&node);
    let orphan = app::write(&node, &channel);
    let webhook = feeds::write(&node);
    let notifications = notifications::write(&node);
    let map = map::write(&api);

    let reads: Value = READS.into_iter().map(|path| (path, api.get(path).expect(200))).collect();
    let expected = json!({
        "key": node.key(),
        "reads": reads,
        "architecture": ARCH,
        "written": jiff::Timestamp::now().as_second(),
        "orphan": orphan,
        "webhook": webhook,
        "notifications": notifications,
        "map": map,
    });
    Fixture::capture_with(node, expected, &["--toolchains"]).opened_with(options())
}

pub fn assert_is_whole(fixture: &Fixture, node: &TestNode) {
    let api = node.api();
    fixture.assert_reads(&api);
    assert_keeps_its_limits(&api);
    large_files::assert_readable(&api);
    feeds::assert_schedule_resumes(node);
    feeds::assert_webhook_takes_both_secrets(node, fixture.text("webhook"));
    notifications::assert_notices_continue(node, &fixture.expected["notifications"]);
    map::assert_continues(&api, fixture.text("map"));
    app::assert_refuses_orphan(&api, fixture.text("orphan"));
    // A build runs only on its own architecture.
    if fixture.text("architecture") == ARCH {
        app::assert_runs_and_rolls_back(node);
    }
}

/// A cluster that began at level 5 allows the memory of the roster's largest node, and an hour.
fn assert_keeps_its_limits(api: &Api) {
    let limits = api.get("/limits").expect(200);
    assert_eq!([&limits["maxActionMemory"], &limits["maxActionTimeout"]], [2048, 3_600_000]);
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
fn an_incident_stays_open() {
    let (fixture, _clock) = Fixture::at_age(LEVEL, options(), 60);
    for start in STARTS {
        notifications::assert_incident_is_open(&start(&fixture), &fixture.expected["notifications"]);
    }
}

#[test]
fn statistics_join_the_records_from_before_the_migration_with_later_counts() {
    let (fixture, _clock) = Fixture::at_age(LEVEL, with_config(&options().config), 60);
    let node = fixture.start_on_data_dir();
    let api = node.api();
    api.put_action("counted", "nodejs:default", "echo", ActionOptions::default());
    api.invoke_to_record("counted", &json!({}));
    let stats = api.get("/activationstats?name=counted").expect(200);
    assert_eq!(json!([stats["source"], stats["total"]["activations"]]), json!(["mixed", 1]));
}

mod slow {
    use super::*;

    #[test]
    fn what_this_build_writes_opens_whole() {
        let fixture = write(|options| TestNode::start(current(), options));
        for start in STARTS {
            assert_is_whole(&fixture, &start(&fixture));
        }
    }

    #[test]
    fn the_fixture_opens_whole_after_ten_years() {
        let (fixture, _clock) = Fixture::at_age(LEVEL, options(), 10 * 365 * 24 * 3600);
        for start in STARTS {
            assert_is_whole(&fixture, &start(&fixture));
        }
    }
}
