//! `/metrics` in both formats, checked by Prometheus's own tool, and on a listener of its own.

use std::process::Command;

use cluster_tests::{
    client::{ActionOptions, Api},
    cluster::with_config,
    node::{Options, TestNode, free_address, program},
    servers,
};
use serde_json::json;

#[test]
fn promtool_accepts_the_classic_format_and_metrics_can_leave_the_api() {
    let Some(promtool) = servers::installed("promtool") else { return };
    let options = Options { name: r#"a "quoted" \name"#.to_owned(), ..with_config("") };
    let mut node = TestNode::start(program(), options);
    let api = node.api();
    api.put_action("echo", "nodejs:20", "echo", ActionOptions::default());
    api.invoke_to_record("echo", &json!({}));

    let default = api.get("//metrics");
    assert!(default.headers["content-type"].starts_with("application/openmetrics-text"));
    assert!(default.text.contains("\nopenwhisk_action_coldStarts_total{") && default.text.ends_with("# EOF\n"));
    let samples = |text: &str| text.lines().filter(|line| !line.starts_with('#')).count();
    for classic in [api.get("//metrics?format=prometheus"), api.with_header("accept", "text/plain").get("//metrics")] {
        assert_eq!(classic.headers["content-type"], "text/plain; version=0.0.4; charset=utf-8");
        assert!(
            classic.text.contains("\nopenwhisk_action_cold_starts_total{kind=\"nodejs:20\"} 1\n"),
            "{}",
            classic.text
        );
        assert!(samples(&classic.text) >= samples(&default.text));
        servers::run(Command::new(promtool.join("promtool")).args(["check", "metrics"]), classic.text.as_bytes());
    }
    assert!(api.get("//metrics?format=json").expect(400).to_string().contains("openmetrics or prometheus"));

    let address = free_address();
    node.stop();
    node.configure(&format!("[metrics]\naddr = \"{address}\""));
    node.start_again();
    let own = Api::new(address, node.key());
    assert!(own.get("//metrics").text.ends_with("# EOF\n"));
    assert!(own.get("//metrics?format=prometheus").text.contains("# TYPE whisp_info gauge"));
    assert_eq!([own.get("/actions").status, node.api().get("//metrics").status], [404, 404]);
    node.stop();
}
