//! P15: a deployment that fails or is interrupted leaves the project as it was, or names what it could not restore.

use cluster_tests::{
    background::Background,
    client::Api,
    client_command::ClientCommand,
    feeds::{TIMEOUT, dev_options},
    node::Options,
    wait::until,
};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{
    changes,
    deploy::{edit, write_project},
    encrypting, read_feed, snapshot, start,
};

const WRONG_FEED: &str = "wrong: {feed: /whisk.system/alarms/alarm, inputs: {cron: wrong}}";
const AS_IT_WAS: &str = "The project is as it was";

/// `value` without its times of writing, and with its lists sorted.
fn comparable(value: Value) -> Value {
    match value {
        Value::Object(members) => {
            let kept = members.into_iter().filter(|(key, _)| key != "updated" && key != "feedChanged");
            kept.map(|(key, member)| (key, comparable(member))).collect()
        }
        Value::Array(items) if items.iter().all(Value::is_object) => {
            let mut items: Vec<Value> = items.into_iter().map(comparable).collect();
            items.sort_by_key(Value::to_string);
            items.into()
        }
        other => other,
    }
}

fn history(api: &Api, action: &str) -> Value {
    let versions = api.get(&format!("/versions/{action}")).expect(200);
    versions.as_array().unwrap().iter().map(|it| json!([it["codeSha256"], it["weight"]])).collect()
}

#[track_caller]
fn failed_deployment(user: &ClientCommand) -> String {
    let failed = user.run(&["deploy"]);
    assert_ne!(failed.code, 0, "{failed:#?}");
    failed.stderr
}

#[test]
fn a_failed_deployment_is_undone() {
    let (node, mut user) = start(encrypting());
    let api = node.api();
    write_project(&mut user);
    user.ok(&["deploy"]);
    api.put("/actions/top?overwrite=true&canary=10", &json!({})).expect(200);
    let state = || (comparable(snapshot(&api)), history(&api, "top"), history(&api, "shop/order"));
    let before = state();

    for (from, to) in [
        ("currency: EUR, rate", "currency: USD, added: 1, rate"),
        ("separator: \"-\"", "separator: \"+\""),
        ("return a }", "return {} }"),
        ("timeout: 5000", "timeout: 6000"),
        ("note: first", "other: second"),
        ("image: {", "renamed: {"),
        ("inner, tools/echo", "tools/echo, inner"),
        ("{n: 1}", "{n: 2}"),
        ("jan", "feb"),
        ("action: default/top, status: inactive", "action: renamed"),
        ("      rules:", &format!("        {WRONG_FEED}\n      rules:")),
    ] {
        edit(&user, from, to);
    }
    let report = failed_deployment(&user);
    assert!(report.contains("restored feed yearly") && report.contains(AS_IT_WAS), "{report}");
    assert_eq!(state(), before);
    assert_eq!(read_feed(&api, "alarms/alarm", "yearly")["config"]["cron"], "0 0 1 jan *");
    write_project(&mut user);
    assert_eq!(changes(&user, &["deploy"]), [""; 0]);
}

mod slow {
    use super::*;

    #[test]
    fn a_feed_whose_secret_was_replaced_is_named() {
        let (_node, user) = start(dev_options());
        let manifest = "packages:\n default:\n  triggers:\n   \
                        hook: {feed: /whisk.system/webhook/receive, inputs: {signature: github, secret: first-made-up-word}}\n";
        user.write("manifest.yaml", manifest);
        user.ok(&["deploy"]);
        user.write("manifest.yaml", format!("{}   {WRONG_FEED}\n", manifest.replace("first", "second")));
        let report = failed_deployment(&user);
        assert!(report.contains("feed hook was not restored") && !report.contains(AS_IT_WAS), "{report}");
        user.write("manifest.yaml", manifest);
        assert_eq!(changes(&user, &["deploy"]).len(), 1);
    }

    #[test]
    fn an_interrupted_deployment_restores_an_app_and_its_package() {
        let (node, user) = start(Options::default());
        let api = node.api();
        let server = |value: &str| {
            format!(
                "if (process.env.DB === '{value}') require('http').createServer((_, out) => out.end()).listen(process.env.PORT)"
            )
        };
        let manifest = "packages:\n p:\n  inputs: {DB: one}\n  apps: {shop: {source: shop}}\n";
        user.write("manifest.yaml", manifest);
        user.write("shop/server.js", server("one"));
        user.ok(&["deploy"]);
        let before = history(&api, "p/shop");

        println!("an input that the unchanged app cannot start with");
        edit(&user, "one", "two");
        assert!(failed_deployment(&user).contains("p/shop cannot load, so nothing was changed"));

        println!("Ctrl-C while a feed action waits for the package `open`");
        user.write("shop/server.js", server("two"));
        let gate = "async function main({ authKey }) {
            const url = process.env.__OW_API_HOST + '/api/v1/namespaces/_/packages/open';
            while (!(await fetch(url, { headers: { authorization: 'Basic ' + btoa(authKey) } })).ok);
            return {};
        }";
        user.write("gate.js", gate);
        let rest = "actions: {gate: {function: gate.js}}\n  triggers: {a: {feed: p/gate}, b: {feed: p/gate}}\n  apps:";
        edit(&user, "apps:", rest);
        let mut deploy = Background::start(&mut user.command(&["deploy"]));
        deploy.wait_for("created trigger b");
        until(TIMEOUT, "the feed action runs", || node.busy("p/gate") == 1);
        rustix::process::kill_process(rustix::process::Pid::from_raw(deploy.pid()).unwrap(), Signal::INT).unwrap();
        deploy.wait_for("Interrupted");
        api.put("/packages/open", &json!({})).expect(200);
        deploy.wait_for(AS_IT_WAS);
        assert_eq!(deploy.wait().code(), Some(130));

        assert_eq!((history(&api, "p/shop"), api.get("/triggers").expect(200)), (before, json!([])));
        user.write("manifest.yaml", manifest);
        user.write("shop/server.js", server("one"));
        assert_eq!(changes(&user, &["deploy"]), [""; 0]);
    }
}
