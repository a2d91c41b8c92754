//! Traces as a real collector receives them, and the context that actions see.

use std::time::Duration;

use cluster_tests::{
    client::{ActionOptions, Api, rule_activations},
    cluster::{Cluster, RELAXED, with_config},
    node::{Options, TestNode, program},
    servers::rotel::{Rotel, Span},
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);
const CALLER_SPAN: &str = "00f067aa0ba902b7";
const ACTIONS: &str = "POST /api/v1/namespaces/{namespace}/actions";
const REPORT: &str = "function main(args) {
    const { __OW_TRACEPARENT: traceparent, __OW_TRANSACTION_ID: transaction } = process.env
    return { traceparent, transaction, header: args.__ow_headers?.traceparent }
}";

fn tracing(collector: &Rotel) -> String {
    format!("[tracing]\notlp_endpoint = \"{}\"\n", collector.endpoint())
}

fn trace_id(number: u32) -> String {
    format!("{number:032x}")
}

/// A client whose requests belong to trace `number` and have the transaction ID `mine`.
fn in_trace(api: &Api, number: u32, flags: &str) -> Api {
    let traceparent = format!("00-{}-{CALLER_SPAN}-{flags}", trace_id(number));
    api.with_header("traceparent", &traceparent).with_header("x-request-id", "mine")
}

/// The descendants of `parent` as `name@node[children]`, sorted.
fn tree(spans: &[Span], parent: &str) -> String {
    let describe =
        |span: &Span| format!("{}@{}[{}]", span["Name"], span["service.instance.id"], tree(spans, &span["ID"]));
    let mut children: Vec<String> = spans.iter().filter(|span| span["Parent ID"] == parent).map(describe).collect();
    children.sort();
    children.join(", ")
}

fn result(record: &Value) -> &Value {
    &record["response"]["result"]
}

#[test]
fn actions_see_their_span_and_the_last_spans_are_sent_at_shutdown() {
    let Some(mut collector) = Rotel::start() else { return };
    let options = Options { name: "n1".to_owned(), config: tracing(&collector), ..Options::default() };
    let mut node = TestNode::start(program(), options);
    let api = node.api();
    let annotations = Some(json!([{ "key": "web-export", "value": true }]));
    api.put_action("report", "nodejs:default", REPORT, ActionOptions { annotations, ..ActionOptions::default() });

    let reply = in_trace(&api, 1, "01").invoke("report", &json!({ "password": "hunter2" }));
    assert_eq!(reply.headers["x-request-id"], "mine");
    let record = reply.expect(200);
    let spans = collector.wait_for("Trace ID", &trace_id(1), 2);
    assert_eq!(tree(&spans, CALLER_SPAN), format!("{ACTIONS}@n1[tester/report@n1[]]"));
    let action = spans.iter().find(|span| span["Name"] == "tester/report").unwrap();
    let traceparent = format!("00-{}-{}-01", trace_id(1), action["ID"]);
    assert_eq!(result(&record), &json!({ "traceparent": traceparent, "transaction": "mine" }));
    let fields = ["service.name", "faas.invocation_id", "faas.coldstart", "whisp.status", "whisp.transaction_id"];
    let id = record["activationId"].as_str().unwrap();
    assert_eq!(fields.map(|name| &action[name]), ["whisp", id, "true", "success", "mine"]);

    // An unsampled trace reaches the action, but not the collector.
    let unsampled = in_trace(&api, 2, "00").invoke("report", &json!({})).expect(200);
    let traceparent = result(&unsampled)["traceparent"].as_str().unwrap();
    assert!(traceparent.starts_with(&format!("00-{}-", trace_id(2))) && traceparent.ends_with("-00"), "{traceparent}");

    let action = json!({ "name": "report", "namespace": "_", "backendMethod": "GET", "authkey": node.key(),
        "backendUrl": "https://localhost/api/v1/web/_/default/report.http" });
    let apidoc = json!({ "namespace": "_", "gatewayBasePath": "/shop", "gatewayPath": "/hunter2",
        "gatewayMethod": "GET", "action": action });
    api.post("//api/v1/web/whisk.system/apimgmt/createApi.http", &json!({ "apidoc": apidoc })).expect(200);
    let seen = in_trace(&api, 3, "01").get("//api/tester/shop/hunter2?hunter2=1").expect(200);
    let spans = collector.wait_for("Trace ID", &trace_id(3), 2);
    assert_eq!(tree(&spans, CALLER_SPAN), "GET /api/{tenant}@n1[tester/report@n1[]]");
    let request = spans.iter().find(|span| span["Parent ID"] == CALLER_SPAN).unwrap();
    assert_eq!(seen["header"], format!("00-{}-{}-01", trace_id(3), request["ID"]));
    assert_eq!(request["http.response.status_code"], "200");
    assert!(!collector.log().contains("hunter2") && !collector.log().contains(&trace_id(2)));
    assert!(!collector.spans().iter().any(|span| span["Name"] == "GET"), "health checks are not traced");

    // Requests are served while the collector is down.
    collector.kill();
    api.invoke("report", &json!({})).expect(200);
    wait::until(TIMEOUT, "the failure to be logged", || node.log().contains("failed to export spans"));
    collector.start_again();

    let rootless = api.with_header("traceparent", "invalid").with_header("x-request-id", "last");
    rootless.invoke("report", &json!({})).expect(200);
    node.stop();
    assert_eq!(
        tree(&collector.wait_for("whisp.transaction_id", "last", 2), ""),
        format!("{ACTIONS}@n1[tester/report@n1[]]")
    );

    node.configure(&format!("{}sample_ratio = 0.0\nfollow_caller = false", tracing(&collector)));
    node.start_again();
    let refused = in_trace(&node.api(), 4, "01").invoke("report", &json!({})).expect(200);
    assert!(result(&refused)["traceparent"].as_str().unwrap().ends_with("-00"), "{refused}");
}

/// Drains `node`, so that it forwards all work, and waits until it knows a peer.
fn forward_from(node: &TestNode) {
    wait::until(TIMEOUT, "gossip to list all nodes", || node.api().get("//invokers/ready").status == 200);
    node.command(&["node", "drain"]);
}

mod cluster {
    use super::*;

    #[test]
    fn a_trace_follows_work_to_a_peer_through_sequences_and_rules() {
        let Some(collector) = Rotel::start() else { return };
        let cluster = Cluster::start_like(program(), 2, with_config(&format!("{RELAXED}{}", tracing(&collector))));
        let api = cluster.nodes[0].api();
        for name in ["a", "b"] {
            api.put_action(name, "nodejs:20", "echo", ActionOptions::default());
        }
        api.put_sequence("inner", &["b"]);
        api.put_sequence("outer", &["a", "inner"]);
        api.put("/triggers/event", &json!({})).expect(200);
        api.put_rule("one", "event", "a");
        api.put_rule("other", "event", "outer");
        forward_from(&cluster.nodes[0]);

        in_trace(&api, 1, "01").invoke("outer", &json!({})).expect(200);
        in_trace(&api, 2, "01").fire("outer", &json!({}));
        let fire = in_trace(&api, 3, "01").fire_trigger("event", &json!({}));
        let trace = |number, count| tree(&collector.wait_for("Trace ID", &trace_id(number), count), CALLER_SPAN);
        // A blocking flow ends where its caller waits, and an accepted one where its last step ran.
        let flow = |end: &str| format!("tester/outer@{end}[tester/a@n2[], tester/inner@{end}[tester/b@n2[]]]");
        assert_eq!(trace(1, 5), format!("{ACTIONS}@n1[{}]", flow("n1")));
        assert_eq!(trace(2, 5), format!("{ACTIONS}@n1[{}]", flow("n2")));
        let request = "POST /api/v1/namespaces/{namespace}/triggers";
        assert_eq!(trace(3, 7), format!("{request}@n1[tester/event@n1[tester/a@n2[], {}]]", flow("n2")));

        let fired = api.record(&rule_activations(&api.record(&fire, TIMEOUT))["a"], TIMEOUT);
        let header = result(&fired)["__ow_headers"]["traceparent"].as_str().unwrap();
        assert!(header.contains(&trace_id(3)) && !header.contains(CALLER_SPAN), "{header}");
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_trace_follows_work_between_this_build_and_the_previous_release() {
        let previous = std::env::var_os("WHISP_PREVIOUS_BIN").map(std::path::PathBuf::from);
        let Some(previous) = previous.filter(|binary| binary.exists()) else {
            return whisp_testkit::skip("the previous release is not built; run `./dev build --previous`");
        };
        let Some(collector) = Rotel::start() else { return };
        for upgraded in [0, 1] {
            let like = Options { config: format!("{RELAXED}{}", tracing(&collector)), ..Options::default() };
            let mut cluster = Cluster::start_like(previous.clone(), 2, like);
            let node = &mut cluster.nodes[upgraded];
            node.stop();
            node.set_program(program());
            node.start_again();
            let (entry, trace) = (&cluster.nodes[0], upgraded as u32 + 1);
            entry.api().put_action("report", "nodejs:default", REPORT, ActionOptions::default());
            forward_from(entry);

            let api = in_trace(&entry.api(), trace, "01");
            let blocking = api.invoke("report", &json!({})).expect(200);
            for record in [blocking, entry.api().record(&api.fire("report", &json!({})), TIMEOUT)] {
                assert_eq!(result(&record)["transaction"], "mine");
            }
            let spans = collector.wait_for("Trace ID", &trace_id(trace), 4);
            let call = format!("{ACTIONS}@n1[tester/report@n2[]]");
            assert_eq!(tree(&spans, CALLER_SPAN), format!("{call}, {call}"));
        }
    }
}
