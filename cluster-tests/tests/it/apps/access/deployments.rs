//! `--access`, `whisp app access` and the manifest.

use std::fs;

use cluster_tests::{background::Background, node::program};

use super::*;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn an_app_stays_closed_until_it_is_opened_by_name() {
    let node = start("");
    let user = ClientCommand::new(&node);
    let status = || client(&node, "wiki", "").get("//").status;
    user.write("wiki/index.html", "secret");
    user.write("broken/server.js", "process.exit(3); server.listen(process.env.PORT);");
    assert!(user.run(&words("app deploy wiki wiki --access secret")).stderr.contains("public, team or private"));
    let first = user.run(&words("app deploy wiki wiki --access team"));
    assert!(first.code == 0 && first.stderr.contains("Browsers cannot sign in"), "{first:#?}");
    let trail = node.api().get("/audit").expect(200);
    let writes = trail.as_array().unwrap().iter().filter(|entry| entry["changes"].to_string().contains("access to"));
    let changes: Vec<_> = writes.map(|entry| &entry["changes"]).collect();
    assert_eq!(changes, [&json!(["set action tester/wiki", "set access to tester/wiki"])]);

    user.write("manifest.yaml", "apps: {wiki: {source: wiki}}");
    for command in ["app deploy wiki wiki", "app rollback wiki", "deploy", "action update wiki -a note 1"] {
        user.ok(&words(command));
        assert_eq!(status(), 401, "{command}");
    }
    assert!(user.ok(&words("app list")).contains(" team "));
    assert!(user.ok(&words("app get wiki")).contains("access     team ("));

    println!("a deployment that fails opens nothing");
    assert!(user.run(&words("app deploy wiki broken --access public")).stderr.contains("keeps serving"));
    for keys in ["source: broken, access: public", "source: wiki, access: null", "source: wiki, access: true"] {
        user.write("manifest.yaml", format!("apps: {{wiki: {{{keys}}}}}"));
        assert_ne!(user.run(&["deploy"]).code, 0, "{keys}");
    }
    assert_eq!(status(), 401);

    println!("a rollback to a version that was public opens nothing");
    user.write("manifest.yaml", "apps: {wiki: {source: wiki, access: public}}");
    assert!(user.ok(&["deploy"]).contains("access public"));
    assert!(user.ok(&["deploy"]).contains("nothing to do"));
    assert_eq!(status(), 200);
    user.ok(&words("app deploy wiki wiki --access private --no-https-redirect"));
    user.ok(&words("app rollback wiki"));
    assert_eq!(status(), 401);

    println!("the settings are exported, and deleted with the app");
    user.ok(&words("export exported"));
    user.ok(&words("app delete wiki"));
    user.ok(&words("deploy -p exported"));
    let settings = |access, redirect| json!({ "access": access, "httpsRedirect": redirect, "warnings": [] });
    assert_eq!(user.json(&words("app access wiki")), settings("private", false));
    user.ok(&words("app delete wiki"));
    user.ok(&words("app deploy wiki wiki"));
    assert_eq!(status(), 200);
    assert_eq!(user.json(&words("app access wiki private")), settings("private", true));
    assert_eq!(status(), 401);
}

#[test]
fn the_access_of_a_failed_first_deployment_holds_for_the_next() {
    let node = start("");
    let user = ClientCommand::new(&node);
    user.write("site/index.html", "secret");
    user.write("broken/server.js", "process.exit(3); server.listen(process.env.PORT);");
    for (app, flags, status) in [("wiki", "", 401), ("blog", " --access public", 200)] {
        assert_ne!(user.run(&words(&format!("app deploy {app} broken --access private"))).code, 0);
        node.api().get(&format!("/actions/{app}")).expect(404);
        user.ok(&words(&format!("app deploy {app} site{flags}")));
        assert_eq!(client(&node, app, "").get("//").status, status, "{app}");
    }
}

#[test]
fn a_copy_inherits_the_access_and_deployments_print_it() {
    let node = start("");
    let (api, user) = (node.api(), ClientCommand::new(&node));
    let access = |api: &Api, app: &str| api.get(&format!("/ingress/{app}")).expect(200)["access"].clone();
    let prints = |command: &str, expected: &str| {
        let finished = user.run(&words(command));
        assert!(finished.code == 0 && finished.stderr.contains(expected), "{finished:#?}");
    };
    user.write("site/index.html", "secret");
    user.ok(&words("package create shared --shared yes"));
    user.ok(&words("app deploy shared/wiki site"));
    prints("app deploy shared/wiki site --access private", "Access: private");
    user.ok(&words("action create copy shared/wiki --copy"));
    assert_eq!(access(&api, "copy"), "private");
    prints("app host add copy copy", "Access to copy: private");
    client(&node, "copy", "").get("//").expect(401);

    println!("a copy over an existing app narrows its access, and never widens it");
    prints("app deploy open site", "Access: public");
    user.ok(&words("action update copy open --copy"));
    user.ok(&words("action update open copy --copy"));
    assert_eq!([access(&api, "copy"), access(&api, "open")], ["private", "private"]);

    println!("a copy that has been opened stays open");
    set_access(&api, "open", "public");
    user.ok(&words("action update open -a note 1"));
    user.write("manifest.yaml", "apps: {open: {source: site}, copy: {source: site}}");
    prints("deploy", "Access to open: public");
    assert_eq!(user.json(&["deploy"])["access"], json!({ "open": "public", "copy": "private" }));

    println!("any client's copy inherits it, also of an earlier version, and another namespace can make none");
    let original = api.get("/actions/shared/wiki?version=0.0.1").expect(200);
    api.put("/actions/third", &json!({ "exec": original["exec"], "annotations": original["annotations"] })).expect(200);
    assert_eq!(access(&api, "third"), "private");
    let stranger = Api::new(node.address(), &node.create_user("stranger"));
    stranger.get("//api/v1/namespaces/tester/actions/shared/wiki").expect(403);
    assert!(user.run(&words("action update open -a whisp-access closed")).stderr.contains("public, team or private"));
}

#[test]
fn a_site_publishes_nothing_that_its_deployment_uses() {
    let node = start("");
    let user = ClientCommand::new(&node);
    let private = [
        ("shop.yaml", "{apps: {shop: {}}, packages: {p: {actions: {a: {function: '${FILE}'}}}}}"),
        ("production.yaml", "packages: {p: {inputs: {password: word}}}"),
        ("staging.yaml", "packages: {p: {inputs: {password: other}}}"),
        ("values.json", r#"{"FILE": "price.js"}"#),
        ("price.js", "function main() { return {}; }"),
        ("production.props", &format!("AUTH={}", node.key())),
    ];
    let public = [("index.html", "home"), ("page.js", "1"), ("menu.yaml", "bagel: 3")];
    for (name, text) in private.iter().chain(&public) {
        user.write(&format!("shop/{name}"), text);
    }
    let finished = user.run(&words("deploy -m shop/shop.yaml -d shop/production.yaml -P shop/values.json"));
    let status = |(name, _): (&str, &str)| client(&node, "shop", "").get(&format!("//{name}")).status;
    assert_eq!((private.map(status), public.map(status)), ([404; 6], [200; 3]), "{finished:#?}");
    for named in ["the site lacks price.js, production.yaml, ", "the upload lacks production.props;"] {
        assert!(finished.stderr.contains(named), "{finished:#?}");
    }

    user.write("shop/settings", "color=red");
    let files =
        |flags: &str| user.ok(&words(&format!("app deploy shop shop --dry-run --static . --build true{flags}")));
    assert!(files("").contains("would upload settings"));
    assert!(!files(" --env-file shop/settings").contains("would upload settings"));
}

mod slow {
    use super::*;

    #[test]
    fn dev_opens_team_apps_and_keeps_private_ones_closed() {
        let mut user = ClientCommand::unconfigured(program());
        let scratch = user.home().join("tmp");
        fs::create_dir(&scratch).unwrap();
        user.set_variable("TMPDIR", scratch);
        user.write("hello/site/index.html", "home");
        user.write(
            "hello/manifest.yaml",
            "apps: {wiki: {source: site, access: team}, api: {source: site, access: private}}",
        );
        let mut dev = Background::start(&mut user.command(&words("dev -p hello --port 0 --dashboard-port 0")));
        let printed = dev.wait_for("ok: deployed hello in ");
        assert!(printed.contains("has no sign-in"), "{printed}");
        let port = printed.split_whitespace().find_map(|word| word.strip_prefix("http://wiki.localhost:")).unwrap();
        let address = format!("127.0.0.1:{port}").parse().unwrap();
        assert_eq!(["wiki", "api"].map(|label| Visitor::new(address, label).get("/").status().as_u16()), [200, 401]);
        assert!(dev.end_with(rustix::process::Signal::INT).success());
    }
}
