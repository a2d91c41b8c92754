//! An app or a function does not run without the variables of a file that it loads, and that stays on the user's machine.

use serde_json::json;

use super::{answer, refusal, server, start, url_of};

#[test]
fn an_app_is_deployed_only_with_the_variables_of_its_env_file() {
    let (node, user) = start();
    let deploy = |flags: &[&'static str]| [&["app", "deploy", "shop", "shop"], flags].concat();
    user.write("shop/package.json", r#"{"scripts": {"start": "node --env-file=.env server.js"}}"#);
    user.write("shop/server.js", server("one"));
    user.write("shop/.env", "A=hush\nB=2\nPORT=3000\n");
    let said = refusal(&user, &deploy(&["--env", "B=3"]));
    assert!(said.contains("would lack A; set them with --env or --env-file") && !said.contains("hush"), "{said}");
    assert!(user.run(&deploy(&["--dry-run"])).stderr.contains("would lack A, B;"));
    assert_eq!(user.json(&["action", "list"]), json!([]));

    println!("flags supply them, and the app keeps them");
    user.ok(&deploy(&["--env-file", "shop/.env"]));
    user.ok(&deploy(&[]));
    assert_eq!(answer(&url_of(&node, "shop"))["a"], "hush");

    println!("so do a manifest's variables, its secrets and its packages");
    user.write("shop/.env", "A=hush\nB=2\nC=3\nD=4\n");
    user.write("shop/server.js", server("two"));
    user.write("manifest.yaml", "apps: {shop: {source: shop}}");
    assert!(refusal(&user, &["deploy"]).contains("would lack C, D; set them with `env`, or with `secrets`"));
    assert_eq!(answer(&url_of(&node, "shop"))["mark"], "one");
    node.api().put("/secrets/D", &json!({ "value": "a secret" })).expect(200);
    let package = "{inputs: {A: 1, B: 2}, apps: {other: {source: shop, env: {C: 3}, secrets: D}}}";
    user.write("manifest.yaml", format!("packages: {{p: {package}}}"));
    user.ok(&["deploy"]);
}

#[test]
fn a_function_is_stored_only_with_the_variables_of_its_env_file() {
    let (_node, user) = start();
    let update = |flags: &[&'static str]| [&["action", "update", "f", "f"], flags].concat();
    user.write(
        "f/index.js",
        "exports.main = () => { try { process.loadEnvFile() } catch {} return { a: process.env.A } }",
    );
    user.write("f/.env", "A=hush\n");
    for flags in [&[][..], &["--param", "A", "1"]] {
        assert!(refusal(&user, &update(flags)).contains("`index.js` loads `.env`"));
    }
    user.ok(&update(&["--env", "A=1"]));
    user.ok(&update(&[]));
    assert_eq!(user.json(&["action", "invoke", "f", "--result"]), json!({ "a": "1" }));
    user.ok(&update(&["--env", "B=1"]));
    assert!(refusal(&user, &update(&["--replace-params", "--env", "B=1"])).contains("would lack A;"));

    user.write("manifest.yaml", "packages: {p: {actions: {f: {function: f}}}}");
    assert!(refusal(&user, &["deploy"]).contains("would lack A; set them with `env` or `secrets`"));
    user.write("manifest.yaml", "packages: {p: {actions: {f: {function: f, env: {A: 2}}}}}");
    user.ok(&["deploy"]);
}
