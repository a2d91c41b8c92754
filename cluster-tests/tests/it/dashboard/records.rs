//! The statistics and the search over activation records.

use std::{collections::BTreeSet, thread};

use cluster_tests::{
    client::{ActionOptions, Api, logs},
    cluster::with_config,
    wait,
};
use serde_json::{Value, json};

use super::start;
use crate::tls::TIMEOUT;

fn ids(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|record| record["activationId"].as_str().unwrap()).collect()
}

fn wait_for_records(api: &Api, count: usize) {
    wait::until(TIMEOUT, "all records", || api.get("/activations?count=true").json()["activations"] == count);
}

#[test]
fn statistics_agree_with_the_usage_report_and_searches_with_the_list() {
    let node = start(with_config("[usage]\nprice_per_gb_second = 0.5\nprice_per_million_activations = 20"));
    let api = node.api();
    for name in ["Resize", "store"] {
        api.put_action(name, "nodejs:20", "echo", ActionOptions::default());
    }
    api.put_sequence("both", &["Resize", "store"]);
    let slow = api.invoke_to_record("Resize", &json!({ "simulate": { "after_ms": 300 } }));
    let failed = api.invoke_to_record("Resize", &json!({ "error": "no" }));
    let sequence = api.invoke_to_record("both", &json!({}));
    // A step's container is idle again, and so warm for the next call, once the step's own record is stored.
    wait_for_records(&api, 5);
    let crashed = api.invoke_to_record("store", &json!({ "simulate": { "then": "exit" } }));
    wait_for_records(&api, 6);

    let stats = api.get("/activationstats").expect(200);
    let first_day = jiff::Timestamp::from_millisecond(slow["start"].as_i64().unwrap()).unwrap().to_string();
    let (total, usage) = (&stats["total"], api.get(&format!("/usage?from={}", &first_day[..10])).expect(200));
    for figure in ["activations", "failures", "coldStarts", "gbSeconds", "cost"] {
        assert!(total[figure] == usage["total"][figure] && total[figure].as_f64() > Some(0.0), "{figure}: {stats}");
    }
    assert_eq!([&total["activations"], &total["applicationErrors"], &total["developerErrors"]], [5, 1, 1]);
    assert_eq!([&stats["truncated"], &stats["storesAllRecords"]], [false, true]);
    let in_buckets = stats["buckets"].as_array().unwrap().iter().map(|bucket| bucket["activations"].as_u64().unwrap());
    assert_eq!((in_buckets.clone().count(), in_buckets.sum::<u64>()), (61, 5));
    assert_eq!([&stats["actions"][0]["name"], &stats["actions"][1]["name"]], ["Resize", "store"]);
    let of_sequence = api.get("/activationstats?name=both").expect(200);
    assert_eq!(of_sequence["total"]["duration"]["p50"], sequence["duration"]);

    let search = |query: &str| api.get(&format!("/activationsearch?{query}")).expect(200);
    let assert_finds = |query: &str, expected: &[&str]| {
        assert_eq!(
            BTreeSet::from_iter(ids(&search(query)["activations"])),
            expected.iter().copied().collect(),
            "{query}"
        );
    };
    let [slow_id, failed, sequence_id, crashed] =
        [&slow, &failed, &sequence, &crashed].map(|record| record["activationId"].as_str().unwrap());
    assert_finds("status=failure", &[failed, crashed]);
    assert_finds("status=failure&q=rESi", &[failed]);
    assert_finds("status=developer_error&name=store&cold=false", &[crashed]);
    assert_finds(&format!("minDuration=300&cold=true&upto={}", slow["start"]), &[slow_id]);
    assert_finds("minDuration=3600000", &[]);
    assert_finds(&format!("cause={sequence_id}"), &logs(&sequence));
    let first = search("limit=3");
    let second = search(&format!("limit=3&cursor={}", first["next"].as_str().unwrap()));
    assert_eq!(
        [ids(&first["activations"]), ids(&second["activations"])].concat(),
        ids(&api.get("/activations").json())
    );
    assert_eq!(second["next"], Value::Null);

    for (route, cause) in [
        ("stats?step=1", "1 to 500 buckets"),
        ("stats?limit=5001", "at most 5000"),
        ("stats?type=rule", "function, sequence"),
        ("stats?step=-1", "'step' was malformed"),
        ("stats?since=2&upto=1", "`since` is after `upto`"),
        ("search?status=bad", "must be success, failure"),
        ("search?cursor=1-x", "'cursor' was malformed"),
        ("search?skip=1", "page with `cursor`"),
    ] {
        let error = api.get(&format!("/activation{route}")).expect(400);
        assert!(error["error"].as_str().unwrap().contains(cause), "{route}: {error}");
    }
}

#[test]
fn statistics_say_that_some_records_are_not_stored() {
    let node = start(with_config("[activations]\nstore_blocking_result_level = 'STORE_FAILURES'"));
    assert_eq!(node.api().get("/activationstats").expect(200)["storesAllRecords"], false);
}

mod slow {
    use super::*;

    #[test]
    fn one_request_reads_a_bounded_number_of_records() {
        const CALLERS: usize = 10;
        const CALLS: usize = 101;
        const STEPS: usize = 49;
        let limits = "[limits]\ninvocations_per_minute = 1000000\nconcurrent_invocations = 1000";
        let node = start(with_config(limits));
        let api = node.api();
        api.put_action("step", "nodejs:20", "echo", ActionOptions::default());
        api.put_sequence("many", &["step"; STEPS]);
        let failed = api.invoke_to_record("step", &json!({ "error": "no" }));
        thread::scope(|scope| {
            for _ in 0..CALLERS {
                scope.spawn(|| (0..CALLS).for_each(|_| drop(api.invoke("many", &json!({})).expect(200))));
            }
        });
        let records = 1 + CALLERS * CALLS * (STEPS + 1);
        wait_for_records(&api, records);

        let stats = api.get(&format!("/activationstats?step=2000&since={}", failed["start"])).expect(200);
        assert!(stats["truncated"] == true && stats["records"] == 50_000 && stats["total"]["failures"] == 0, "{stats}");
        assert!(stats["buckets"][0]["start"].as_u64() >= stats["completeSince"].as_u64());

        let (mut cursor, mut scanned) = (String::new(), Vec::new());
        let last = loop {
            let page = api.get(&format!("/activationsearch?status=failure&cursor={cursor}")).expect(200);
            scanned.push(page["scanned"].as_u64().unwrap() as usize);
            match page["next"].as_str() {
                Some(next) => cursor = next.to_owned(),
                None => break page,
            }
        };
        assert_eq!(scanned, [10_000, 10_000, 10_000, 10_000, 10_000, records - 50_000]);
        assert_eq!(ids(&last["activations"]), [failed["activationId"].as_str().unwrap()]);
    }
}
