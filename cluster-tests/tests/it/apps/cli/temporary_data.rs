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
    let assert_refused = |command: &[&str]| {
        let finished = user.run(command);
        let said = &finished.stderr;
        assert!(
            finished.code == 1 && said.contains("writes an SQLite file") && said.contains("temporary-data"),
            "{finished:#?}"
        );
    };
    for command in [deploy(&[]), deploy(&["--dry-run"]), vec!["deploy"]] {
        assert_refused(&command);
    }
    node.api().get("/actions/shop").expect(404);

    user.ok(&deploy(&["--temporary-data"]));
    user.ok(&deploy(&[]));
    user.ok(&["export", "copy"]);
    assert!(std::fs::read_to_string(user.home().join("copy/manifest.yaml")).unwrap().contains("temporary-data: true"));
    assert_refused(&deploy(&["--unset-flag", "temporary-data"]));
    assert_refused(&["deploy"]);

    // The manifest does not declare the variable, which stays.
    user.ok(&deploy(&["--unset-flag", "temporary-data", "--env", "DATABASE_URL=postgres://db/shop"]));
    user.ok(&deploy(&["--dry-run"]));
    user.ok(&["deploy", "--force"]);
    assert_refused(&deploy(&["--unset-env", "DATABASE_URL"]));
    assert_refused(&["app", "env", "unset", "shop", "DATABASE_URL"]);
    user.write("manifest.yaml", "apps: {shop: {source: shop, temporary-data: true}}");
    user.ok(&["deploy"]);
    user.ok(&deploy(&["--unset-env", "DATABASE_URL"]));
}
