//! `whisp rollback`, and the history after a failed deployment.

use cluster_tests::{apps::Visitor, client::Api, client_command::ClientCommand, node::Options};
use serde_json::{Value, json};

use super::{deploy::edit, start};
use crate::backup::first_start::restored;

const MANIFEST: &str = "project:
  name: shop
  packages:
    shop:
      actions:
        price: {code: 'function main() { return {price: 1} }', runtime: nodejs}
        tax: {code: 'function main(p) { return {...p, tax: 1} }', runtime: nodejs}
      sequences:
        total: {actions: 'price, tax', annotations: {note: first}}
";
/// Its feed starts after the functions have been written.
const FAILING_FEED: &str = "      triggers:
        late: {feed: shop/broken}
";

fn total(api: &Api) -> Value {
    api.post("/actions/shop/total?blocking=true&result=true", &json!({})).expect(200)
}

fn versions(api: &Api, name: &str) -> Vec<Value> {
    api.get(&format!("/versions/{name}"))
        .expect(200)
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["version"].clone())
        .collect()
}

#[track_caller]
fn refused(user: &ClientCommand, flags: &[&str], cause: &str) {
    let finished = user.run(&[&["rollback"], flags].concat());
    assert!(finished.code == 1 && finished.stderr.contains(cause), "{finished:#?}");
}

#[test]
fn a_rollback_restores_the_last_deployment_that_changed_anything_once() {
    let (node, user) = start(Options::default());
    let api = node.api();
    let manifest = format!("{MANIFEST}      apps:\n        site: {{source: site, hosts: [site]}}\n");
    let page = || Visitor::new(node.address(), "site").get("/").text().unwrap();
    user.write("manifest.yaml", manifest);
    user.write("site/index.html", "first");
    refused(&user, &[], "has recorded no deployment");
    user.ok(&["deploy"]);
    refused(&user, &["--force"], "replaced no function or app");

    edit(&user, "price: 1", "price: 2");
    edit(&user, "'price, tax', annotations: {note: first}", "price");
    user.write("site/index.html", "second");
    for deploy in [&["deploy"][..], &["deploy"], &["deploy", "--force"], &["app", "restart", "shop/site"]] {
        user.ok(deploy);
    }
    let reviewer = ClientCommand::with_key(&node, &api.create_key("viewer", "viewer"));
    reviewer.write("manifest.yaml", MANIFEST);
    let shown = reviewer.ok(&["rollback", "--dry-run"]);
    assert!(
        shown.starts_with("would restore version 0.0.1 of app shop/site\n") && shown.contains("3 to restore"),
        "{shown}"
    );
    assert_eq!((total(&api), page()), (json!({ "price": 2 }), "second".to_owned()));

    user.ok(&["rollback"]);
    assert_eq!((total(&api), page()), (json!({ "price": 1, "tax": 1 }), "first".to_owned()));
    refused(&user, &["--force"], "already are as before");
    user.ok(&["deploy"]);
    user.ok(&["rollback"]);
    assert_eq!(total(&api), json!({ "price": 1, "tax": 1 }));
}

#[test]
fn a_rollback_that_would_not_undo_everything_changes_nothing() {
    let (node, user) = start(Options::default());
    let api = node.api();
    user.write("manifest.yaml", format!("{MANIFEST}      triggers: {{old: {{}}}}\n"));
    user.ok(&["deploy"]);
    edit(&user, ": 1}", ": 2}");
    user.ok(&["deploy"]);
    edit(&user, "      triggers: {old: {}}\n", "");
    user.ok(&["deploy", "--prune"]);
    refused(&user, &[], "also deleted trigger old");

    edit(&user, ": 2}", ": 3}");
    edit(&user, "    shop:\n", "    shop:\n      inputs: {currency: EUR}\n");
    user.ok(&["deploy"]);
    refused(&user, &["--dry-run"], "also updated package shop");
    user.ok(&["action", "update", "shop/tax", "--memory", "128"]);
    refused(&user, &[], "action shop/tax was changed after");
    assert_eq!(total(&api), json!({ "price": 3, "tax": 3, "currency": "EUR" }));
    user.ok(&["rollback", "--force"]);
    assert_eq!(total(&api), json!({ "price": 2, "tax": 2, "currency": "EUR" }));

    user.ok(&["deploy"]);
    user.ok(&["action", "history", "shop/price", "--clear"]);
    refused(&user, &["--force"], "action shop/price has not kept");
    assert_eq!(total(&api)["tax"], 3);
}

#[test]
fn failed_deployments_leave_the_history_and_the_target_of_a_rollback() {
    let (node, user) = start(Options::default());
    let api = node.api();
    let manifest = |price: u32| MANIFEST.replace("price: 1", &format!("price: {price}"));
    user.write("manifest.yaml", manifest(1));
    user.ok(&["deploy"]);
    for _ in 0..10 {
        api.put("/actions/shop/price?overwrite=true", &json!({})).expect(200);
    }
    user.write("manifest.yaml", manifest(2));
    user.ok(&["deploy"]);
    let before = versions(&api, "shop/price");

    let exec = json!({ "kind": "nodejs:default", "code": "function main() { return {error: 'no'} }" });
    api.put("/actions/shop/broken", &json!({ "exec": exec })).expect(200);
    user.write("manifest.yaml", manifest(3) + FAILING_FEED);
    for _ in 0..2 {
        let failed = user.run(&["deploy"]);
        assert!(failed.stderr.contains("restored action shop/price"), "{failed:#?}");
    }
    assert_eq!(versions(&api, "shop/price"), before[..10], "only the first update has pushed a version out");
    user.ok(&["rollback"]);
    assert_eq!(total(&api)["price"], 1);
}

#[test]
fn a_project_without_a_name_undoes_only_its_own_last_deployment() {
    let (node, user) = start(Options::default());
    let check_out = |functions: &[(&str, &str, u32)]| {
        let package = |(package, name, mark): &(&str, &str, u32)| {
            format!(
                "  {package}: {{actions: {{{name}: {{code: 'const main = () => ({{n: {mark}}})', runtime: nodejs}}}}}}\n"
            )
        };
        user.write("manifest.yaml", format!("packages:\n{}", String::from_iter(functions.iter().map(package))));
    };
    let deploy = |functions: &[(&str, &str, u32)]| {
        check_out(functions);
        user.ok(&["deploy", "--no-check"]);
    };
    deploy(&[("a", "f", 1)]);
    deploy(&[("a", "f", 2)]);
    deploy(&[("a", "f", 2), ("b", "g", 1)]);
    deploy(&[("a", "f", 2), ("b", "g", 2)]);
    check_out(&[("a", "f", 2)]);
    refused(&user, &[], "a manifest with other packages was deployed since");
    check_out(&[("a", "f", 2), ("b", "g", 2)]);
    assert!(user.ok(&["rollback"]).starts_with("restored version 0.0.1 of action b/g\n"));

    // Another project has the same package.
    deploy(&[("a", "other", 1)]);
    deploy(&[("a", "other", 2)]);
    check_out(&[("a", "f", 2)]);
    refused(&user, &["--force"], "action a/other is not in this manifest");
    assert_eq!(["a/f", "a/other"].map(|name| versions(&node.api(), name).len()), [2, 2]);
}

#[test]
fn the_record_belongs_to_its_namespace_goes_with_a_purge_and_is_in_a_backup() {
    let (mut old, user) = start(Options::default());
    user.write("manifest.yaml", MANIFEST);
    user.ok(&["deploy"]);
    edit(&user, "price: 1", "price: 2");
    user.ok(&["deploy"]);

    let new_user = || {
        let other = ClientCommand::with_key(&old, &old.create_user("other"));
        other.write("manifest.yaml", MANIFEST);
        refused(&other, &[], "has recorded no deployment");
        other
    };
    new_user().ok(&["deploy"]);
    old.command(&["user", "delete", "other"]);
    old.command(&["user", "purge", "other", "--yes"]);
    new_user();

    let mut new = restored(&mut old, Options::default());
    new.start_again();
    let user = ClientCommand::new(&new);
    user.write("manifest.yaml", MANIFEST);
    user.ok(&["rollback"]);
    assert_eq!(total(&new.api()), json!({ "price": 1, "tax": 1 }));
}

mod slow {
    use super::*;

    #[test]
    fn an_app_that_does_not_start_takes_the_whole_rollback_back() {
        let (node, user) = start(Options::default());
        let api = node.api();
        let app = |name: &str| format!("        {name}: {{source: {name}, hosts: [{name}], secrets: [MODE]}}\n");
        user.write("manifest.yaml", format!("{MANIFEST}      apps:\n{}{}", app("a"), app("b")));
        let deploy = |text: &str, check: &str| {
            let server = format!("require('http').createServer((_, it) => it.end('{text}')).listen(process.env.PORT)");
            user.write("a/server.js", format!("{check}{server}"));
            user.write("b/server.js", server);
            user.ok(&["deploy"]);
        };
        api.put("/secrets/MODE", &json!({ "value": "old" })).expect(200);
        deploy("first", "if (process.env.MODE != 'old') process.exit(1);");
        edit(&user, "price: 1", "price: 2");
        deploy("second", "");
        api.put("/secrets/MODE", &json!({ "value": "new" })).expect(200);

        let failed = user.run(&["rollback"]);
        assert!(failed.code != 0 && failed.stderr.contains("everything serves as before"), "{failed:#?}");
        assert_eq!(versions(&api, "shop/b").len(), 4, "it was restored, and taken back");
        for host in ["a", "b"] {
            assert_eq!(Visitor::new(node.address(), host).get("/").text().unwrap(), "second");
        }
        assert_eq!(total(&api)["price"], 2);

        user.ok(&["app", "env", "set", "shop/b", "EXTRA=1"]);
        refused(&user, &[], "app shop/b was changed after");
    }

    #[test]
    fn the_deployment_that_completes_a_killed_one_is_rolled_back_with_it() {
        let (node, user) = start(Options::default());
        let api = node.api();
        user.write("manifest.yaml", MANIFEST);
        user.ok(&["deploy"]);
        let exec = json!({ "kind": "nodejs:default", "code": "function main() { return new Promise(() => {}) }" });
        api.put("/actions/shop/broken", &json!({ "exec": exec })).expect(200);
        user.write("manifest.yaml", MANIFEST.replace("price: 1", "price: 2") + FAILING_FEED);
        let mut killed = user.command(&["deploy"]).spawn().unwrap();
        let timeout = std::time::Duration::from_secs(60);
        cluster_tests::wait::until(timeout, "the first change", || versions(&api, "shop/price").len() == 2);
        killed.kill().unwrap();
        killed.wait().unwrap();

        user.write("manifest.yaml", MANIFEST.replace(": 1}", ": 2}"));
        user.ok(&["deploy"]);
        refused(&user, &[], "also created trigger late");
        user.ok(&["rollback", "--force"]);
        assert_eq!(total(&api), json!({ "price": 1, "tax": 1 }));
    }
}
