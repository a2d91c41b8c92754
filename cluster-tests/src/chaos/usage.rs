//! Usage totals equal the sum of the records, whatever nodes were lost.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use jiff::{Timestamp, tz::TimeZone};
use serde_json::Value;

use super::apps::NAME as APP;
use crate::client::Api;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Describes the difference that remains after `within`. The two are read apart, so late activations cause a brief one.
pub(super) fn check(api: &Api, within: Duration) -> Option<String> {
    let deadline = Instant::now() + within;
    let yesterday = Timestamp::now().to_zoned_datetime(TimeZone::UTC).date().yesterday().expect("a recent date");
    loop {
        let recorded = sum(&api.all_records());
        let report = api.get(&format!("/usage?by=action&from={yesterday}")).expect(200);
        // Few requests to an app have a record, so both sides leave the app out.
        let is_app = |row: &&Value| row["action"].as_str().is_some_and(|action| action.ends_with(APP));
        let app = report["rows"].as_array().into_iter().flatten().find(is_app);
        let of_app = |name: &str| app.and_then(|row| row[name].as_u64()).unwrap_or(0);
        let total = |name: &str| report["total"][name].as_u64().map(|all| all - of_app(name));
        let totals = ["activations", "durationMs", "billedMs"].map(total);
        if totals == recorded.map(Some) {
            return None;
        }
        if Instant::now() > deadline {
            return Some(format!("usage has {totals:?} activations, ms and billed ms, but the records {recorded:?}"));
        }
        sleep(POLL_INTERVAL);
    }
}

fn sum(records: &[Value]) -> [u64; 3] {
    let is_action = |record: &&Value| {
        let mut annotations = record["annotations"].as_array().into_iter().flatten();
        annotations.any(|annotation| annotation["key"] == "kind" && annotation["value"] != "sequence")
    };
    records.iter().filter(|record| record["name"] != APP).filter(is_action).fold(
        [0; 3],
        |[count, exact, billed], record| {
            let (ms, response) = (record["duration"].as_u64().unwrap_or(0), &record["response"]);
            let never_ran = ms == 0 && response["success"] == false && response["size"].is_null();
            [count + 1, exact + ms, billed + if never_ran { 0 } else { ms.max(1).next_multiple_of(100) }]
        },
    )
}
