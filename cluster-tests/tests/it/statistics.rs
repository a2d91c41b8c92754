//! P20: every call is counted once, whatever is recorded, and all views show the same counts.

use std::{process::Command, time::Duration};

use cluster_tests::{
    apps::{self, Visitor},
    client::{ActionOptions, Api},
    client_command::ClientCommand,
    cluster::{Cluster, RELAXED, with_config},
    maps,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(120);
const CODE: &str = "async function main({ ms, fails, code }) {
    await new Promise(resolve => setTimeout(resolve, ms ?? 0));
    return fails ? { error: 'no' } : { statusCode: Number(code ?? 200) };
}";
/// The calls, the errors and the responses with 4xx and 5xx that [`send_mix`] causes.
const MIX: [(&str, [u64; 4]); 7] = [
    ("accepted", [4, 1, 0, 0]),
    ("blocking", [10, 2, 0, 0]),
    ("flow", [2, 0, 0, 0]),
    ("mapped", [20, 4, 0, 0]),
    ("shop", [5, 2, 1, 2]),
    ("step", [4, 0, 0, 0]),
    ("web", [5, 2, 1, 2]),
];

/// Returns the durations of the blocking calls.
fn send_mix(node: &TestNode) -> Vec<u64> {
    let (api, visitor) = (node.api(), Visitor::new(node.address(), "shop"));
    for code in [200, 302, 404, 500, 503] {
        assert_eq!(visitor.get(&format!("/status?code={code}")).status(), code);
    }
    for code in [200, 201, 404, 500, 503] {
        assert_eq!(api.get(&format!("//api/v1/web/tester/default/web?code={code}")).status, code);
    }
    for n in 0..4 {
        api.fire("accepted", &json!({ "fails": n == 0 }));
    }
    api.invoke("flow", &json!({})).expect(200);
    api.fire("flow", &json!({}));
    let inputs: Value = (0..20).map(|n| json!({ "fails": n % 5 == 0 })).collect();
    let map = maps::start(&api, &json!({ "action": "mapped", "inputs": inputs, "retries": 0, "parallel": 2 }));
    assert_eq!(maps::wait_for_end(&api, &map)["failed"], 4);
    let call = |n: u64| api.post("/actions/blocking?blocking=true", &json!({ "ms": n * 15, "fails": n < 2 })).json();
    (0..10).map(|n| call(n)["duration"].as_u64().unwrap()).collect()
}

fn figures(stats: &Value, name: &str) -> [u64; 4] {
    let mut entries =
        ["actions", "sequences"].into_iter().flat_map(|list| stats[list].as_array().into_iter().flatten());
    let entry = entries.find(|entry| entry["name"] == name).unwrap_or(&Value::Null);
    ["/activations", "/errors", "/httpStatuses/4xx", "/httpStatuses/5xx"]
        .map(|path| entry.pointer(path).map_or(0, |n| n.as_u64().unwrap()))
}

fn scraped(text: &str, name: &str) -> [u64; 4] {
    [("calls", ""), ("errors", ""), ("http_responses", "4xx"), ("http_responses", "5xx")].map(|(metric, class)| {
        let prefix = format!(r#"whisp_function_{metric}_total{{namespace="tester",function="{name}","#);
        let lines = text.lines().filter(|line| line.starts_with(&prefix) && line.contains(class));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    })
}

mod cluster {
    use super::*;

    #[test]
    fn three_nodes_count_every_kind_of_call_without_records_across_a_restart() {
        let mut cluster =
            Cluster::start_like(program(), 3, Options { config: RELAXED.to_owned(), ..Options::default() });
        cluster.nodes[0].command(&["limits", "set", "tester", "--storeActivations", "false"]);
        let api = cluster.nodes[0].api();
        for name in ["accepted", "blocking", "mapped", "step", "web"] {
            let annotations = Some(json!([{ "key": "web-export", "value": name == "web" }]));
            api.put_action(name, "nodejs:default", CODE, ActionOptions { annotations, ..ActionOptions::default() });
        }
        api.put_sequence("flow", &["step", "step"]);
        apps::deploy(&api, "shop", &apps::server(&[]));
        let viewer = api.create_key("reader", "viewer");

        let mut durations: Vec<u64> = cluster.nodes.iter().flat_map(send_mix).collect();
        // Nothing has read the counts, so this node still holds its latest ones.
        cluster.nodes[2].stop();
        cluster.nodes[2].start_again();
        cluster.settle();

        let expected = MIX.map(|(name, counts)| (name, counts.map(|count| 3 * count)));
        let view = |read: &dyn Fn(&str) -> [u64; 4]| MIX.map(|(name, _)| (name, read(name)));
        wait::eventually(TIMEOUT, "the accepted work to end", || {
            let stats = api.get("/activationstats").json();
            let found = view(&|name| figures(&stats, name));
            if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
        });
        for node in &cluster.nodes {
            let stats = ClientCommand::with_key(node, &viewer).json(&["stats"]);
            assert_eq!((view(&|name| figures(&stats, name)), &stats["source"]), (expected, &json!("counts")));
            assert_eq!([&stats["total"]["activations"], &stats["records"]], [144, 0]);
            let metrics = Api::new(node.address(), &viewer).get("/metrics").text;
            assert_eq!(view(&|name| scraped(&metrics, name)), expected);
        }
        assert_eq!(api.get("/activations?count=true").expect(200)["activations"], 0);

        durations.sort_unstable();
        for age_hours in [1, 24, 3 * 24, 30 * 24] {
            let since = jiff::Timestamp::now().as_millisecond() - age_hours * 3_600_000;
            let total = &api.get(&format!("/activationstats?name=blocking&since={since}")).expect(200)["total"];
            assert!(total["activations"] == 30 && total["coldStarts"].as_u64() > Some(0), "{total}");
            for (name, exact) in [("p50", durations[14]), ("p95", durations[28]), ("max", durations[29])] {
                assert!(
                    total["duration"][name].as_u64().unwrap().abs_diff(exact) * 10 <= exact,
                    "{total} {durations:?}"
                );
            }
            assert!(total["cpu"]["meanMs"].as_f64() > Some(0.0) && total["memory"]["samples"] == 30, "{total}");
        }
    }

    #[test]
    fn counts_outlast_their_action_a_crash_and_a_restore_and_stay_in_their_namespace() {
        let mut node =
            TestNode::start(program(), with_config("[activations]\nstore_blocking_result_level = 'STORE_FAILURES'"));
        let calls_by_version = |api: Api| -> Value {
            let stats = api.get("/activationstats?name=hello").expect(200);
            stats["versions"].as_array().unwrap().iter().map(|it| json!([it["version"], it["activations"]])).collect()
        };
        let api = node.api();
        for calls in [2, 3] {
            api.put_action("hello", "nodejs:20", "echo", ActionOptions::default());
            (0..calls).for_each(|_| drop(api.invoke("hello", &json!({})).expect(200)));
        }
        api.delete("/actions/hello").expect(200);
        let expected = json!([["0.0.2", 3], ["0.0.1", 2]]);
        wait::until(TIMEOUT, "the counts", || calls_by_version(node.api()) == expected);

        let stranger = Api::new(node.address(), &node.create_user("stranger"));
        let metrics = stranger.get("/metrics").text;
        assert!(metrics.ends_with("# EOF\n") && !metrics.contains("hello"), "{metrics}");
        assert_eq!(calls_by_version(stranger), json!([]));
        assert!(!api.get("//metrics").text.contains("whisp_function_"));

        node.kill();
        node.start_again();
        assert_eq!(calls_by_version(node.api()), expected);

        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("backup");
        node.command(&["cluster", "backup", file.to_str().unwrap()]);
        let restored = Cluster::begin_with(program(), node.key(), |data_dir| {
            let status = Command::new(program())
                .args(["cluster", "restore"])
                .arg(&file)
                .arg("--data-dir")
                .arg(data_dir)
                .status();
            assert!(status.unwrap().success());
        });
        assert_eq!(calls_by_version(restored.nodes[0].api()), expected);
    }
}

mod slow {
    use super::*;

    #[test]
    fn the_server_of_an_app_is_sampled() {
        let node = TestNode::start(program(), Options::default());
        apps::deploy(&node.api(), "shop", &apps::server(&[]));
        let visitor = Visitor::new(node.address(), "shop");
        let total = wait::eventually(TIMEOUT, "a sample", || {
            assert_eq!(visitor.get("/status?code=200").status(), 200);
            let total = node.api().get("/activationstats?name=shop&type=app").expect(200)["total"].take();
            if total["cpu"].is_null() { Err(total) } else { Ok(total) }
        });
        assert!(
            total["cpu"]["meanMs"].as_f64() > Some(0.0) && total["memory"]["peakBytes"].as_u64() > Some(1 << 20),
            "{total}"
        );
    }
}
