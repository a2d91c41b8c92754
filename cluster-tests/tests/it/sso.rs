//! CI signs in with its provider's token. `dashboard/sso.rs` has the flows for people.

pub mod apps;
mod providers;

use std::fs;

use cluster_tests::{
    client::{Api, Reply},
    client_command::ClientCommand,
    node::{Options, TestNode, program},
    servers::oidc::Issuer,
};
use serde_json::{Value, json};

fn options(issuer: &Issuer, settings: &str) -> Options {
    let provider = |name, lifetime| {
        format!(
            "[[sso.providers]]
            name = '{name}'
            issuer = '{}'
            audience = 'whisp'
            lifetime = '{lifetime}'
            rules = [
                {{ claims = {{ repository = 'acme/shop', ref = 'main' }}, namespace = 'tester', role = 'deployer' }},
                {{ claims.repository = 'acme/*', namespace = 'tester', role = 'viewer' }},
                {{ claims.repository = 'acme/both', namespace = 'nobody', role = 'owner' }},
            ]\n",
            issuer.url
        )
    };
    let config = format!("containers.prewarm = []\n{settings}\n{}{}", provider("ci", "1h"), provider("brief", "1ms"));
    Options { config, ..Options::default() }
}

fn token(issuer: &Issuer, key: &str, changes: Value) -> String {
    let mut claims = json!({
        "iss": issuer.url, "aud": "whisp", "exp": 4_000_000_000_u64, "sub": "job", "repository": "acme/shop", "ref": "main",
    });
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    issuer.sign(key, &json!({ "alg": "ES256", "kid": "p256" }), &claims)
}

fn login(node: &TestNode, body: Value) -> Reply {
    Api::new(node.address(), "").post("//api/v1/sso/login", &body)
}

fn key_of(reply: Reply) -> String {
    reply.expect(200)["key"].as_str().unwrap().to_owned()
}

#[test]
fn a_job_exchanges_its_token_for_a_key_with_a_role() {
    let Some(issuer) = Issuer::start() else { return };
    let node = TestNode::start(program(), options(&issuer, ""));
    let (job, valid) = (ClientCommand::new(&node), token(&issuer, "p256", json!({})));
    let properties = || fs::read_to_string(job.home().join(".wskprops")).unwrap();
    let command = ["login", "--token-file", "token", "--provider", "ci", "--force"];
    assert!(job.fails(2, &command[..5]).contains("has another key"));
    assert!(job.fails(144, &["logout"]).contains("not from a sign-in"));
    for (key, changes, code, cause) in [
        ("p256-other", json!({}), 145, "its signature is wrong"),
        ("p256", json!({ "exp": 1 }), 145, "it has expired"),
        ("p256", json!({ "aud": "other" }), 145, "another audience"),
        ("p256", json!({ "iss": "other" }), 145, "its issuer is not"),
        ("p256", json!({ "sub": "" }), 145, "'sub' claim"),
        ("p256", json!({ "repository": "fork/shop" }), 147, r#"repository is "fork/shop""#),
        ("p256", json!({ "repository": "acme/both" }), 2, "--namespace: nobody (owner), tester (viewer)"),
    ] {
        job.write("token", token(&issuer, key, changes));
        let error = job.fails(code, &command);
        assert!(error.contains(cause), "{error}");
    }
    for (namespace, cause) in [("nobody", "has no user"), ("other", "has no role in 'other'")] {
        assert!(job.fails(147, &[&command[..], &["--namespace", namespace]].concat()).contains(cause));
    }
    assert!(properties().contains(node.key()));

    job.write("token", format!("\u{feff}{valid}\r\n"));
    let shown = job.json(&command);
    assert_eq!((&shown["role"], &shown["key"]), (&json!("deployer"), &Value::Null));
    assert_eq!(shown["expires"].as_u64().unwrap() - shown["created"].as_u64().unwrap(), 3_600_000);
    job.ok(&["package", "create", "tools"]);
    assert!(job.fails(147, &["key", "list"]).contains("needs the role 'owner'"));
    assert!(job.fails(2, &command[..3]).contains("--provider: ci, brief"));
    assert_eq!(node.api().get("/keys").expect(200)[0]["person"], "job");
    let signed_in = properties();
    job.ok(&["logout"]);
    assert!(!properties().contains("AUTH"));
    job.write(".wskprops", signed_in);
    assert!(job.fails(145, &["package", "list"]).contains("was signed out"));
    assert_eq!(node.api().get("/keys").expect(200), json!([]));
    let trail = node.api().get("/audit").expect(200);
    let own = trail.as_array().unwrap().iter().filter(|entry| entry["who"] == "sso:ci:job");
    assert_eq!(
        own.map(|entry| &entry["request"]).collect::<Vec<_>>(),
        ["sign out", "PUT packages/tools", "sign in as deployer"]
    );

    job.ok(&["login", "--token-file", "token", "--provider", "brief"]);
    assert!(job.fails(145, &["package", "list"]).contains("sign-in has expired"));

    let sign_in = |sub| json!({ "provider": "ci", "token": token(&issuer, "p256", json!({ "sub": sub })) });
    let keys = ["ada@x.test", "Ada@X.test", "bob@x.test"].map(|sub| key_of(login(&node, sign_in(sub))));
    let (owner, revoke) = (ClientCommand::new(&node), ["key", "revoke", "--person", "ada@x.test"]);
    assert!(owner.fails(148, &["key", "revoke", "ada@x.test"]).contains("use --person"));
    assert!(owner.ok(&revoke).contains("revoked 2 sign-ins"));
    assert_eq!(keys.map(|key| Api::new(node.address(), &key).get("/packages").status), [401, 401, 200]);
    assert!(owner.fails(1, &revoke).contains("has no sign-in"));

    let key = key_of(login(&node, json!({ "provider": "ci", "token": valid })));
    node.command(&["user", "delete", "tester"]);
    node.command(&["user", "create", "tester", "--inherit"]);
    Api::new(node.address(), &key).get("/packages").expect(401);
    assert!(!node.log().contains(&valid) && !node.log().contains(&key));
}

mod slow {
    use std::{process::Command, thread};

    use cluster_tests::cluster::{Cluster, RELAXED};

    use super::*;

    #[test]
    fn sign_ins_span_nodes_and_backups_and_are_limited() {
        let Some(issuer) = Issuer::start() else { return };
        let cluster = Cluster::start_like(program(), 3, options(&issuer, RELAXED));
        let [first, second, third] = &cluster.nodes[..] else { unreachable!() };
        let both = token(&issuer, "p256", json!({ "repository": "acme/both" }));
        let ticket = login(first, json!({ "provider": "ci", "token": both })).expect(202)["ticket"].take();
        login(second, json!({ "provider": "ci", "ticket": ticket })).expect(400);
        let chosen = json!({ "provider": "ci", "ticket": ticket, "namespace": "tester" });
        let key = key_of(login(second, chosen.clone()));
        Api::new(third.address(), &key).get("/packages").expect(200);

        thread::scope(|scope| {
            for node in cluster.nodes.iter().cycle().take(99) {
                let (api, chosen) = (Api::new(node.address(), ""), &chosen);
                scope.spawn(move || api.post("//api/v1/sso/login", chosen).expect(200));
            }
        });
        assert!(login(first, chosen).expect(429)["error"].as_str().unwrap().contains("100 times"));
        first.api().post("/keys", &json!({ "name": "named", "role": "viewer" })).expect(200);

        let directory = tempfile::tempdir().unwrap();
        let backup = directory.path().join("backup");
        first.command(&["cluster", "backup", backup.to_str().unwrap()]);
        Api::new(first.address(), &key).post("//api/v1/sso/logout", &json!({})).expect(200);
        Api::new(third.address(), &key).get("/packages").expect(401);
        let restored = TestNode::start_on(program(), Options::default(), |data_dir| {
            let mut restore = Command::new(program());
            assert!(
                restore
                    .args(["cluster", "restore"])
                    .arg(&backup)
                    .arg("--data-dir")
                    .arg(data_dir)
                    .status()
                    .unwrap()
                    .success()
            );
        });
        Api::new(restored.address(), &key).get("/packages").expect(200);
        Api::new(restored.address(), &key).put("/packages/p", &json!({})).expect(403);
    }
}

#[test]
fn an_invalid_namespace_ends_a_login_with_the_exit_code_of_a_bad_request() {
    let whisp = cluster_tests::client_command::ClientCommand::unconfigured(cluster_tests::node::program());
    let login = ["login", "--apihost", "http://127.0.0.1:1", "--provider", "company", "--namespace", "a/b"];
    assert!(whisp.fails(144, &login).contains("--namespace is invalid"));
}
