//! Overload is refused with a reason, in bounded memory and without loss. `./dev chaos` also judges throughput and latency.

use std::{fs, thread, time::Duration};

use cluster_tests::{
    chaos::overload,
    client::{ActionOptions, Api},
    cluster::with_config,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_node_with_simulated_containers_holds_under_ten_times_its_load() {
    overload::run(program(), "simulated").assert_correct();
}

#[test]
fn calls_wait_for_one_queued_job_of_a_namespace_that_fills_the_queue() {
    let config = "[containers]\nprewarm = []\nrun_buffer = 10\n";
    let node = TestNode::start(program(), Options { memory: "512MB", ..with_config(config) });
    let (started, release) = (node.data_dir().join("started"), node.data_dir().join("release"));
    let job = json!({ "simulate": { "noted_in": started, "until": release } });
    // The node has room for one container.
    let put = |api: &Api, name: &str| {
        api.put_action(name, "nodejs:20", "echo", ActionOptions { memory_mb: Some(512), ..ActionOptions::default() });
    };
    let [loaded, queued, blocking] = ["loaded", "queued", "blocking"].map(|namespace| {
        let api = Api::new(node.address(), &node.create_user(namespace));
        put(&api, "job");
        api
    });
    let await_waiters = |namespace: &str, count: u64| {
        wait::until(TIMEOUT, &format!("{count} of {namespace} to wait for memory"), || {
            let status = node.status();
            let pools = status["containers"]["actions"].as_array().into_iter().flatten();
            let own = pools.filter(|pool| pool["namespace"] == namespace);
            own.filter_map(|pool| pool["waiters"].as_u64()).sum::<u64>() == count
        });
    };

    let running = loaded.fire("job", &job);
    wait::until(TIMEOUT, "the first job to start", || started.exists());
    let mut backlog = Vec::new();
    for action in (0..15).map(|number| format!("job-{number}")) {
        put(&loaded, &action);
        // A second job of the same action could run in the first one's turn.
        backlog.push(loaded.fire(&action, &job));
    }
    // Accepted work takes no room in the run buffer.
    await_waiters("loaded", 15);
    let accepted = queued.fire("job", &job);
    await_waiters("queued", 1);
    let answered = thread::scope(|scope| {
        let call = scope.spawn(|| blocking.invoke("job", &job));
        await_waiters("blocking", 1);
        fs::write(&release, "").expect("the directory is writable");
        call.join().expect("the call is answered").expect(200)
    });

    for id in &backlog {
        assert_eq!(loaded.record(id, TIMEOUT)["response"]["success"], true);
    }
    let order = fs::read_to_string(&started).expect("jobs have started");
    let position = |id: &str| order.lines().position(|line| line == id);
    let positions =
        [running.as_str(), accepted.as_str(), answered["activationId"].as_str().expect("an id")].map(position);
    assert_eq!(positions, [Some(0), Some(2), Some(3)], "{order}");
    assert_eq!(order.lines().count(), backlog.len() + 3, "each ran once");
}

mod slow {
    use super::*;

    #[test]
    fn a_node_with_processes_holds_under_ten_times_its_load() {
        overload::run(program(), "process").assert_correct();
    }
}
