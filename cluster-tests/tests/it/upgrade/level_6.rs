//! Opens `fixtures/level-6.zip`, which version 0.6.0 wrote with [`write`]. Each module writes and checks one feature.
//!
//! To add content, run `UPDATE_FIXTURES=1 ./dev test upgrade::slow::fresh_data` in a checkout of version 0.7.0.
//! Counts of calls and incidents expire, so the one test that reads them sets the node's clock to the time of writing.

mod calls;
mod incidents;
mod map;

use cluster_tests::node::Options;

use super::*;

const LEVEL: u32 = 6;
const STARTS: [fn(&Fixture) -> TestNode; 2] = [Fixture::start_on_data_dir, Fixture::start_on_backup];

/// Unlike the node that wrote the fixture, these nodes have the tag that its queued calls need.
fn options() -> Options {
    Options { config: format!("tags = ['{}']\n{}", calls::TAG, fixture::CONFIG), ..Options::default() }
}

/// Fills a new node with what level 6 adds.
pub fn write(start: impl FnOnce(Options) -> TestNode) -> Fixture {
    let node = start(Options { config: [incidents::CONFIG, fixture::CONFIG].concat(), ..Options::default() });
    let api = node.api();
    let mut paths = calls::write_records(&api);
    let queued = calls::write_queued(&api);
    let incidents = incidents::write(&node);
    let counts = calls::wait_for_counts(&api);
    let map = map::write(&api);

    paths.push("/dead-letters".to_owned());
    let reads: Value = paths.iter().map(|path| (path, api.get(path).expect(200))).collect();
    let expected = json!({
        "key": node.key(),
        "reads": reads,
        "written": jiff::Timestamp::now().as_second(),
        "queued": queued,
        "counts": counts,
        "incidents": incidents,
        "map": map,
    });
    Fixture::capture(node, expected).opened_with(options())
}

pub fn assert_is_whole(fixture: &Fixture, node: &TestNode) {
    let api = node.api();
    fixture.assert_reads(&api);
    calls::assert_queued_run(&api, &fixture.expected["queued"]);
    incidents::assert_keeps_target(node, &fixture.expected["incidents"]);
    map::assert_continues(&api, fixture.text("map"));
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
fn counts_and_incidents_remain() {
    let (fixture, _clock) = Fixture::at_age(LEVEL, options(), 60);
    for start in STARTS {
        let node = start(&fixture);
        assert_eq!(calls::counts(&node.api()), fixture.expected["counts"]);
        assert_eq!(incidents::open(&node.api()), fixture.expected["incidents"]["open"]);
    }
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
