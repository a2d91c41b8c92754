//! A route from `whisp` protects an action that another client has created, and the names `wsk` and `wskdeploy` add nothing.

use std::os::unix::fs::symlink;

use cluster_tests::client::{ActionOptions, Api};

use super::*;

/// Each route's name and action, and whether a visitor may override `cents` behind a protecting route.
const TARGETS: [(&str, &str, bool); 6] = [
    ("function", "tester/lib/price", false),
    ("sequence", "tester/default/flow", false),
    ("binding", "tester/bound/price", false),
    ("foreign", "other/lib/price", false),
    ("unfinal", "tester/lib/unfinal", true),
    ("unprotected", "tester/default/unprotected", true),
];

fn web_annotations(turned_off: Option<&str>) -> Value {
    let off = turned_off.map(|key| json!({ "key": key, "value": false }));
    off.into_iter().chain([json!({ "key": "web-export", "value": true })]).collect()
}

/// Creates [`TARGETS`] by REST.
fn create_targets(node: &TestNode) {
    let (api, other) = (node.api(), Api::new(node.address(), &node.create_user("other")));
    for (owner, name, turned_off) in [(&api, "price", None), (&api, "unfinal", Some("final")), (&other, "price", None)]
    {
        owner.put("/packages/lib?overwrite=true", &json!({})).expect(200);
        let options = ActionOptions {
            parameters: Some(json!([{ "key": "cents", "value": 275 }])),
            annotations: Some(web_annotations(turned_off)),
            ..ActionOptions::default()
        };
        owner.put_action(&format!("lib/{name}"), "nodejs:default", "function main(args) { return args }", options);
    }
    api.put("/packages/bound", &json!({ "binding": { "namespace": "tester", "name": "lib" } })).expect(200);
    let exec = json!({ "kind": "sequence", "components": ["/_/lib/price"] });
    for (name, turned_off) in [("flow", None), ("unprotected", Some("protect-parameters"))] {
        let sequence = json!({ "exec": exec, "annotations": web_annotations(turned_off) });
        api.put(&format!("/actions/{name}"), &sequence).expect(200);
    }
}

/// An API with a route to each of [`TARGETS`].
fn document(base_path: &str) -> Value {
    let route = |(name, action, _): (&str, &str, bool)| {
        let target = json!({ "url": format!("https://host/api/v1/web/{action}.json") });
        (format!("/{name}"), json!({ "post": { "operationId": name, "x-openwhisk": target } }))
    };
    let paths: Value = TARGETS.into_iter().map(route).collect();
    json!({ "swagger": "2.0", "basePath": base_path, "info": { "title": base_path, "version": "1" }, "paths": paths })
}

/// Whether a visitor of `url` overrides `cents`. Otherwise the request must be refused.
#[track_caller]
fn overrides(api: &Api, url: &str) -> bool {
    let reply = api.post(url, &json!({ "cents": 1 }));
    let is_refused = reply.status == 400 && reply.json()["error"] == REFUSAL;
    assert!(is_refused || reply.json()["cents"] == 1, "{url}: {}", reply.text);
    !is_refused
}

#[test]
fn a_route_from_whisp_protects_any_target_that_has_not_decided() {
    let node = TestNode::start(program(), Options::default());
    let (api, user) = (node.api(), ClientCommand::new(&node));
    create_targets(&node);
    user.write("imported.json", document("/imported").to_string());
    user.ok(&["api", "create", "--config-file", "imported.json"]);
    user.write("deployed.json", document("/deployed").to_string());
    user.write("manifest.yaml", "project: {name: shop, config: deployed.json, packages: {p: {}}}");
    user.ok(&["deploy"]);
    assert_eq!(user.json(&["deploy", "--dry-run"])["changes"], json!([]));
    for (name, _, is_open) in TARGETS {
        for base in ["imported", "deployed"] {
            assert_eq!(overrides(&api, &format!("//api/tester/{base}/{name}")), is_open, "{base} {name}");
        }
    }
    assert_eq!(api.post("//api/tester/imported/sequence", &json!({ "note": "a" })).expect(200)["cents"], 275);

    // Single routes change neither their action nor the other routes of another client's API.
    crate::gateway::import(&api, &document("/rest")).expect(200);
    for (base, action) in [("/new", "flow"), ("/rest", "bound/price")] {
        user.ok(&["api", "create", base, "/added", "post", action]);
        assert!(!overrides(&api, &format!("//api/tester{base}/added")), "{base}");
    }
    for url in ["//api/tester/rest/binding", "//api/v1/web/tester/default/flow.json"] {
        assert!(overrides(&api, url), "{url}");
    }

    let mut open = document("/imported");
    open["x-whisp-protect-parameters"] = json!(false);
    user.write("imported.json", open.to_string());
    user.ok(&["api", "create", "--config-file", "imported.json"]);
    assert!(overrides(&api, "//api/tester/imported/function"));
}

#[test]
fn only_the_name_whisp_writes_the_protection() {
    let node = TestNode::start(program(), Options { backend: "process", ..dev_options() });
    let (api, user) = (node.api(), ClientCommand::new(&node));
    let feed = "/whisk.system/webhook/receive";
    let feed_url = "//api/v1/namespaces/whisk.system/actions/webhook/receive";
    wait::until(TIMEOUT, "the webhook feed", || api.get(feed_url).status == 200);
    user.write("echo.js", "function main(args) { return args }");
    for name in ["whisp", "wsk", "wskdeploy"] {
        symlink(program(), user.home().join(name)).unwrap();
    }
    let run = |line: &str| {
        let mut words = line.split(' ');
        let mut client = ClientCommand::unconfigured(user.home().join(words.next().unwrap()));
        client.set_variable("HOME", user.home());
        let output = client.command(&words.collect::<Vec<_>>()).current_dir(user.home()).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    };
    for (name, deploy) in [("wsk", "wskdeploy"), ("whisp", "whisp deploy")] {
        let manifest = format!(
            "project:
              name: {name}
              config: deployed.json
              packages:
                {name}:
                  actions: {{echo: {{function: echo.js, annotations: {{web-export: true}}}}}}
                  sequences: {{flow: {{actions: echo, web: true}}}}
                  triggers: {{{name}-deployed: {{feed: {feed}}}}}"
        );
        user.write("manifest.yaml", manifest);
        user.write("deployed.json", document(&format!("/{name}-deployed")).to_string());
        user.write("imported.json", document(&format!("/{name}-imported")).to_string());
        run(deploy);
        run(&format!("{name} action create {name}/flags --sequence {name}/echo --web true"));
        run(&format!("{name} trigger create {name}-flags --feed {feed}"));
        run(&format!("{name} api create /{name}-flags /a post {name}/echo"));
        run(&format!("{name} api create --config-file imported.json"));

        let actions = ["echo", "flow", "flags"].map(|action| format!("/actions/{name}/{action}"));
        let triggers = ["deployed", "flags"].map(|way| format!("/triggers/{name}-{way}"));
        let apis = ["deployed", "imported", "flags"]
            .map(|way| format!("//api/v1/web/whisk.system/apimgmt/getApi?basepath=/{name}-{way}"));
        for path in actions.into_iter().chain(triggers).chain(apis) {
            let stored = api.get(&path).expect(200).to_string();
            assert!(stored.contains(name), "{path}: {stored}");
            assert_eq!(stored.contains("protect-parameters"), name == "whisp", "{path}: {stored}");
        }
    }
}
