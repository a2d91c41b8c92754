//! The alert rules and the Grafana dashboard in `deploy/monitoring`, against promtool and a real Prometheus.

mod faults;
mod promql;

use std::{collections::BTreeSet, fs, net::SocketAddr, path::Path, process::Command, time::Duration};

use cluster_tests::{
    client::{ActionOptions, Api},
    cluster::with_config,
    node::{Options, TestNode, free_address, program},
    servers::{self, ServerProcess},
    wait,
};
use serde_json::{Value, json};

use crate::gateway;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/monitoring");
const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn every_alert_passes_its_unit_test() {
    let Some(directory) = servers::installed("promtool") else { return };
    for arguments in [["check", "config", "prometheus.yml"], ["test", "rules", "alerts.test.yml"]] {
        servers::run(Command::new(directory.join("promtool")).args(arguments).current_dir(DIRECTORY), b"");
    }
    let names = |file: &str, prefix: &str| -> BTreeSet<String> {
        read(file).lines().filter_map(|line| Some(line.trim().strip_prefix(prefix)?.to_owned())).collect()
    };
    let alerts = names("alerts.yml", "- alert: ");
    assert!(alerts.contains("WhispNodeDown"));
    assert_eq!(alerts, names("alerts.test.yml", "- alertname: "));
}

#[test]
fn alerts_and_panels_read_what_a_node_exports() {
    let Some(directory) = servers::installed("prometheus") else { return };
    let arguments = vec!["--tls-addr".to_owned(), "127.0.0.1:0".to_owned()];
    let backups = tempfile::tempdir().unwrap();
    let mut options = Options { arguments, ..with_backups(backups.path()) };
    options.config.push_str("\n[metrics]\nmax_functions = 10");
    let mut node = TestNode::start(program(), options);
    wait::until(TIMEOUT, "a backup", || node.metric("whisp_backup_last_success_timestamp_seconds") > 0.0);
    // Some series exist only after the first activation and gateway call.
    let annotations = Some(json!([{ "key": "web-export", "value": true }]));
    node.api().put_action("echo", "nodejs:20", "echo", ActionOptions { annotations, ..ActionOptions::default() });
    gateway::add(&node.api(), "/shop", "get /items", "echo", "json").expect(200);
    node.api().get("//api/tester/shop/items").expect(200);
    wait::until(TIMEOUT, "the call to be counted", || node.metric("whisp_gateway_calls_total") > 0.0);
    wait::until(TIMEOUT, "the function's series", || node.metric("whisp_function_calls_total") > 0.0);

    let mut prometheus = Prometheus::start(&directory, &[node.address()], &read("alerts.yml"));
    prometheus.pin_time();

    let groups = prometheus.api.get("//api/v1/rules").expect(200);
    let rules: Vec<&Value> = items(&groups["data"]["groups"]).flat_map(|group| items(&group["rules"])).collect();
    assert_eq!(rules.len(), read("alerts.yml").matches("- alert: ").count());
    for rule in rules {
        assert!(["warning", "critical"].contains(&text(&rule["labels"]["severity"])), "{rule}");
        assert!(rule["annotations"]["summary"].is_string() && rule["annotations"]["description"].is_string(), "{rule}");
        assert_eq!(prometheus.unknown_names(text(&rule["query"])), [""; 0], "{rule}");
        // Other programs may be filling the disk.
        let is_quiet = prometheus.query(text(&rule["query"])).is_empty();
        assert!(is_quiet || rule["name"] == "WhispDiskFilling", "on a healthy node: {rule}");
    }
    check_dashboard(&prometheus);

    let misspelled = r#"sum by (knd) (rate(node_disk_short[5m])) + whisp_feeds{state="stuck"} + whisp_feedz"#;
    assert_eq!(prometheus.unknown_names(misspelled), [r#"whisp_feeds{state="stuck"}"#, "whisp_feedz", "knd"]);

    node.stop();
    prometheus.time = None;
    let down = format!(r#"ALERTS{{alertname="WhispNodeDown", instance="{}"}}"#, node.address());
    wait::until(TIMEOUT, "the stopped node to be noticed", || !prometheus.query(&down).is_empty());
}

#[test]
fn prometheus_scrapes_a_namespace_with_a_viewers_key_as_the_guide_says() {
    let Some(directory) = servers::installed("prometheus") else { return };
    let node = TestNode::start(program(), with_config(""));
    let api = node.api();
    api.put_action("echo", "nodejs:20", "echo", ActionOptions::default());
    api.invoke("echo", &json!({ "simulate": { "after_ms": 70 } })).expect(200);
    api.invoke("echo", &json!({ "simulate": { "after_ms": 70 }, "error": "no" })).expect(502);

    let guide = read("../../docs/functions/statistics.md");
    let block = |language: &str| guide.split("```").find_map(|block| block.strip_prefix(language)).unwrap();
    let key = api.create_key("prometheus", "viewer");
    let (uuid, secret) = key.split_once(':').unwrap();
    let config = block("yaml").replace("https", "http").replace("whisp.example.com", &node.address().to_string());
    let config = config.replace("UUID", uuid).replace("SECRET", secret) + "global: {scrape_interval: 1s}";
    let prometheus = Prometheus::with_config(&directory, &config, "");

    wait::until(TIMEOUT, "two scrapes", || prometheus.query(block("promql")) == [json!({ "function": "echo" })]);
    for (series, expected) in [
        (r#"calls_total{namespace="tester", function="echo", outcome="application_error"}"#, "1"),
        ("errors_total", "1"),
        (r#"duration_seconds_bucket{le="0.064"}"#, "0"),
        (r#"duration_seconds_bucket{le="262.144"}"#, "2"),
        (r#"duration_seconds_bucket{le="+Inf"}"#, "2"),
    ] {
        let samples = prometheus.samples(&format!("last_over_time(whisp_function_{series}[5m])"));
        assert_eq!(samples[0]["value"][1], expected, "{series}");
    }
}

#[test]
fn the_series_of_all_that_a_namespace_can_call_begin_at_zero() {
    let node = TestNode::start(program(), with_config(""));
    let (api, vendor) = (node.api(), cluster_tests::client::Api::new(node.address(), &node.create_user("vendor")));
    vendor.put("/packages/tools", &json!({ "publish": true })).expect(200);
    vendor.put_action("tools/resize", "nodejs:20", "echo", ActionOptions::default());
    api.put("/packages/bound", &json!({ "binding": { "namespace": "vendor", "name": "tools" } })).expect(200);
    api.put("/triggers/sale", &json!({})).expect(200);
    api.put_action("nightly", "nodejs:20", "echo", ActionOptions::default());
    let files = cluster_tests::archive::Zip::default().file("app.js", 0o644, "");
    let app = cluster_tests::apps::definition("nodejs:20", files, json!({ "form": "server", "command": "serve" }));
    cluster_tests::apps::deploy(&api, "shop", &app);

    let scrape = api.get("/metrics").text;
    for (name, kind) in [("nightly", "function"), ("bound/resize", "function"), ("sale", "trigger"), ("shop", "task")] {
        let series = format!(r#"whisp_function_errors_total{{namespace="tester",function="{name}",type="{kind}"}} 0"#);
        assert!(scrape.contains(&series), "{series} in {scrape}");
    }
    vendor.put("/packages/tools?overwrite=true", &json!({ "publish": false })).expect(200);
    assert!(!api.get("/metrics").text.contains("resize"), "the package is no longer shared");
}

/// The recipient is the example in the documentation of age.
fn with_backups(directory: &Path) -> Options {
    let recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
    with_config(&format!("[backups]\ndirectory = {directory:?}\nrecipients = [{recipient:?}]"))
}

/// Runs every query of the dashboard, with the values that Grafana gives its variables by default.
fn check_dashboard(prometheus: &Prometheus) {
    let dashboard: Value = serde_json::from_str(&read("grafana.json")).unwrap();
    let expand =
        |query: &str| query.replace("$job", "whisp").replace("$instance", ".*").replace("$__rate_interval", "5m");

    for variable in items(&dashboard["templating"]["list"]).filter(|variable| variable["type"] == "query") {
        let arguments = text(&variable["query"]).strip_prefix("label_values(").unwrap().trim_end_matches(')');
        let (selector, label) = arguments.rsplit_once(", ").unwrap();
        assert!(prometheus.query(&expand(selector)).iter().any(|labels| labels[label].is_string()), "{variable}");
    }
    let collapsed = items(&dashboard["panels"]).filter_map(|row| row["panels"].as_array()).flatten();
    let panels: Vec<&Value> =
        items(&dashboard["panels"]).chain(collapsed).filter(|panel| panel["type"] != "row").collect();
    assert!(!panels.is_empty());
    for target in panels.iter().flat_map(|panel| items(&panel["targets"])) {
        let query = expand(text(&target["expr"]));
        assert_eq!(prometheus.unknown_names(&query), [""; 0], "{query}");
        let results = prometheus.query(&query);
        assert!(!results.is_empty(), "no data for {query}");
        let legend = target["legendFormat"].as_str().unwrap_or_default();
        for (label, _) in legend.split("{{").filter_map(|part| part.split_once("}}")) {
            assert!(results.iter().all(|labels| labels[label].is_string()), "no label {label} in {query}");
        }
    }
}

struct Prometheus {
    api: Api,
    /// The time at which queries are evaluated, in seconds. `None` is now.
    time: Option<String>,
    _process: ServerProcess,
}

impl Prometheus {
    /// Starts the server in `directory` with the shipped configuration, at shorter intervals.
    fn start(directory: &Path, targets: &[SocketAddr], alerts: &str) -> Self {
        let config = read("prometheus.yml");
        assert!(config.contains("127.0.0.1:3233"));
        let targets = targets.iter().map(ToString::to_string).collect::<Vec<_>>().join(r#"", ""#);
        Self::with_config(directory, &config.replace("127.0.0.1:3233", &targets).replace("15s", "1s"), alerts)
    }

    fn with_config(directory: &Path, config: &str, alerts: &str) -> Self {
        let (mut process, address) = (ServerProcess::new("prometheus"), free_address());
        process.write("prometheus.yml", config);
        process.write("alerts.yml", alerts);
        process.spawn(
            Command::new(directory.join("prometheus"))
                .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
                .arg(format!("--web.listen-address={address}")),
        );
        process.wait_for_log("Server is ready to receive web requests");
        Self { api: Api::new(address, ""), time: None, _process: process }
    }

    /// Evaluates further queries at the time of a successful scrape that is not the first. On a busy machine a later
    /// scrape may time out, which ends all series.
    fn pin_time(&mut self) {
        let query = "timestamp(whisp_gateway_calls_total) and rate(whisp_gateway_calls_total[5m])";
        let sample = wait::eventually(TIMEOUT, "two scrapes", || self.samples(query).pop().ok_or("there are fewer"));
        self.time = Some(text(&sample["value"][1]).to_owned());
    }

    /// The labels of each series that `query` returns.
    #[track_caller]
    fn query(&self, query: &str) -> Vec<Value> {
        self.samples(query).iter().map(|sample| sample["metric"].clone()).collect()
    }

    #[track_caller]
    fn samples(&self, query: &str) -> Vec<Value> {
        let encoded = query.bytes().map(|byte| format!("%{byte:02x}")).collect::<Vec<_>>().concat();
        let time = self.time.as_deref().unwrap_or_default();
        let response = self.api.get(&format!("//api/v1/query?query={encoded}&time={time}")).expect(200);
        items(&response["data"]["result"]).cloned().collect()
    }

    /// The selectors of `query` that match no series, then the labels it groups by that none of its series has.
    fn unknown_names(&self, query: &str) -> Vec<String> {
        let names = promql::names(query);
        assert!(!names.selectors.is_empty(), "{query}");
        let (mut unknown, mut series) = (Vec::new(), Vec::new());
        for selector in names.selectors {
            // A healthy node has not answered with these statuses, so only the label can be checked.
            let found = self.query(&selector.replace(r#"status=~"500|503""#, r#"status=~".+""#));
            if found.is_empty() {
                unknown.push(selector.to_owned());
            }
            series.extend(found);
        }
        let missing = names.labels.into_iter().filter(|label| series.iter().all(|labels| labels[*label].is_null()));
        unknown.extend(missing.map(str::to_owned));
        unknown
    }
}

fn read(file: &str) -> String {
    fs::read_to_string(Path::new(DIRECTORY).join(file)).unwrap()
}

#[track_caller]
fn items(array: &Value) -> std::slice::Iter<'_, Value> {
    array.as_array().unwrap().iter()
}

#[track_caller]
fn text(string: &Value) -> &str {
    string.as_str().unwrap()
}
