//! An app that keeps its data in files.

use super::*;

#[test]
fn an_app_that_writes_sqlite_needs_a_server_or_its_owners_consent() {
    let (node, user) = start();
    user.write("shop/server.js", server("shop"));
    user.write(
        "shop/orders.js",
        "process.env.DATABASE_URL || require('node:sqlite'); run('INSERT INTO a VALUES (1)');",
    );
    let deploy = |flags: &[&'static str]| [&["app", "deploy", "shop", "shop"], flags].concat();
    user.write("manifest.yaml", "apps: {shop: {source: shop}}");
    for command in [deploy(&[]), deploy(&["--dry-run"]), vec!["deploy"]] {
        let said = user.fails(1, &command);
        assert!(said.contains("writes an SQLite file") && said.contains("temporary-data"), "{said}");
    }
    node.api().get("/actions/shop").expect(404);

    user.ok(&deploy(&["--temporary-data"]));
    user.ok(&deploy(&[]));
    user.ok(&["export", "copy"]);
    assert!(std::fs::read_to_string(user.home().join("copy/manifest.yaml")).unwrap().contains("temporary-data: true"));
    user.fails(1, &deploy(&["--unset-flag", "temporary-data"]));
    user.fails(1, &["deploy"]);

    // The manifest does not declare the variable, which stays.
    user.ok(&deploy(&["--unset-flag", "temporary-data", "--env", "DATABASE_URL=postgres://db/shop"]));
    user.ok(&deploy(&["--dry-run"]));
    user.ok(&["deploy", "--force"]);
    user.fails(1, &deploy(&["--unset-env", "DATABASE_URL"]));
    assert!(user.fails(1, &["app", "env", "unset", "shop", "DATABASE_URL"]).contains("SQLite"));
    user.write("manifest.yaml", "apps: {shop: {source: shop, temporary-data: true}}");
    user.ok(&["deploy"]);
    user.ok(&deploy(&["--unset-env", "DATABASE_URL"]));
}
