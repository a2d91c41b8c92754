//! A rolling upgrade with real containers, while visitors use built apps and the clients of both releases deploy.
//! Workers, a schedule and ordered calls run throughout.

use std::{
    sync::atomic::{AtomicU64, Ordering::SeqCst},
    thread,
};

use cluster_tests::{
    client::rule_activations,
    client_command::ClientCommand,
    feeds::{HANDLER, TestFeed},
};
use whisp_testkit::channel::Channel;

use super::{ordered_calls::OrderedCalls, *};

const SECRET: &str = "correct-horse";
/// The previous release builds both. Only `shop` is deployed again.
const APPS: [&str; 2] = ["untouched", "shop"];
const VISITS_PER_PHASE: u64 = 60;
/// Leaves processor time for the builds.
const VISIT_INTERVAL: Duration = Duration::from_millis(25);
const MANIFEST: &str = "
packages:
  tools:
    actions:
      greet: {function: greet.js, secrets: [TOKEN]}
    triggers:
      yearly: {feed: /whisk.system/alarms/alarm, inputs: {cron: '0 0 1 jun *'}}
    rules:
      on-yearly: {trigger: yearly, action: greet}
";

#[test]
fn apps_and_background_work_survive_an_upgrade_a_rollback_and_finalize() {
    let Some(previous) = previous() else { return };
    let channel = Channel::start();
    let config = format!("containers.prewarm = []\n{RELAXED}{}", channel.config());
    let options = Options { config, ..Options::default() };
    let mut cluster = Cluster::start_like(previous.clone(), 3, options);
    let first = &cluster.nodes[0];
    let clients =
        [("old", previous.clone()), ("new", current())].map(|(name, program)| Client::new(name, program, first));
    let old = &clients[0].user;
    old.ok(&words("secret import secrets.env"));
    shop::write(old, "original", "98.1");
    for app in APPS {
        old.ok(&["app", "deploy", app, "shop", "--secret", "TOKEN"]);
    }
    jobs::deploy(old);
    let mut ordered = OrderedCalls::deploy(&first.api());
    let feed =
        TestFeed::create(first, "visited", "state/changes", &json!({ "prefix": "visits", "includeValue": true }));

    let apis: Vec<Api> = cluster.nodes.iter().map(TestNode::api).collect();
    let visits = AtomicU64::new(0);
    thread::scope(|scope| {
        let operator = scope.spawn(|| upgrade(&mut cluster, &previous, &clients, &visits));
        thread::scope(|load| {
            load.spawn(|| {
                while !operator.is_finished() {
                    ordered.send_round(&apis);
                }
            });
            while !operator.is_finished() {
                visit_ready_nodes(&apis, &visits);
            }
        });
    });

    let visits = visits.into_inner();
    println!("{visits} visits, none failed");
    assert_each_visit_fired_once(&feed, &apis[0], visits);
    ordered.assert_each_ran_once_in_order(&apis[0]);
    jobs::finish(old, &apis[0]);
    assert_equal_replicas(&cluster.nodes[0]);
}

fn upgrade(cluster: &mut Cluster, previous: &Path, clients: &[Client], visits: &AtomicU64) {
    let mut marks: Vec<String> = Vec::new();
    let mut use_cluster = |cluster: &Cluster, stage: &str| {
        for client in clients {
            let mark = format!("{stage}-{}", client.name);
            println!("stage and client: {mark}");
            client.assert_finds(&marks);
            client.develop(&mark);
            client.administer(&mark);
            jobs::operate(&client.user, &cluster.nodes[0].api());
            assert_serves(cluster, "shop", &mark, "98.2.0");
            assert_serves(cluster, "untouched", "original", "98.1.0");
            marks.push(mark);
        }
    };
    let wait_for_progress = |node: &TestNode| {
        let target = visits.load(SeqCst) + VISITS_PER_PHASE;
        jobs::wait_for_progress(&node.api());
        wait::until(TIMEOUT, "more visits", || visits.load(SeqCst) >= target);
    };

    use_cluster(cluster, "previous");
    for (stage, program) in [("upgraded", current()), ("rolled-back", previous.to_owned()), ("forward", current())] {
        for number in 0..3 {
            restart_as(&mut cluster.nodes[number], &program);
            wait_for_progress(&cluster.nodes[number]);
            if number == 0 && stage != "forward" {
                use_cluster(cluster, &format!("partly-{stage}"));
            }
        }
        use_cluster(cluster, stage);
    }
    clients.iter().for_each(|client| drop(client.user.ok(&words("cluster backup before"))));

    let (old, new) = (&clients[0].user, &clients[1].user);
    new.ok(&words("cluster finalize --yes"));
    wait_for_stage(&cluster.nodes[0], NEWEST, "none");
    wait_for_progress(&cluster.nodes[0]);
    use_cluster(cluster, "finalized");
    new.ok(&words("cluster backup after"));
    let refused = old.run(&words("cluster backup after"));
    assert!(refused.code == 1 && refused.stderr.contains("use a newer whisp"), "{refused:#?}");
}

#[track_caller]
fn assert_serves(cluster: &Cluster, app: &str, mark: &str, toolchain: &str) {
    for node in &cluster.nodes {
        let page = visit(&node.api(), app, "//");
        assert_eq!([&page["mark"], &page["toolchain"]], [mark, toolchain]);
    }
}

#[track_caller]
fn visit(api: &Api, app: &str, path: &str) -> Value {
    api.with_header("host", &format!("{app}.localhost")).get(path).expect(200)
}

/// Acts as a load balancer that retries nothing. Each visit must raise the counter in the state by exactly one.
fn visit_ready_nodes(apis: &[Api], visits: &AtomicU64) {
    for (api, app) in apis.iter().flat_map(|api| APPS.map(|app| (api, app))) {
        thread::sleep(VISIT_INTERVAL);
        if api.request("GET", "//ready", None).is_ok_and(|reply| reply.status == 200) {
            let page = visit(api, app, "//count");
            assert!(page["word"] == "installed" && page["token"] == SECRET, "{page}");
            assert_eq!(page["visits"]["value"], visits.fetch_add(1, SeqCst) + 1, "{page}");
        }
    }
}

fn assert_each_visit_fired_once(feed: &TestFeed, api: &Api, visits: u64) {
    let count = |change: &Value| change["value"].as_str().and_then(|text| text.parse::<u64>().ok()).expect("a count");
    let mut counts: Vec<u64> = feed.wait_for_fires(visits as usize).iter().map(count).collect();
    counts.sort_unstable();
    assert_eq!(counts, (1..=visits).collect::<Vec<u64>>());
    for fire in feed.records() {
        let record = api.record(&rule_activations(&fire)[HANDLER], TIMEOUT);
        assert_eq!(record["response"]["status"], "success", "{record}");
    }
}

/// The command line of one release, with a key and an admin token.
struct Client {
    name: &'static str,
    user: ClientCommand,
}

impl Client {
    fn new(name: &'static str, program: PathBuf, node: &TestNode) -> Self {
        let url = format!("http://{}", node.address());
        let mut user = ClientCommand::unconfigured(program);
        user.write(".wskprops", format!("APIHOST={url}\nAUTH={}\n", node.key()));
        user.write("secrets.env", format!("TOKEN={SECRET}"));
        user.write("manifest.yaml", MANIFEST);
        user.set_variable("WHISP_ADMIN_URL", url);
        user.set_variable("WHISP_ADMIN_TOKEN", node.command(&["admin-token", "create", name]));
        Self { name, user }
    }

    #[track_caller]
    fn run(&self, command: &str) -> String {
        self.user.ok(&words(command))
    }

    /// Checks that what the earlier stages stored is still there.
    fn assert_finds(&self, marks: &[String]) {
        let (state, logs) = (self.run("state list"), self.run("logs tools/greet --tail 100"));
        for mark in marks {
            assert!(state.lines().any(|key| key == mark), "{mark}: {state}");
            assert!(logs.contains(&format!("greeted {mark}")), "{mark}: {logs}");
            assert!(self.run(&format!("limits quota {mark}")).contains("777"));
        }
    }

    fn develop(&self, mark: &str) {
        self.run("secret import secrets.env");
        assert!(self.run("secret list").contains("TOKEN"));
        self.run(&format!("state put {mark} stored"));
        assert_eq!(self.run(&format!("state get {mark}")).trim(), "stored");

        let greet = format!(
            "function main() {{ console.log('greeted {mark}'); return {{ length: process.env.TOKEN.length }} }}"
        );
        self.user.write("greet.js", greet);
        self.run("deploy");
        assert_eq!(self.user.json(&words("action invoke tools/greet --result"))["length"], SECRET.len());
        let ordered = self.user.json(&words("action invoke tools/greet --result --ordering-key k"));
        assert_eq!(ordered["length"], SECRET.len());
        self.wait_for_output("logs tools/greet", &format!("greeted {mark}"));

        shop::write(&self.user, mark, "98.2");
        self.run("app deploy shop shop");
        self.wait_for_output("app logs shop --search started", &format!("started {mark}"));
        assert!(self.run("app list").contains("untouched"));
        assert!(self.run("app get shop").contains("TOKEN"));
    }

    fn administer(&self, mark: &str) {
        self.run(&format!("user create {mark}"));
        self.run(&format!("limits quota {mark} --entities 777"));
        self.run(&format!("user block {mark}"));
        assert!(self.run("node list").contains("n3"));
        assert!(self.run("toolchain list").contains("98.2.0"));
        for command in ["status", "usage", "audit", "admin-token list", "domain list"] {
            self.run(command);
        }
    }

    #[track_caller]
    fn wait_for_output(&self, command: &str, text: &str) {
        wait::eventually(TIMEOUT, text, || {
            let output = self.run(command);
            if output.contains(text) { Ok(()) } else { Err(output) }
        });
    }
}
