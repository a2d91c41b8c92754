//! A single node whose code files are deleted or damaged says so.

use std::{fs, time::Duration};

use cluster_tests::{
    client::ActionOptions,
    cluster::{USUAL, with_config},
    node::{TestNode, program},
    wait,
};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(30);

fn upload(node: &TestNode, name: &str) {
    let code = format!("// {name}{}", "!".repeat(70 << 10));
    let annotations = Some(json!([{ "key": "keep-versions", "value": 1 }]));
    node.api().put_action(name, "nodejs:20", &code, ActionOptions { annotations, ..Default::default() });
}

/// Waits until `status` reports the lost code of exactly `versions`.
#[track_caller]
fn wait_for_report(node: &TestNode, versions: &str) {
    let expected = format!("the code of {versions} is missing or damaged");
    let problem = wait::eventually(TIMEOUT, &expected, || {
        let problem = node.status()["problems"][0].clone();
        let is_expected = problem["message"].as_str().is_some_and(|message| message.starts_with(&expected));
        if is_expected { Ok(problem) } else { Err(problem) }
    });
    assert!(problem["kind"] == "missing_code" && problem["severity"] == "error", "{problem}");
}

#[test]
fn lost_code_is_reported_until_it_is_uploaded_again_or_unused() {
    let mut node = TestNode::start(program(), with_config(USUAL));
    let blobs = node.data_dir().join("blobs");
    upload(&node, "one");
    upload(&node, "two");

    fs::remove_dir_all(&blobs).expect("a folder");
    wait_for_report(&node, "tester/one 0.0.1, tester/two 0.0.1");
    assert_eq!(node.metric("whisp_problems"), 1.0);
    let doctor = node.try_command(&["doctor", "--backend", "simulated", "--api-addr", &node.address().to_string()]);
    assert_eq!(doctor.status.code(), Some(1), "{doctor:?}");
    assert!(String::from_utf8_lossy(&doctor.stdout).contains("the code of tester/one"), "{doctor:?}");

    upload(&node, "one");
    wait_for_report(&node, "tester/two 0.0.1");
    node.api().delete("/actions/two").expect(200);
    wait::until(TIMEOUT, "the problem to end", || node.status()["problems"] == json!([]));
    node.command(&["cluster", "verify"]);

    // Damage that keeps the size shows only in the checksum.
    let file = fs::read_dir(&blobs).expect("a folder").flatten().next().expect("a blob").path();
    let mut bytes = fs::read(&file).expect("a blob");
    bytes[0] ^= 1;
    fs::write(&file, bytes).expect("a blob");
    let verify = node.try_command(&["cluster", "verify"]);
    assert_eq!(verify.status.code(), Some(1), "{verify:?}");
    assert!(String::from_utf8_lossy(&verify.stderr).contains("code is missing or damaged"), "{verify:?}");
    node.kill();
    node.start_again();
    wait_for_report(&node, "tester/one 0.0.1, tester/one 0.0.2");
}
