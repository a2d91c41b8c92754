//! Background loops survive panics, and read only what has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::TcpListener,
};

use cluster_tests::{
    apps,
    client::{ActionOptions, Api},
    cluster::Cluster,
    feeds::TestFeed,
    https::LISTENER,
    node::{Options, TestNode, program},
    rollouts,
    servers::TestCa,
    wait, workers,
};
use serde_json::json;
use tempfile::TempDir;

use crate::{
    gateway,
    retries::fixture::{TIMEOUT, attempts, options, put_failing},
};

const RUNNING: &str = "whisp_loops_running";
const PANICS: &str = "whisp_loop_panics_total";
const FULL_PASSES: &str = "whisp_loop_full_passes_total";
/// These run only in other configurations, which the module `slow` has.
const OPTIONAL: [&str; 4] = ["catalog", "docker-removal", "memory-watch", "prewarm"];

/// The directory that `node/common/base/src/background/planted.rs` reads.
struct Panics(TempDir);

impl Panics {
    fn enable(options: &mut Options) -> Self {
        let directory = tempfile::tempdir().unwrap();
        options.environment.push(("WHISP_TEST_PANICS", directory.path().display().to_string()));
        Self(directory)
    }

    /// With an empty `key`, the whole loop panics.
    fn plant(&self, name: &str, key: &str) {
        let unfinished = self.0.path().join("unfinished");
        fs::write(&unfinished, key).unwrap();
        fs::rename(unfinished, self.0.path().join(name)).unwrap();
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.0.path().join(name)).unwrap();
    }

    /// Removes each panic as soon as it has happened, so that its loop's backoff stays short.
    fn await_and_remove(&self, node: &TestNode, mut names: BTreeSet<String>) {
        wait::eventually(TIMEOUT, "the panics", || {
            let counts = by_loop(node, PANICS);
            names.extract_if(.., |name| counts[name] > 0).for_each(|name| self.remove(&name));
            if names.is_empty() { Ok(()) } else { Err(format!("{names:?}")) }
        });
    }
}

fn by_loop(node: &TestNode, metric: &str) -> BTreeMap<String, u64> {
    let sample = |line: &str| {
        let name = line.strip_prefix(metric)?.split('"').nth(1)?;
        Some((name.to_owned(), line.rsplit(' ').next()?.parse().ok()?))
    };
    node.api().get("//metrics").text.lines().filter_map(sample).collect()
}

#[track_caller]
fn wait_for_problem(node: &TestNode, text: &str) -> String {
    wait::eventually(TIMEOUT, text, || {
        let problems = node.status()["problems"].take();
        let panics = problems.as_array().unwrap().iter().filter(|problem| problem["kind"] == "loop_panicked");
        let messages: String = panics.map(|problem| problem["message"].to_string()).collect();
        if messages.contains(text) { Ok(messages) } else { Err(messages) }
    })
}

#[track_caller]
fn assert_retries_run(api: &Api) {
    put_failing(api, "charge", json!({ "max": 2, "backoff": "10ms" }));
    assert_eq!(attempts(api, &api.fire("charge", &json!({}))).len(), 3);
}

#[test]
fn retries_and_entity_writes_cause_no_full_pass() {
    let node = TestNode::start(program(), options(""));
    let full_passes =
        || ["recovery", "reference-index", "min-warm", "garbage"].map(|name| by_loop(&node, FULL_PASSES)[name]);
    wait::until(TIMEOUT, "the first passes, one of recovery for each shard", || full_passes() == [4, 1, 1, 0]);
    let warm = ActionOptions { annotations: Some(json!([{ "key": "min-warm", "value": 1 }])), ..Default::default() };
    node.api().put_action("warm", "nodejs:20", "echo", warm);
    wait::until(TIMEOUT, "the warm container", || node.metric(r#"node_min_warm_containers{state="warm"}"#) == 1.0);
    assert_retries_run(&node.api());
    assert_eq!(full_passes(), [4, 1, 1, 0]);
}

mod cluster {
    use super::*;

    /// No domain is configured, so the node does not call `acme`.
    fn with_every_feature(files: &TempDir, acme: &TcpListener) -> Options {
        let (certificate, backups) = (files.path().join("both.pem"), files.path().join("backups"));
        let identity = TestCa::generate().issue(&["fn.test"]);
        fs::write(&certificate, identity.certificate + &identity.key).unwrap();
        fs::create_dir(&backups).unwrap();
        let recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
        let config = format!(
            "{LISTENER}certificates = [{{ cert = {certificate:?} }}]\n\
             [tls.acme]\naccept_terms = true\ndirectory = 'https://{}/dir'\n\
             [backups]\ndirectory = {backups:?}\nrecipients = [{recipient:?}]\n",
            acme.local_addr().unwrap()
        );
        Options { backend: "process", ..options(&config) }
    }

    #[test]
    fn a_panic_in_each_loop_is_reported_and_its_work_resumes() {
        let (files, acme) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        let mut options = with_every_feature(&files, &acme);
        let panics = Panics::enable(&mut options);
        let mut cluster = Cluster::start_like(program(), 1, options);
        let (node, api) = (&cluster.nodes[0], cluster.nodes[0].api());
        let mut app = apps::server(&[]);
        let processes = json!({ "key": "whisp-processes", "value": { "workers": { "worker": "sleep 1000" } } });
        app["annotations"].as_array_mut().unwrap().push(processes);
        apps::deploy(&api, "shop", &app);
        api.put("/scales/shop", &json!({ "workers": { "worker": 1 } })).expect(200);
        workers::wait_until_settled(&api, "shop", 1);
        let annotations = json!([
            { "key": "web-export", "value": true },
            { "key": "retry", "value": { "max": 1, "backoff": "10ms" } },
        ]);
        let echo = ActionOptions { annotations: Some(annotations), ..ActionOptions::default() };
        api.put_action("echo", "nodejs:default", "function main(args) { return args }", echo);
        gateway::add(&api, "/v1", "GET /echo", "echo", "json").expect(200);

        let running = by_loop(node, RUNNING);
        let names: BTreeSet<String> =
            running.keys().filter(|name| !OPTIONAL.contains(&name.as_str())).cloned().collect();
        assert_eq!(node.metric(PANICS), 0.0);
        // This loop runs only after a call.
        panics.plant("gateway-usage", "");
        api.get("//api/tester/v1/echo").expect(200);
        names.iter().for_each(|name| panics.plant(name, ""));
        panics.await_and_remove(node, names.clone());
        let problem = wait_for_problem(node, "has had a panic in a background loop");
        for name in &names {
            assert!(problem.contains(&format!(" {name} was restarted")), "{name}: {problem}");
        }
        wait::eventually(TIMEOUT, "every loop to run again", || {
            let now = by_loop(node, RUNNING);
            if now == running { Ok(()) } else { Err(format!("{now:?} instead of {running:?}")) }
        });

        assert_eq!(attempts(&api, &api.fire("echo", &json!({ "error": "declined" }))).len(), 2);
        TestFeed::create(node, "tick", "alarms/alarm", &json!({ "cron": "* * * * * *", "maxTriggers": 1 }))
            .wait_for_fires(1);
        workers::wait_until_settled(&api, "shop", 1);
        apps::roll_out(&api, "shop", &app).expect(200);
        workers::wait_until_settled(&api, "shop", 1);
        // Joining needs the listener, gossip and the membership, and the new node reports its peer's problem.
        cluster.join();
        wait_for_problem(&cluster.nodes[1], "`whisp status` on that node has the details");
    }

    #[test]
    fn one_tenants_item_stops_no_leader() {
        let mut options = options("");
        let panics = Panics::enable(&mut options);
        let cluster = Cluster::start_like(program(), 3, options);
        let (api, app) = (cluster.nodes[0].api(), apps::server(&[]));
        let leader = || wait::eventually(TIMEOUT, "a leader", || cluster.leader_of("meta").ok_or("none"));
        let assert_others_continue = |leader: usize, name: &str| {
            wait_for_problem(&cluster.nodes[leader], "rollouts has set aside tester/poison");
            rollouts::begin(&api, name, &app);
            assert_eq!(rollouts::outcome(&api, name)["state"], "succeeded");
        };
        panics.plant("rollouts", "tester/poison");
        rollouts::begin(&api, "poison", &app);
        let first = leader();
        assert_others_continue(first, "one");

        cluster.drain(first);
        wait::until(TIMEOUT, "the loop to leave the node", || by_loop(&cluster.nodes[first], RUNNING)["rollouts"] == 0);
        wait::until(TIMEOUT, "another leader", || leader() != first);
        assert_others_continue(leader(), "two");
        assert_ne!(api.get("/rollouts/poison").expect(200)["state"], "succeeded");
        panics.remove("rollouts");
        assert_eq!(rollouts::outcome(&api, "poison")["state"], "succeeded");
    }
}

mod slow {
    use std::os::unix::fs::PermissionsExt;

    use cluster_tests::is_root;
    use whisp_testkit::{images::Engine, skip};

    use super::*;

    const NOBODY: u32 = 65534;

    fn start_with_panic(name: &str, mut options: Options) -> TestNode {
        let panics = Panics::enable(&mut options);
        fs::set_permissions(&panics.0, fs::Permissions::from_mode(0o755)).unwrap();
        panics.plant(name, "");
        let node = TestNode::start(program(), options);
        panics.await_and_remove(&node, [name.to_owned()].into());
        wait_for_problem(&node, &format!("{name} was restarted"));
        node
    }

    #[test]
    fn the_catalog_is_installed_after_a_panic() {
        let node = start_with_panic("catalog", options(""));
        let path = "//api/v1/namespaces/whisk.system/actions/alarms/alarm";
        wait::until(TIMEOUT, "the catalog", || node.api().get(path).status == 200);
    }

    #[test]
    fn the_scaling_of_prewarmed_containers_restarts() {
        let reactive = json!({ "minCount": 1, "maxCount": 2, "ttl": "2 minutes", "threshold": 1, "increment": 1 });
        let cells = json!([{ "initialCount": 1, "memory": "256 MB", "reactive": reactive }]);
        let kind = json!({ "kind": "nodejs:20", "default": true, "image": { "name": "unused" }, "stemCells": cells });
        let manifest = tempfile::NamedTempFile::new().unwrap();
        fs::write(&manifest, json!({ "runtimes": { "nodejs": [kind] } }).to_string()).unwrap();
        let config = format!("[containers]\nruntimes_manifest = {:?}\n", manifest.path());
        let node = start_with_panic("prewarm", options(&config));
        wait::until(TIMEOUT, "the restart", || by_loop(&node, RUNNING)["prewarm"] == 1);
    }

    #[test]
    fn the_removal_of_docker_containers_restarts() {
        let Some(_) = Engine::find() else { return };
        let options = Options { backend: "docker", ..options("[containers]\nprewarm = []\n") };
        let node = start_with_panic("docker-removal", options);
        wait::until(TIMEOUT, "the restart", || by_loop(&node, RUNNING)["docker-removal"] == 1);
    }

    #[test]
    fn the_memory_watch_of_a_node_without_cgroups_restarts() {
        if !is_root() {
            return skip("changing the node's user needs root");
        }
        let node = start_with_panic("memory-watch", Options { user: Some(NOBODY), ..Options::default() });
        wait::until(TIMEOUT, "the restart", || by_loop(&node, RUNNING)["memory-watch"] > 0);
    }
}
