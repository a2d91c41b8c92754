//! Which of its missed ticks a schedule makes up for. The node's clock jumps while it is stopped.

use cluster_tests::{
    apps,
    clock::FakeClock,
    feeds::{TIMEOUT, TestFeed, dev_options},
    node::{Options, TestNode, program},
    wait,
};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::rules::set_status;
use crate::backup::first_start::restored;

const HOUR: i64 = 3600;
/// It ends an hour after the third tick of [`Daily`], or up to two.
const OUTAGE: i64 = 51 * HOUR;

/// A daily pattern, whose first tick is one to two hours from now.
struct Daily {
    first_second: i64,
}

impl Daily {
    fn new() -> Self {
        Self { first_second: (Timestamp::now().as_second() / HOUR + 2) * HOUR }
    }

    fn cron(&self) -> String {
        format!("0 {} * * *", self.first_second / HOUR % 24)
    }

    fn alarm(&self, node: &TestNode, trigger: &str, mut parameters: Value) -> TestFeed {
        (parameters["cron"], parameters["includeTime"]) = (json!(self.cron()), json!(true));
        TestFeed::create(node, trigger, "alarms/alarm", &parameters)
    }

    fn time_on(&self, day: i64) -> String {
        Timestamp::from_second(self.first_second + day * 24 * HOUR).unwrap().to_string()
    }
}

fn with_clock(clock: &FakeClock) -> Options {
    Options { environment: clock.variables(), ..dev_options() }
}

fn times(feed: &TestFeed) -> Vec<String> {
    feed.payloads().iter().map(|payload| payload["scheduledTime"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn the_latest_tick_of_an_outage_runs_once_unless_it_was_paused_or_had_no_rule() {
    let (clock, daily) = (FakeClock::new(0), Daily::new());
    let mut node = TestNode::start(program(), with_clock(&clock));
    let api = node.api();
    // Each ends after its third tick, which shows that it has fired all that it will.
    let feeds = ["active", "paused", "unruled"]
        .map(|trigger| daily.alarm(&node, trigger, json!({ "stopDate": daily.time_on(2) })));
    api.post("/schedules?name=paused&operation=pause", &json!({})).expect(200);
    set_status(&api, "unruled-rule", "inactive");
    apps::deploy(&api, "shop", &apps::server(&[]));
    api.put("/schedules/shop?name=job", &json!({ "command": "exit 0", "cron": daily.cron() })).expect(200);

    node.stop();
    clock.set(OUTAGE);
    node.start_again();
    let api = node.api();
    set_status(&api, "unruled-rule", "active");
    api.post("/schedules?name=paused&operation=resume", &json!({})).expect(200);
    let [active, paused, unruled] = feeds.map(|feed| feed.through(&node));
    for feed in [&active, &paused, &unruled] {
        feed.wait_for_state("disabled");
    }
    assert_eq!([&active, &paused, &unruled].map(times), [vec![daily.time_on(2)], Vec::new(), Vec::new()]);
    let gaps = active.failures();
    assert!(matches!(&gaps[..], [only] if only.contains(&daily.time_on(0))), "{gaps:?}");

    wait::eventually(TIMEOUT, "one task and one gap of the app", || {
        let tasks = api.get("/tasks?app=shop&process=schedule.job").expect(200);
        let mut states: Vec<String> = tasks.as_array().unwrap().iter().map(|task| task["state"].to_string()).collect();
        states.sort();
        if states == [r#""skipped""#, r#""succeeded""#] { Ok(()) } else { Err(tasks) }
    });
}

#[test]
fn a_restore_makes_up_only_for_a_once_and_a_later_outage_counts_again() {
    let (clock, daily) = (FakeClock::new(OUTAGE), Daily::new());
    let mut old = TestNode::start(program(), dev_options());
    let alarm = daily.alarm(&old, "daily", json!({}));
    let once = TestFeed::create(&old, "once", "alarms/once", &json!({ "date": daily.time_on(0) }));
    let mut new = restored(&mut old, with_clock(&clock));
    new.start_again();
    once.through(&new).wait_for_fires(1);
    assert!(alarm.through(&new).wait_for_failures(1)[0].contains("until its restore"));

    new.stop();
    clock.set(OUTAGE + 24 * HOUR);
    new.start_again();
    let alarm = alarm.through(&new);
    alarm.wait_for_fires(1);
    assert_eq!((times(&alarm), alarm.failures().len()), (vec![daily.time_on(3)], 1));
}
