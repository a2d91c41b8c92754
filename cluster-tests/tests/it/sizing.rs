//! Thread pools and the store have the sizes that the configuration sets.

use std::{fs, time::Duration};

use cluster_tests::{
    cluster::with_config,
    node::{TestNode, program},
    wait,
};

#[test]
fn threads_and_background_jobs_can_be_set() {
    let config = "threads = { work = 11, raft = 9, actors = 10 }\nstorage = { background_jobs = 12 }\n";
    let node = TestNode::start(program(), with_config(config));
    // A thread sets its name once it runs. A runtime's blocking threads have its name too.
    wait::eventually(Duration::from_secs(60), "the configured threads", || {
        let tasks = fs::read_dir(format!("/proc/{}/task", node.pid())).expect("the node runs").flatten();
        let names: Vec<String> = tasks.filter_map(|task| fs::read_to_string(task.path().join("comm")).ok()).collect();
        let count = |prefix: &str| names.iter().filter(|name| name.starts_with(prefix)).count();
        let has_all = count("work") >= 11 && count("raft") >= 9 && count("action-actors") == 10;
        if has_all && count("rocksdb:") >= 12 { Ok(()) } else { Err(format!("{names:?}")) }
    });
}
