//! A key or token policy closes the other addresses of its target. `apps/gateway.rs` has the host names of apps.

use cluster_tests::client_command::ClientCommand;

use super::*;

/// An API `/shop` whose operation `GET /items` needs a key and calls `target`, which is `namespace/package/action`.
fn keyed(target: &str) -> Value {
    let operation = json!({ "x-openwhisk": { "url": format!("/api/v1/web/{target}.json") } });
    json!({
        "basePath": "/shop",
        "info": {},
        "securityDefinitions": { "key": { "type": "apiKey" } },
        "paths": { "/items": { "get": operation } },
    })
}

fn own_url(node: &TestNode, path: &str) -> u16 {
    anyone(node).get(&format!("//api/v1/web/{path}")).status
}

fn bind(user: &Api, name: &str, package: &str) {
    let binding = json!({ "binding": { "namespace": "tester", "name": package } });
    user.put(&format!("/packages/{name}?overwrite=true"), &binding).expect(200);
}

#[test]
fn a_policy_closes_every_alias_of_its_target_while_it_lasts() {
    let mut node = start("");
    let (owner, other) = (node.api(), Api::new(node.address(), &node.create_user("other")));
    for package in ["p", "q"] {
        owner.put(&format!("/packages/{package}"), &json!({ "publish": true })).expect(200);
        put_web_action(&owner, &format!("{package}/a"), json!({}));
    }
    bind(&owner, "bound", "p");
    bind(&other, "bound", "p");
    let aliases = ["tester/p/a.json", "tester/p/%61.json/x", "tester/bound/a.json", "other/bound/a.json"];
    let statuses = |node: &TestNode| aliases.map(|alias| own_url(node, alias));

    println!("another namespace closes only its own names, and a rate limit closes nothing");
    import(&other, &keyed("tester/p/a")).expect(200);
    assert_eq!(statuses(&node), [200; 4]);
    import(&other, &keyed("_/bound/a")).expect(200);
    assert_eq!(statuses(&node), [200, 200, 200, 403]);
    let mut limited = keyed("_/p/a");
    (limited["securityDefinitions"], limited["x-ibm-rate-limit"]) =
        (Value::Null, json!([{ "rate": 9, "unit": "day" }]));
    limited["security"] = json!([]);
    import(&owner, &limited).expect(200);
    limited["paths"] = keyed("tester/p/a")["paths"].take();
    import(&other, &limited).expect(200);
    assert_eq!(statuses(&node), [200; 4]);
    anyone(&node).get("//api/other/shop/items").expect(200);

    println!("the owner's other routes stay, and another namespace's route is a visitor");
    let mut unlimited = keyed("_/p/a");
    unlimited["x-ibm-rate-limit"] = json!([]);
    import(&owner, &unlimited).expect(200);
    add(&owner, "/public", "GET /items", "p/a", "json").expect(200);
    assert_eq!(statuses(&node), [403; 4]);
    let refusal = anyone(&node).get("//api/v1/web/tester/p/a").expect(403)["error"].to_string();
    assert!(refusal.contains("x-whisp-own-url") && !refusal.contains("/shop"), "{refusal}");
    let routed = |path| anyone(&node).get(path).status;
    assert_eq!([routed("//api/tester/public/items"), routed("//api/other/shop/items")], [200, 403]);
    assert_eq!(own_url(&node, "tester/q/a.json"), 200);
    owner.invoke("p/a", &json!({})).expect(200);

    println!("a target behind a binding closes whatever the binding leads to now");
    import(&owner, &keyed("_/bound/a")).expect(200);
    assert_eq!(statuses(&node), [403; 4]);
    bind(&owner, "bound", "q");
    assert_eq!((statuses(&node), own_url(&node, "tester/q/a.json")), ([200, 200, 403, 200], 403));
    bind(&owner, "bound", "p");

    println!("it outlasts the action and the process, and ends with the API");
    owner.delete("/actions/p/a").expect(200);
    put_web_action(&owner, "p/a", json!({}));
    node.stop();
    node.start_again();
    assert_eq!(statuses(&node), [403; 4]);
    let deleted = node.api().delete(&format!("{APIMGMT}/deleteApi?basepath=/shop")).expect(200);
    assert_eq!(
        deleted["warnings"],
        json!(["No policy closes /tester/bound/a any more, so its own URL is open again."])
    );
    assert_eq!(statuses(&node), [200; 4]);
}

#[test]
fn a_deployment_never_has_the_function_without_its_api() {
    let node = start("");
    let user = ClientCommand::new(&node);
    let manifest = |config: &str, apis: &str| {
        let action = "{code: echo, runtime: 'nodejs:20', web: true}";
        let package = format!("{{actions: {{a: {action}, b: {action}}}, apis: {{{apis}}}}}");
        user.write("manifest.yaml", format!("project: {{name: p, {config} packages: {{default: {package}}}}}"));
    };
    let names = |report: &Value, list: &str| -> Vec<Value> {
        report[list].as_array().unwrap().iter().map(|entry| entry["name"].clone()).collect()
    };
    user.write("api.json", keyed("_/default/a").to_string());
    manifest("config: api.json,", "");
    let report = user.json(&["deploy"]);
    assert_eq!(names(&report, "changes"), ["b", "/shop", "a"]);
    assert_eq!(names(&report, "urls"), ["b", "GET /shop/items"]);
    assert!(user.fails(1, &["action", "get", "a", "--url"]).contains("the API /shop closes"));
    assert_eq!(names(&user.json(&["undeploy"]), "changes"), ["a", "b", "/shop"]);

    println!("a route and a flag open the own URL, for as long as they say so");
    import(&node.api(), &keyed("_/default/a")).expect(200);
    for (setting, status) in [("", 403), (", own-url: open", 200), ("", 403)] {
        manifest("", &format!("Shop: {{shop: {{items: {{a: {{method: get{setting}}}}}}}}}"));
        user.ok(&["deploy"]);
        assert_eq!(own_url(&node, "tester/default/a.json"), status, "{setting}");
    }
    user.ok(&["api", "create", "/shop", "/items", "get", "a", "--own-url", "open"]);
    assert_eq!(own_url(&node, "tester/default/a.json"), 200);
    anyone(&node).get("//api/tester/shop/items").expect(401);
}

mod cluster {
    use cluster_tests::cluster::{Cluster, USUAL};

    use super::*;

    #[test]
    fn every_node_closes_and_opens_at_once() {
        let cluster = Cluster::start_like(program(), 3, with_config(USUAL));
        put_web_action(&cluster.nodes[0].api(), "echo", json!({}));
        let statuses =
            || cluster.nodes.iter().map(|node| own_url(node, "tester/default/echo.json")).collect::<Vec<_>>();
        let mut swagger = keyed("_/default/echo");
        for writer in &cluster.nodes {
            for (state, status) in [("closed", 403), ("open", 200)] {
                swagger["x-whisp-own-url"] = json!(state);
                import(&writer.api(), &swagger).expect(200);
                assert_eq!(statuses(), [status; 3]);
            }
        }
    }
}
