//! Logs while apps and activations run, and log search.

use cluster_tests::{
    apps::{self, TIMEOUT, Visitor},
    archive::Zip,
    background::Background,
    client::{self, Api},
    client_command::ClientCommand,
    cluster::{Cluster, RELAXED},
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

/// Writes `early`, waits until the action `gate` exists, and writes `late`.
const NODE_JOB: &str = r#"async function main({ key }) {
    console.log("early one\nearly two");
    const url = `${process.env.__OW_API_HOST}/api/v1/namespaces/_/actions/gate`;
    const headers = { authorization: `Basic ${btoa(key)}` };
    while (!(await fetch(url, { headers })).ok) await new Promise((resolve) => setTimeout(resolve, 100));
    console.log("late");
    return {};
}"#;
const PYTHON_JOB: &str =
    "import time\ndef main(_):\n    print('early one')\n    print('early two')\n    time.sleep(280)\n";

/// The definition of the app in `inputs/logging-app.js`.
pub fn logging_app() -> Value {
    let files = Zip::default().file("app.js", 0o644, include_str!("../../../inputs/logging-app.js"));
    apps::definition("nodejs:default", files, json!({ "form": "server", "command": "node app.js" }))
}

fn put_job(api: &Api, name: &str, kind: &str, code: &str, mut limits: Value) {
    (limits["timeout"], limits["memory"]) = (json!(290_000), json!(128));
    api.put(&format!("/actions/{name}"), &json!({ "exec": { "kind": kind, "code": code }, "limits": limits }))
        .expect(200);
}

fn texts(page: &Value) -> Vec<String> {
    page["lines"].as_array().unwrap().iter().map(|line| line["text"].as_str().unwrap().trim().to_owned()).collect()
}

/// Waits until `route` has `count` lines, and returns its page.
fn wait_for_lines(api: &Api, route: &str, count: usize) -> Value {
    wait::eventually(TIMEOUT, route, || {
        let page = api.get(route).expect(200);
        if texts(&page).len() == count { Ok(page) } else { Err(page) }
    })
}

/// The matches of all pages of a search.
fn search(api: &Api, query: &str) -> Vec<String> {
    let (mut found, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = api.get(&format!("/logsearch?{query}&cursor={cursor}")).expect(200);
        assert_eq!(page["next"].is_null(), page["searchedSince"].is_null(), "{page}");
        found.extend(texts(&page));
        let Some(next) = page["next"].as_str() else { return found };
        assert_ne!(next, cursor);
        cursor = next.to_owned();
    }
}

#[test]
fn a_running_activation_is_followed_and_its_lines_are_printed_once() {
    let node = TestNode::start(program(), Options::default());
    let (api, whisp) = (node.api(), ClientCommand::new(&node));
    put_job(&api, "alone", "nodejs:default", NODE_JOB, json!({}));
    put_job(&api, "shared", "nodejs:default", NODE_JOB, json!({ "concurrency": 5 }));
    put_job(&api, "silent", "nodejs:default", NODE_JOB, json!({ "logs": 0 }));
    put_job(&api, "python", "python:default", PYTHON_JOB, json!({}));
    let ids =
        ["silent", "alone", "shared", "shared", "python"].map(|name| api.fire(name, &json!({ "key": node.key() })));
    let page = wait_for_lines(&api, "/livelogs", 8);
    for id in &ids[1..] {
        assert_eq!(texts(&api.get(&format!("/livelogs?activation={id}")).expect(200)), ["early one", "early two"]);
    }
    assert_eq!(texts(&api.get(&format!("/livelogs?cursor={}", page["cursor"].as_str().unwrap())).expect(200)), [""; 0]);
    let stranger = Api::new(node.address(), &node.create_user("stranger"));
    assert_eq!(texts(&stranger.get(&format!("/livelogs?activation={}", ids[1])).expect(200)), [""; 0]);

    assert!(whisp.ok(&["logs", "alone"]).ends_with(&format!(" alone {} running\n  early one\n  early two\n", ids[1])));
    assert_eq!(whisp.ok(&["logs", "alone", "--json"]), "");
    let until = |age| whisp.run(&["logs", "alone", "--strip", "--until", age]).stdout;
    assert_eq!([until("0s"), until("1h")], ["early one\nearly two\n", ""]);
    let line: Value =
        serde_json::from_str(whisp.ok(&["logs", "alone", "--json", "--live"]).lines().next().unwrap()).unwrap();
    assert_eq!((&line["text"], &line["activationId"]), (&json!("early one"), &json!(ids[1])));

    let mut follow = Background::start(&mut whisp.command(&["logs", "-f"]));
    follow.wait_until("the early lines", |output| (output.matches("early two").count() == 4).then_some(()));
    api.post(&format!("/activations/{}/cancel", ids[4]), &json!({}));
    put_job(&api, "gate", "nodejs:default", NODE_JOB, json!({}));
    follow.wait_until("the records", |output| {
        (output.matches(" in ").count() == 5 && output.matches("  late\n").count() == 3).then_some(())
    });
    assert_eq!(follow.output().matches("early").count(), 8, "{}", follow.output());
    assert_eq!(client::logs(&api.record(&ids[1], TIMEOUT)).len(), 3);
}

#[test]
fn logs_are_filtered_by_source_and_time() {
    let node = TestNode::start(program(), Options::default());
    let (api, whisp) = (node.api(), ClientCommand::new(&node));
    apps::deploy(&api, "shop", &logging_app());
    put_job(&api, "job", "nodejs:default", "function main({ n }) { console.log(`call${n}`); return {}; }", json!({}));
    let now = || jiff::Timestamp::now().as_millisecond();
    // The time after each round.
    let [first, second, _] = [1, 2, 3].map(|n| {
        api.invoke_to_record("job", &json!({ "n": n }));
        Visitor::new(node.address(), "shop").json(&format!("/say?text=app{n}"));
        wait_for_lines(&api, "/livelogs?name=shop", n);
        let end = now() + 1;
        wait::until(TIMEOUT, "a later millisecond", || now() > end);
        end
    });
    for (line, expected) in [
        ("logs --source apps".to_owned(), "app1\napp2\napp3\n"),
        (format!("logs --source activations --since {first}"), "call2\ncall3\n"),
        (format!("logs --source activations --until {first}"), "call1\n"),
        (format!("logs --since {first} --until {second}"), "call2\napp2\n"),
        (format!("logs --tail 1 --until {second}"), "call2\napp2\n"),
        (format!("logs --search a --source activations --until {second}"), "call1\ncall2\n"),
        (format!("app logs shop --since 1h --until {second}"), "app1\napp2\n"),
    ] {
        assert_eq!(whisp.ok(&line.split(' ').chain(["--strip"]).collect::<Vec<_>>()), expected, "{line}");
    }
    assert!(whisp.fails(2, &["logs", "--since", "1h", "--until", "2h"]).contains("is before --since"));
    let refused = whisp.run(&["logs", "--since", "15"]);
    assert!(refused.code == 1 && refused.stderr.contains("needs a unit"), "{refused:#?}");
}

#[test]
fn a_flood_is_limited_and_accounted_for_and_a_limit_of_zero_keeps_nothing() {
    let node = TestNode::start(program(), Options::default());
    let (api, mut silent) = (node.api(), logging_app());
    silent["limits"] = json!({ "logs": 0 });
    apps::deploy(&api, "silent", &silent);
    Visitor::new(node.address(), "silent").json("/say?text=hidden");
    apps::deploy(&api, "noisy", &logging_app());
    let noisy = Visitor::new(node.address(), "noisy");
    noisy.json("/flood?lines=20000");

    let (mut from, mut kept, mut dropped) = ("since=0".to_owned(), 0, 0);
    wait::until(TIMEOUT, "every line to be stored or reported", || {
        let page = api.get(&format!("/livelogs?{from}")).expect(200);
        from = format!("cursor={}", page["cursor"].as_str().unwrap());
        for text in texts(&page) {
            match text.split_once(' ') {
                Some((count, _)) => dropped += count.parse::<usize>().unwrap(),
                None => kept += text.parse::<usize>().map(|_| 1).unwrap(),
            }
        }
        kept + dropped >= 20_000
    });
    assert!(kept + dropped == 20_000 && kept > 1900 && dropped > 0, "{kept} kept, {dropped} dropped");

    assert_eq!(noisy.get("/exit").status(), 502);
    wait_for_lines(&api, "/logsearch?q=no+newline&source=apps", 1);
    wait_for_lines(&api, "/logsearch?q=exited+with+code+7&source=apps", 1);
}

mod slow {
    use super::*;

    #[test]
    fn apps_are_followed_and_searched_from_any_node_and_a_dead_node_is_reported() {
        let mut cluster =
            Cluster::start_like(program(), 3, Options { config: RELAXED.to_owned(), ..Options::default() });
        let api = cluster.nodes[0].api();
        apps::deploy(&api, "shop", &logging_app());
        let shop = Visitor::new(cluster.nodes[0].address(), "shop");
        shop.json("/say?text=needle%201");
        let code = "function main() { console.log('Needle 2\\nhay\\nneedle 3\\nNEEDLE 4'); return {}; }";
        put_job(&api, "job", "nodejs:default", code, json!({}));
        api.invoke_to_record("job", &json!({}));
        shop.json("/say?text=needle%205");

        let pages = cluster.nodes.iter().map(|node| wait_for_lines(&node.api(), "/livelogs", 2)).collect::<Vec<_>>();
        assert!(
            pages.iter().all(|page| page["lines"] == pages[0]["lines"] && page["warnings"] == json!([])),
            "{pages:?}"
        );
        let matches = ["needle 5", "NEEDLE 4", "needle 3", "Needle 2", "needle 1"];
        for limit in [1, 2, 100] {
            assert_eq!(
                search(&cluster.nodes[1].api(), &format!("q=nEedle&limit={limit}")),
                matches,
                "pages of {limit}"
            );
        }
        assert_eq!(search(&api, "q=needle&source=apps"), ["needle 5", "needle 1"]);
        assert_eq!(search(&api, "q=needle&name=job"), matches[1..4]);
        let stranger = Api::new(cluster.nodes[0].address(), &cluster.nodes[0].create_user("stranger"));
        assert!(
            search(&stranger, "q=needle").is_empty()
                && texts(&stranger.get("/livelogs?name=shop").expect(200)).is_empty()
        );
        for query in ["livelogs?tail=1001", "livelogs?cursor=x", "livelogs?tail=1&since=1", "logsearch?q=a&limit=0"] {
            api.get(&format!("/{query}")).expect(400);
        }

        let name = pages[0]["lines"][0]["node"].as_str().unwrap();
        let host = cluster.nodes.iter().position(|node| node.status()["node_name"] == name).unwrap();
        let whisp = ClientCommand::new(&cluster.nodes[(host + 1) % 3]);
        let found = whisp.run(&["logs", "--search", "needle", "-n", "2", "--strip"]);
        assert_eq!(found.stdout, "NEEDLE 4\nneedle 5\n");
        let cursor = found.stderr.split(' ').skip_while(|word| *word != "--cursor").nth(1).unwrap();
        assert_eq!(
            whisp.ok(&["logs", "--search", "needle", "--cursor", cursor, "-r"]),
            "needle 1\nNeedle 2\nneedle 3\n"
        );

        let mut follow = Background::start(&mut whisp.command(&["logs", "shop", "-f"]));
        follow.wait_for(&format!(" shop[web] {name} | needle 1\n"));
        shop.json("/say?text=%1B%5B2Jlive");
        follow.wait_for("| \\u{1b}[2Jlive\n");
        cluster.nodes[host].kill();
        follow.wait_for(&format!("warning: Node '{name}' "));
        let other = cluster.nodes[(host + 1) % 3].api();
        wait::until(TIMEOUT, "the search to name the node", || {
            other.get("/logsearch?q=needle&source=apps").json()["missingNodes"] == json!([name])
        });

        cluster.nodes[host].start_again();
        Visitor::new(cluster.nodes[host].address(), "shop").json("/say?text=again");
        follow.wait_for("| again\n");
        assert_eq!(follow.output().matches("needle").count(), 2, "{}", follow.output());
        assert_eq!(whisp.ok(&["app", "logs", "shop", "--search", "NEEDLE", "-r"]), "needle 1\nneedle 5\n");
        assert_eq!(
            serde_json::from_str::<Value>(&whisp.ok(&["app", "logs", "shop", "-n", "1", "--json"])).unwrap()["text"],
            "again"
        );
        assert!(whisp.run(&["app", "logs", "job"]).stderr.starts_with("warning: no app is named 'job'"));
        api.delete("/actions/shop").expect(200);
        wait_for_lines(&other, "/logsearch?q=needle&name=shop", 2);
    }
}
