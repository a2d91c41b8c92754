//! No container, template or output from before a purge serves the name's next user.

use std::thread;

use cluster_tests::{
    apps::{self, Visitor},
    archive::Zip,
    node::Options,
    proc,
};

use super::*;

/// The processes that must end give themselves this name.
const MARK: &str = "of-old-team";
/// Returns the previous call's note. With an `old` note, it prints between calls and outlasts SIGTERM.
const REMEMBER: &str = "let last = null;
    async function main({ note, stay }) {
        const before = last;
        last = note;
        if (note === 'old') {
            process.title = 'of-old-team';
            setInterval(() => console.log('needle between calls'), 100);
            process.on('SIGTERM', () => { console.log('needle on SIGTERM'); for (;;); });
        }
        if (stay) await new Promise(() => console.log('needle in a call'));
        return { before };
    }";
/// Keeps the note in the template's `/tmp`. The template has the mark too.
const REMEMBER_IN_FORK: &str = "import ctypes, os
if os.environ['__OW_NAMESPACE'] == 'team-a':
    ctypes.CDLL(None).prctl(15, b'of-old-team')
def main(args):
    before = open('/tmp/note').read() if os.path.exists('/tmp/note') else None
    with open('/tmp/note', 'w') as note:
        note.write(args['note'])
    return {'before': before}";
/// It ignores SIGTERM.
const SERVER: &str = "process.title = 'of-old-team';
    process.on('SIGTERM', () => console.log('needle on SIGTERM'));
    require('http').createServer((_, response) => response.end()).listen(process.env.PORT);";

pub(crate) fn options(config: &str) -> Options {
    Options { memory: "4GB", config: format!("containers.prewarm = []\n{config}"), ..Options::default() }
}

pub(crate) fn share(api: &Api) {
    api.put("/packages/tools", &json!({ "publish": true })).expect(200);
    let options = ActionOptions { timeout_ms: Some(300_000), ..ActionOptions::default() };
    api.put_action("tools/remember", "nodejs:default", REMEMBER, options);
}

fn path(provider: &str, name: &str) -> String {
    format!("//api/v1/namespaces/{provider}/actions/tools/{name}?blocking=true")
}

/// Returns the note that the container had before.
#[track_caller]
pub(crate) fn call(api: &Api, provider: &str, name: &str, note: &str) -> Value {
    let record = api.post(&path(provider, name), &json!({ "note": note })).expect(200);
    // The record follows the container's return.
    api.record(record["activationId"].as_str().unwrap(), TIMEOUT)["response"]["result"]["before"].take()
}

pub(crate) fn marked(node: &TestNode) -> Vec<proc::Process> {
    proc::descendants(node.pid()).into_iter().filter(|process| process.name == MARK).collect()
}

fn create_team(node: &TestNode) -> Api {
    Api::new(node.address(), &node.create_user("team-a"))
}

/// All that `api` can read of its namespace's output.
fn output(api: &Api) -> String {
    ["/logsearch?q=needle", "/livelogs?tail=100"].map(|path| api.get(path).expect(200).to_string()).concat()
}

#[track_caller]
fn assert_no_old_output(api: &Api) {
    let output = output(api);
    assert!(!output.contains("needle "), "{output}");
}

#[test]
fn a_purge_ends_containers_and_templates_before_it_succeeds() {
    let node = TestNode::start(program(), options(""));
    let (provider, team) = (node.api(), create_team(&node));
    [&provider, &team].into_iter().for_each(share);
    let annotations = Some(json!([{ "key": "fork", "value": true }]));
    let forks = ActionOptions { annotations, ..ActionOptions::default() };
    provider.put_action("tools/forked", "python:default", REMEMBER_IN_FORK, forks);
    let concurrent = json!({ "exec": { "kind": "nodejs:default", "code": REMEMBER }, "limits": { "concurrency": 4 } });
    provider.put("/actions/tools/concurrent", &concurrent).expect(200);
    let annotations = Some(json!([{ "key": "min-warm", "value": 1 }]));
    let warm = ActionOptions { annotations, ..ActionOptions::default() };
    team.put_action("warm", "nodejs:default", &format!("process.title = '{MARK}'; {REMEMBER}"), warm);
    let files = Zip::default().file("app.js", 0o644, SERVER);
    let app = apps::definition("nodejs:default", files, json!({ "form": "server", "command": "node app.js" }));
    apps::deploy(&team, "shop", &app);
    assert_eq!(Visitor::new(node.address(), "shop").get("/").status(), 200);

    let shared = ["remember", "forked", "concurrent"];
    for name in shared {
        call(&team, "tester", name, "old");
        assert_eq!(call(&team, "tester", name, "again"), "old", "{name} keeps no state");
    }
    call(&provider, "team-a", "remember", "old");
    call(&provider, "tester", "remember", "own");
    team.fire("tools/remember", &json!({ "note": "old", "stay": true }));
    // Beside the three shared actions: the template, the minimum, the app, the provider's call and the busy call.
    wait::until(TIMEOUT, "all processes", || marked(&node).len() == 8);
    wait::until(TIMEOUT, "the output", || output(&team).contains("needle between calls"));

    node.command(&["user", "delete", "team-a", "--force"]);
    let purged = node.command(&["user", "purge", "team-a", "--yes"]);
    assert_eq!(marked(&node), []);
    assert!(purged.contains(" containers"), "{purged}");
    let successor = create_team(&node);
    for name in shared {
        assert_eq!(call(&successor, "tester", name, "new"), Value::Null, "{name}");
    }
    assert_no_old_output(&successor);
    assert_eq!(call(&provider, "tester", "remember", "own"), "own", "another namespace has lost its container");

    // Only the generation tells these users apart, because the node has no time to stop a container in between.
    node.command(&["user", "delete", "team-a"]);
    let heir = Api::new(node.address(), &node.command(&["user", "create", "team-a", "--inherit"]));
    assert_eq!(call(&heir, "tester", "remember", "newest"), Value::Null);
}

#[test]
fn a_binding_does_not_follow_a_purged_name_to_its_next_user() {
    let node = TestNode::start(program(), dev_options());
    let api = node.api();
    let binding = json!({ "binding": { "namespace": "team-a", "name": "tools" } });
    share(&create_team(&node));
    api.put("/packages/mine", &binding).expect(200);
    api.invoke("mine/remember", &json!({})).expect(200);

    node.command(&["user", "delete", "team-a"]);
    node.command(&["user", "purge", "team-a", "--yes"]);
    share(&create_team(&node));
    api.invoke("mine/remember", &json!({})).expect(403);
    api.put("/packages/mine?overwrite=true", &json!({ "parameters": [] })).expect(403);
    api.put("/packages/mine?overwrite=true", &binding).expect(200);
    api.invoke("mine/remember", &json!({})).expect(200);
}

mod slow {
    use cluster_tests::cluster::{Cluster, RELAXED};
    use rustix::process::Signal;

    use super::*;
    use crate::upgrade::fixture::Fixture;

    fn has_old_log_file(node: &TestNode) -> bool {
        let mut files = std::fs::read_dir(node.data_dir().join("logs")).unwrap();
        files.any(|file| std::fs::read_to_string(file.unwrap().path()).is_ok_and(|text| text.contains("needle ")))
    }

    /// Leaves an idle container of the team, and its stored output, on the node that it returns.
    fn cluster_with_team() -> (Cluster, usize, String) {
        let cluster = Cluster::start_like(program(), 3, options(RELAXED));
        let key = cluster.nodes[0].create_user("team-a");
        share(&cluster.nodes[0].api());
        call(&Api::new(cluster.nodes[2].address(), &key), "tester", "remember", "old");
        let holder = || cluster.nodes.iter().position(has_old_log_file).ok_or_else(String::new);
        let holder = wait::eventually(TIMEOUT, "the stored output", holder);
        (cluster, holder, key)
    }

    /// Returns the key of the name's next user.
    fn purge_without(cluster: &Cluster, away: usize) -> String {
        let node = &cluster.nodes[(away + 1) % 3];
        wait::until(TIMEOUT, "the node to count as down", || {
            node.api().get("/logsearch?q=x&source=apps").text.contains("is down")
        });
        node.command(&["user", "delete", "team-a"]);
        let (code, out, error) = run(node, &["user", "purge", "team-a", "--yes"]);
        assert!(code == 1 && out.starts_with("Purged") && error.contains("incomplete"), "{out}\n{error}");
        node.create_user("team-a")
    }

    #[test]
    fn the_marker_of_a_purge_spares_the_next_user_after_a_crash_and_a_restore() {
        let node = TestNode::start(program(), options(""));
        share(&node.api());
        let purge = |node: &TestNode| {
            node.command(&["user", "delete", "team-a"]);
            node.command(&["user", "purge", "team-a", "--yes"]);
        };
        create_team(&node);
        purge(&node);
        let key = node.create_user("team-a");
        call(&Api::new(node.address(), &key), "tester", "remember", "new");
        let expected = json!({ "key": node.key() });
        let fixture = Fixture::capture(node, expected).opened_with(options(""));

        for start in [Fixture::start_on_data_dir, Fixture::start_on_backup] {
            let node = start(&fixture);
            let team = Api::new(node.address(), &key);
            call(&team, "tester", "remember", "old");
            assert_eq!(team.all_records().len(), 2);
            wait::until(TIMEOUT, "the output", || output(&team).contains("needle between calls"));
            purge(&node);
            assert_eq!(marked(&node), []);
            assert_no_old_output(&create_team(&node));
        }
    }

    #[test]
    fn a_purge_ends_the_containers_of_peers() {
        let (cluster, holder, _) = cluster_with_team();
        let other = &cluster.nodes[(holder + 1) % 3];
        other.command(&["user", "delete", "team-a"]);
        other.command(&["user", "purge", "team-a", "--yes"]);
        assert_eq!(marked(&cluster.nodes[holder]), []);
        assert!(!has_old_log_file(&cluster.nodes[holder]));
    }

    #[test]
    fn a_purge_fails_while_another_namespace_has_a_call_in_its_action() {
        let node = TestNode::start(program(), options(""));
        share(&create_team(&node));
        let id = node
            .api()
            .post(&path("team-a", "remember").replace("true", "false"), &json!({ "note": "old", "stay": true }));
        wait::until(TIMEOUT, "the call", || marked(&node).len() == 1);
        node.command(&["user", "delete", "team-a"]);
        let (code, _, error) = run(&node, &["user", "purge", "team-a", "--yes"]);
        assert!(code == 1 && error.contains("failed to remove 1 container"), "{error}");
        node.api().post(&format!("/activations/{}/cancel", id.activation_id()), &json!({})).expect(200);
        node.command(&["user", "purge", "team-a", "--yes"]);
        assert_eq!(marked(&node), []);
    }

    #[test]
    fn a_node_that_was_paused_serves_nothing_from_before_a_purge() {
        let (cluster, away, key) = cluster_with_team();
        let (paused, other) = (&cluster.nodes[away], &cluster.nodes[(away + 1) % 3]);
        let team = Api::with_timeout(paused.address(), &key, Duration::from_secs(300));
        thread::scope(|scope| {
            let stay = json!({ "note": "old", "stay": true });
            let caller = team.clone();
            let running = scope.spawn(move || caller.request("POST", &path("tester", "remember"), Some(&stay)));
            wait::until(TIMEOUT, "the call's output", || output(&team).contains("needle in a call"));
            paused.signal(Signal::STOP);
            let key = purge_without(&cluster, away);
            paused.signal(Signal::CONT);

            let [direct, through_peer] = [paused, other].map(|node| Api::new(node.address(), &key));
            wait::until(TIMEOUT, "the old containers and logs to go", || {
                assert_no_old_output(&through_peer);
                marked(paused).is_empty() && !has_old_log_file(paused)
            });
            drop(running.join().unwrap());
            cluster.settle();
            assert_eq!(call(&direct, "tester", "remember", "new"), Value::Null);
            assert_eq!(direct.all_records().len(), 1, "the old call has left a record");
            assert_no_old_output(&direct);
        });
    }

    #[test]
    fn a_node_that_was_paused_keeps_no_idle_container_for_the_next_user() {
        let (cluster, away, _) = cluster_with_team();
        let paused = &cluster.nodes[away];
        paused.signal(Signal::STOP);
        let successor = Api::new(paused.address(), &purge_without(&cluster, away));
        paused.signal(Signal::CONT);
        wait::until(TIMEOUT, "the node to know the user", || successor.get("/actions").status == 200);
        assert_eq!(call(&successor, "tester", "remember", "new"), Value::Null);
    }

    #[test]
    fn a_node_that_was_paused_adds_no_counts_from_before_a_purge() {
        let (cluster, away, key) = cluster_with_team();
        let paused = &cluster.nodes[away];
        let alert = json!([{ "key": "failure-alert", "value": { "failures": 1, "percent": 0 } }, { "key": "web-export", "value": true }]);
        let deploy = |api: &Api| {
            let options = ActionOptions { annotations: Some(alert.clone()), ..Default::default() };
            api.put_action(
                "fails",
                "nodejs:20",
                "function main({ error }) { return error ? { error } : {}; }",
                options,
            );
        };
        let team = Api::new(paused.address(), &key);
        deploy(&team);
        crate::gateway::add(&team, "/old", "GET /page", "fails", "json").expect(200);
        // A read commits the earlier counts, so the next ones wait for 5 s.
        team.get("/activationstats").expect(200);
        team.invoke("fails", &json!({ "error": "old" })).expect(502);
        team.get("//api/team-a/old/page").expect(200);
        paused.signal(Signal::STOP);
        let key = purge_without(&cluster, away);
        let successor = Api::new(cluster.nodes[(away + 1) % 3].address(), &key);
        deploy(&successor);
        paused.signal(Signal::CONT);

        cluster.settle();
        Api::new(paused.address(), &key).invoke("fails", &json!({})).expect(200);
        let total = wait::eventually(TIMEOUT, "the successor's call", || {
            let total = successor.get("/activationstats").expect(200)["total"].take();
            if total["activations"] == total["errors"] { Err(total) } else { Ok(total) }
        });
        assert_eq!((&total["activations"], successor.get("/incidents").expect(200)), (&json!(1), json!([])));

        // The node stores its gateway's calls in order, so the old one would be there by now.
        crate::gateway::add(&successor, "/new", "GET /page", "fails", "json").expect(200);
        Api::new(paused.address(), &key).get("//api/team-a/new/page").expect(200);
        wait::until(TIMEOUT, "the gateway's log", || successor.get("/apilogs").text.contains("/new"));
        assert!(!successor.get("/apilogs").text.contains("/old"));
    }

    #[test]
    fn a_node_that_was_stopped_deletes_only_the_output_from_before_a_purge() {
        let (mut cluster, away, _) = cluster_with_team();
        cluster.nodes[away].stop();
        let key = purge_without(&cluster, away);
        cluster.nodes[away].start_again();
        let successor = Api::new(cluster.nodes[away].address(), &key);
        wait::until(TIMEOUT, "the old log to go", || !has_old_log_file(&cluster.nodes[away]));
        cluster.settle();
        assert_no_old_output(&successor);

        call(&successor, "tester", "remember", "old");
        let holder = || cluster.nodes.iter().position(has_old_log_file).ok_or_else(String::new);
        let holder = wait::eventually(TIMEOUT, "the successor's output", holder);
        cluster.nodes[holder].stop();
        cluster.nodes[holder].start_again();
        cluster.settle();
        assert!(output(&successor).contains("needle between calls"));
    }
}
