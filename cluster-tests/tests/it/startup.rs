//! Work that runs while its node is still starting.

use std::time::Duration;

use cluster_tests::{
    client::ActionOptions,
    node::{Options, TestNode, program},
    wait,
};
use protocol::ordering;
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(60);
const COUNT: &str = "async function main({ hang }) {
    const headers = { authorization: `Bearer ${process.env.__OW_STATE_TOKEN}` };
    const response = await fetch(`${process.env.__OW_STATE_URL}/data/runs?increment=1`, { method: 'POST', headers });
    return hang ? new Promise(() => {}) : response.json();
}";

#[test]
fn recovered_work_reaches_the_api() {
    let mut node = TestNode::start(program(), Options::default());
    node.api().put_action("count", "nodejs:default", COUNT, ActionOptions::default());
    let ordered = node.api().with_header(ordering::HEADER, "key");
    ordered.fire("count", &json!({ "hang": true }));
    let queued = ordered.fire("count", &json!({}));
    let has_run = || node.api().get("//api/v1/state/containers/tester/data/runs").status == 200;
    wait::until(TIMEOUT, "the first call to run", has_run);

    node.kill();
    node.set_environment(vec![("WHISP_TEST_STARTUP_DELAY_SECONDS", "5".to_owned())]);
    node.start_again();
    let record = node.api().record(&queued, TIMEOUT);
    assert_eq!(record["response"]["result"]["value"], 2, "{record}");
}
