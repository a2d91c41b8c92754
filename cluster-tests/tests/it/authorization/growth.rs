//! A request costs what it returns: the keys and bytes that each route reads and writes do not grow with other data.
//!
//! It walks the tables of the parent module, which have every route. It counts, and measures no time.

use std::{collections::BTreeMap, thread, time::Duration};

use cluster_tests::{
    client::{ActionOptions, Api},
    feeds::{TIMEOUT, TestFeed, dev_options},
    node::{Options, TestNode},
    wait,
};
use serde_json::{Value, json};
use whisp_base::clock;

use super::{Callers, Row, admin_table, api_table, full_path, owner, prepare};
use crate::retries::fixture::put_failing;

/// It exceeds the default size of a page.
const N: usize = 40;
/// Background loops and the end of accepted work add to a request's counts. A scan of the added data exceeds this.
const NOISE: Cost = [120, 24_000, 120, 24_000];
/// A loop's pass can only add to a count, so the least of up to this many runs is the request's own.
const RUNS: usize = 3;

/// The routes whose cost grows, each with the reason.
const REASONS: &[(&str, &str)] = &[
    ("GET ~/schedules", "it returns every schedule"),
    ("GET ~/metrics", "it returns the series of every function"),
    ("GET ~/logsearch", "it examines up to 1,000 records for a match"),
    ("DELETE ~/secrets/{secretName}", "it checks that none of the namespace's actions and feeds uses the secret"),
    ("POST ~/dependents", "it searches the namespace's entities and unfinished work for names, which have no index"),
    ("GET /users/dependents?subject=tester", "it counts the user's calls among the namespace's unfinished work"),
    ("GET /status", "it checks that the code and the kind of every action are there"),
    ("GET /overview", "it checks that the code of every action is there"),
    ("GET ~/dead-letters", "it returns every dead letter"),
    ("DELETE ~/dead-letters", "it deletes every dead letter"),
    ("GET /api/v1/state/containers/{namespace}/data", "it returns every key"),
    ("DELETE /api/v1/state/containers/{namespace}?matchData=*", "it deletes every key"),
    ("POST /users/purge", "it searches other namespaces' triggers for the namespace's feeds"),
    ("POST /cluster/verify", "it compares all data"),
    ("POST /backup", "it returns all data"),
];

/// The keys and bytes that are read, and those that are written.
type Cost = [u64; 4];

fn counters(node: &TestNode) -> Cost {
    let text = node.api().get("//metrics").text;
    [("keys", "read"), ("bytes", "read"), ("keys", "write"), ("bytes", "write")].map(|(unit, operation)| {
        let series = format!("whisp_store_{unit}_total{{operation=\"{operation}\"}} ");
        text.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).expect(&series)
    })
}

/// Gives the namespace of `key` `count` of everything that grows with use. Each write also adds an audit entry.
fn fill(node: &TestNode, key: &str, count: usize) {
    let api = &Api::new(node.address(), key);
    let stuck = json!({
        "exec": { "kind": "nodejs:20", "code": json!({ "run": { "after_ms": 290_000 } }).to_string() },
        "limits": { "timeout": 300_000, "instances": 1 },
    });
    api.put("/actions/stuck", &stuck).expect(200);
    api.put_sequence("flow", &["stuck", "stuck"]);
    api.put_action("echo", "nodejs:20", "echo", ActionOptions::default());
    put_failing(api, "retried", json!({ "max": 1, "backoff": "1h" }));
    put_failing(api, "dead", json!({ "max": 0 }));
    let add = |n: usize| {
        api.invoke("echo", &json!({})).expect(200);
        for action in ["stuck", "flow", "retried", "dead"] {
            api.fire(action, &json!({}));
        }
        api.put_action(&format!("f{n}"), "nodejs:20", "echo", ActionOptions::default());
        api.put(&format!("/packages/p{n}"), &json!({})).expect(200);
        api.put(&format!("//api/v1/state/containers/_/data/k{n}"), &json!(n)).expect(200);
        TestFeed::as_user(node, key, &format!("t{n}"), "alarms/alarm")
            .succeeds("CREATE", &json!({ "cron": "0 0 1 jul *" }));
    };
    add(0);
    thread::scope(|scope| {
        for first in 1..=8 {
            scope.spawn(move || (first..count).step_by(8).for_each(add));
        }
    });
    wait::until(TIMEOUT, "the attempts to fail", || {
        let count_of =
            |name| api.get(&format!("/activations?count=true&name={name}")).expect(200)["activations"].take();
        [count_of("retried"), count_of("dead")] == [count, count]
    });
}

/// Lookups that the tables lack, because their callers do not differ.
fn lookups() -> Vec<Row> {
    vec![
        ("GET", "~/activations/{absentId}", Value::Null, owner(404)),
        ("POST", "~/activations/{absentId}/cancel", Value::Null, owner(404)),
        ("POST", "~/activations/{flowId}/cancel", Value::Null, owner(200)),
        ("POST", "~/activations/{retriedId}/retry", Value::Null, owner(202)),
        ("GET", "~/activationsearch?cause={absentId}", Value::Null, owner(200)),
        ("GET", "~/activationsearch?cause={oldFire}", Value::Null, owner(200)),
        ("GET", "~/activationsearch?cause={oldFlow}", Value::Null, owner(200)),
        ("GET", "~/active-activations?limit=1", Value::Null, owner(200)),
        ("GET", "~/delayed-calls?limit=1", Value::Null, owner(200)),
        ("GET", "~/lookup?id={absentId}", Value::Null, owner(404)),
        ("GET", "~/dead-letters?limit=1", Value::Null, owner(200)),
        ("POST", "~/schedules?name=t0&operation=pause", Value::Null, owner(200)),
        ("GET", "~/audit?limit=1", Value::Null, owner(200)),
    ]
}

/// A fire and a flow that have ended before all other records begin.
fn run_old_causes(api: &Api) -> [(&'static str, String); 2] {
    api.put_action("old", "nodejs:20", "echo", ActionOptions::default());
    api.put_sequence("old-flow", &["old"]);
    api.put("/triggers/old-event", &json!({})).expect(200);
    api.put_rule("old-rule", "old-event", "old");
    let causes =
        [("{oldFire}", api.fire_trigger("old-event", &json!({}))), ("{oldFlow}", api.fire("old-flow", &json!({})))];
    wait::until(TIMEOUT, "their records", || api.all_activations().len() == 4);
    // A search allows for this difference between the clocks of nodes.
    thread::sleep(Duration::from_millis(clock::MAX_OFFSET_MS));
    causes
}

fn costs(count: usize) -> BTreeMap<String, Cost> {
    let config = "dev = true\ndrain_timeout = '1s'\nraft.shards = 1\n".to_owned();
    let (node, callers) = Callers::start_with(Options { config, ..dev_options() });
    let old_causes = run_old_causes(&node.api());
    for key in [&callers.owner, &callers.other] {
        fill(&node, key, count);
    }
    let mut parameters = prepare(&node, &callers.other);
    parameters.extend(old_causes);
    let retried = node.api().fire("retried", &json!({}));
    node.api().record(&retried, TIMEOUT);
    // An ID begins with its time. This one is later than all records.
    parameters.push(("{absentId}", format!("{:012x}{}", clock::unix_ms() + 600_000, "7".repeat(20))));
    parameters.extend([("{flowId}", node.api().fire("flow", &json!({}))), ("{retriedId}", retried)]);

    let mut costs = BTreeMap::new();
    for (prefix, table) in [("", lookups()), ("", api_table()), ("/_admin/v1", admin_table(node.key()))] {
        for (methods, template, body, [_, of_owner, _, of_admin]) in table {
            let path = parameters.iter().fold(full_path(template), |path, (name, value)| path.replace(name, value));
            // The default page of a trail is longer than `N`.
            let is_paged = path.ends_with("/audit");
            let path = format!("{prefix}{path}{}", if is_paged { "?limit=10" } else { "" });
            let (credentials, status) =
                if prefix.is_empty() { (&callers.owner, of_owner) } else { (&callers.admin, of_admin) };
            for method in methods.split(' ') {
                let before = counters(&node);
                assert_eq!(callers.status(Some(credentials), method, &path, &body), status, "{method} {path}");
                let after = counters(&node);
                costs.insert(format!("{method} {template}"), std::array::from_fn(|at| after[at] - before[at]));
            }
        }
    }
    costs
}

#[test]
fn no_route_costs_more_with_ten_times_the_data_unless_it_has_a_reason() {
    let few = costs(N);
    let mut many: BTreeMap<String, Cost> = few.keys().map(|route| (route.clone(), [u64::MAX; 4])).collect();
    let mut mismatches = Vec::new();
    for run in 0..RUNS {
        // Every few hundred writes, one also trims the audit trail or the remembered replies. Each run shifts that.
        for (route, cost) in costs(10 * N + run) {
            many.entry(route).and_modify(|least| *least = std::array::from_fn(|at| least[at].min(cost[at])));
        }
        let mismatch = |(route, few): (&String, &Cost)| {
            let grows = (0..4).any(|at| many[route][at] >= 2 * few[at] + NOISE[at]);
            let has_reason = REASONS.iter().any(|(listed, _)| listed == route);
            let is_constant = many[route][0] < few[0] + 10;
            let problem = if has_reason { "needs no reason" } else { "grows" };
            let is_mismatch = if has_reason { is_constant } else { grows };
            is_mismatch.then(|| format!("{route} {problem}: {few:?}, then {:?}", many[route]))
        };
        mismatches = few.iter().filter_map(mismatch).collect();
        if mismatches.is_empty() {
            break;
        }
    }
    assert!(mismatches.is_empty(), "[keys read, bytes read, keys written, bytes written]\n{}", mismatches.join("\n"));
    assert!(REASONS.iter().all(|(route, _)| few.contains_key(*route)), "a reason names no route");
}
