//! Contexts, and stages that reach only their own cluster.

use std::os::unix::fs::PermissionsExt;

use cluster_tests::{client_command::ClientCommand, feeds::dev_options, node::program};
use serde_json::{Value, json};

use super::{object, start};

/// The input `mode` of the package on the host of `owner`, or null if that has no package.
fn deployed_mode(owner: &ClientCommand) -> Value {
    if owner.json(&["package", "list"]) == json!([]) {
        return Value::Null;
    }
    object(&owner.json(&["package", "get", "shop"])["parameters"])["mode"].clone()
}

#[track_caller]
fn refuses(user: &ClientCommand, line: &str, cause: &str) {
    let refusal = user.fails(1, &line.split(' ').collect::<Vec<_>>());
    assert!(refusal.contains(cause), "{refusal}");
}

#[test]
fn a_choice_that_a_variable_would_override_is_refused() {
    let mut user = ClientCommand::unconfigured(program());
    for (name, host) in [("staging", "http://127.0.0.1:1"), ("production", "http://127.0.0.1:2")] {
        user.ok(&["context", "add", name, "--apihost", host, "--auth", &format!("{name}:key")]);
    }
    user.set_variable("WHISP_APIHOST", "http://127.0.0.1:2");
    user.ok(&["context", "use", "production"]);
    assert!(user.fails(2, &["context", "use", "staging"]).contains("WHISP_APIHOST would override"));
    let contexts = user.json(&["context", "list"]);
    assert_eq!(contexts.as_array().unwrap().iter().find(|it| it["current"] == true).unwrap()["name"], "production");

    user.set_variable("WHISP_AUTH", "other:key");
    assert!(user.fails(2, &["login", "--force"]).contains("WHISP_AUTH would override"));
}

#[test]
fn a_stage_reaches_only_its_own_cluster_from_a_laptop_and_from_ci() {
    let (staging, staging_owner) = start(dev_options());
    let (production, production_owner) = start(dev_options());
    let [staging_url, production_url] = [&staging, &production].map(|node| format!("http://{}", node.address()));
    let modes = || json!([deployed_mode(&staging_owner), deployed_mode(&production_owner)]);
    let mut manifest = json!({
        "packages": { "shop": { "inputs": { "mode": "$MODE" } } },
        "stages": {
            "staging": { "inputs": { "MODE": "test" } },
            "production": { "apihost": production_url, "inputs": { "MODE": "live" } },
        },
    });

    println!("a laptop whose saved host is staging");
    let laptop = ClientCommand::new(&staging);
    laptop.write("manifest.yaml", manifest.to_string());
    for command in ["deploy", "undeploy", "dev --remote nobody"] {
        refuses(&laptop, command, "choose one with --stage");
        refuses(&laptop, &format!("{command} --stage production"), &format!("but the host is {staging_url}"));
    }
    laptop.ok(&["context", "add", "staging"]);
    laptop.ok(&["context", "add", "production", "--apihost", &production_url, "--auth", production.key()]);
    refuses(&laptop, "deploy --stage staging --context production", "but the host is");
    refuses(&laptop, &format!("deploy --stage production --apihost {production_url},{staging_url}"), "from --apihost");
    assert_eq!(modes(), json!([null, null]));
    laptop.ok(&["deploy", "--stage", "production"]);
    laptop.ok(&["context", "use", "production"]);
    laptop.ok(&["deploy", "--stage", "staging"]);
    assert_eq!(modes(), json!(["test", "live"]));
    refuses(&laptop, "schedule run absent --context staging", "`whisp schedule list --context staging`");
    laptop.write(
        "secret.yaml",
        "{packages: {p: {actions: {a: {code: x, runtime: nodejs, secrets: [DB]}}}}, stages: {staging: {}}}",
    );
    refuses(&laptop, "deploy --stage staging -m secret.yaml", "`whisp secret set DB --context staging`");
    assert!(laptop.run(&["secret", "put", "DB", "--env", "staging"]).stderr.contains("`--context NAME`"));
    let host_of = |stage| laptop.json(&["whoami", "--stage", stage])["apihost"].clone();
    for (stages, expected) in [("", &production_url), (", stages: {production: {context: staging}}", &staging_url)] {
        laptop.write("manifest.yaml", format!("{{packages: {{p: }}{stages}}}"));
        assert_eq!(host_of("production"), *expected);
    }
    refuses(&laptop, "whoami --stage staging", "has no stage `staging`");
    laptop.write("manifest.yaml", manifest.to_string());
    assert_eq!(laptop.run(&["trigger", "create", "t"]).stderr, "using the context production\n");
    laptop.ok(&["undeploy", "--stage", "production"]);

    println!("CI, which has only variables");
    let mut ci = ClientCommand::unconfigured(program());
    ci.write("manifest.yaml", manifest.to_string());
    ci.set_variable("WHISP_APIHOST", &staging_url);
    ci.set_variable("WHISP_AUTH", staging.key());
    refuses(&ci, "deploy --stage production", "from WHISP_APIHOST");
    refuses(&ci, "deploy --stage staging", "give the stage an `apihost`");
    ci.set_variable("WHISP_APIHOST", format!("{production_url}/"));
    ci.set_variable("WHISP_AUTH", production.key());
    manifest["stages"]["production"]["namespace"] = "another".into();
    ci.write("another.yaml", manifest.to_string());
    refuses(&ci, "deploy --stage production -m another.yaml", "is for the namespace `another`");
    assert_eq!(modes(), json!(["test", null]));
    ci.ok(&["deploy", "--stage", "production"]);
    ci.ok(&["stats", "--stage", "production"]);
    refuses(&ci, &format!("stats --stage production --apihost {staging_url}"), "from --apihost");
    assert_eq!(modes(), json!(["test", "live"]));
}

#[test]
fn stages_on_one_cluster_get_their_own_host_names() {
    let (node, user) = start(cluster_tests::node::Options::default());
    let url = format!("http://{}", node.address());
    for stage in ["staging", "production"] {
        user.ok(&["context", "add", stage, "--apihost", &url, "--auth", &node.create_user(stage)]);
    }
    user.write("site/index.html", "hello");
    let declare = |apps: &str, other: &str| {
        user.write("manifest.yaml", format!("apps: {{{apps}}}\nstages: {{production: {{}}, staging: {{{other}}}}}"));
    };
    let deploy = |stage: &str| -> Value {
        let report = user.json(&["deploy", "--stage", stage]);
        report["urls"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["url"].as_str().unwrap().split(['/', '.']).nth(2))
            .collect()
    };

    println!("an app keeps the name that it has");
    user.ok(&["app", "deploy", "old", "site", "--context", "staging"]);
    declare("new: {source: site}, old: {source: site}", "");
    assert_eq!(deploy("staging"), json!(["new-staging", "old"]));
    assert_eq!(deploy("production"), json!(["new-production", "old-production"]));

    println!("stages that inherit the same names are warned");
    for (staging, is_warned) in [("", true), ("apps: {www: {hosts: test}}", false)] {
        declare("www: {source: site, hosts: www}", staging);
        for (stage, other) in [("staging", "production"), ("production", "staging")] {
            let warnings = user.json(&["deploy", "--stage", stage, "--dry-run"])["warnings"].to_string();
            assert_eq!(warnings.contains(&format!("`{other}` is on the same cluster")), is_warned, "{warnings}");
        }
    }

    println!("with another URL for staging, only a name that is taken gets the suffix");
    node.api().put("/hosts/taken", &json!({ "action": "a" })).expect(200);
    declare("free: {source: site}, taken: {source: site}", "apihost: 'https://staging.invalid'");
    assert_eq!(deploy("production"), json!(["free", "taken-production"]));

    for (hosts, cause) in
        [("old", "belongs to another namespace"), ("a.test", "is not granted"), ("first", "also gets the host name")]
    {
        declare(&format!("a: {{source: site, hosts: first}}, b: {{source: site, hosts: {hosts}}}"), "");
        refuses(&user, "deploy --stage production --dry-run", cause);
        let refused = user.run(&["deploy", "--stage", "production"]);
        assert!(refused.code != 0 && refused.stdout.is_empty() && refused.stderr.contains(cause), "{refused:#?}");
    }
    node.api().put("/hosts/first", &json!({ "action": "a" })).expect(200);
}

#[test]
fn whoami_follows_contexts_variables_and_flags() {
    let (node, mut user) = start(dev_options());
    let url = format!("http://{}", node.address());
    let viewer = user.json(&["key", "create", "reader", "--role", "viewer"])["key"].as_str().unwrap().to_owned();
    let identity = |user: &ClientCommand, arguments: &[&str]| {
        let shown = user.json(arguments);
        json!([shown["context"], shown["role"]])
    };
    user.ok(&["context", "add", "reader", "--apihost", &url]);
    let file = user.home().join(".config/whisp/contexts/reader.wskprops");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), format!("APIHOST={url}\n"));
    user.ok(&["property", "set", "--context", "reader", "--auth", &viewer]);
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(user.fails(2, &["context", "add", "reader"]).contains("--force"));
    assert!(user.fails(2, &["action", "list", "--context", "raeder"]).contains("did you mean `reader`?"));

    assert_eq!(identity(&user, &["whoami"]), json!(["default", "owner"]));
    user.ok(&["context", "use", "reader"]);
    assert_eq!(identity(&user, &["whoami"]), json!(["reader", "viewer"]));
    assert!(!user.ok(&["whoami"]).contains(viewer.split_once(':').unwrap().1));
    user.set_variable("WHISP_AUTH", node.key());
    assert_eq!(identity(&user, &["whoami"]), json!(["reader", "owner"]));
    assert_eq!(identity(&user, &["--context", "reader", "whoami"]), json!(["reader", "viewer"]));

    user.ok(&["context", "remove", "reader"]);
    assert!(user.fails(2, &["action", "list"]).contains("it was removed"));
    user.ok(&["context", "use", "default"]);
    assert_eq!(user.json(&["context", "list"]), json!([{ "name": "default", "apihost": url, "current": true }]));
    user.set_variable("WHISP_CONTEXT", "reader");
    assert!(user.fails(2, &["whoami"]).contains("no context `reader`"));
}
