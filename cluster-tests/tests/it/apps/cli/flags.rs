//! A deployment that omits flags of the current version.

use super::*;

const DEPLOY: [&str; 4] = ["app", "deploy", "shop", "shop"];

fn deploy_with(flags: &str) -> Vec<&str> {
    DEPLOY.into_iter().chain(flags.split_whitespace()).collect()
}

#[test]
fn an_omitted_flag_publishes_no_more_files() {
    let (node, user) = start();
    let status = |path: &str| Api::new(node.address(), "").with_header("host", "shop.localhost").get(path).status;
    for file in ["index.html", "www/index.html", "notes/plan.txt"] {
        user.write(&format!("shop/{file}"), "text");
    }
    for (flags, expected) in [("--static www", 404), ("", 404), ("--unset-flag static", 200)] {
        user.ok(&deploy_with(flags));
        assert_eq!(status("//notes/plan.txt"), expected, "{flags}");
    }

    println!("a rollback brings the flags back");
    user.ok(&["app", "rollback", "shop"]);
    user.ok(&DEPLOY);
    assert_eq!(status("//notes/plan.txt"), 404);
}

#[test]
fn flags_stay_until_one_or_all_are_dropped() {
    let (_node, user) = start();
    let deploy = |flags: &str| {
        user.ok(&deploy_with(flags));
        let app = user.json(&["app", "get", "shop"]);
        json!([app["settings"]["sticky"], app["processes"]])
    };
    user.write("shop/server.js", server("one"));
    let first = deploy("--sticky --release true --worker mail=true --worker jobs=true --instances 2");
    assert!(user.ok(&["app", "get", "shop"]).contains("instances  at most 2"));
    assert!(user.ok(&deploy_with("--dry-run")).contains("release: true"));
    assert_eq!(deploy(""), first);

    user.write("site/index.html", "home");
    for (folder, is_due_to_flags) in [("site", true), ("absent", false)] {
        let error = refusal(&user, &["app", "deploy", "shop", folder]);
        assert_eq!(error.contains("--drop-flags"), is_due_to_flags, "{error}");
    }
    let misspelled = user.run(&deploy_with("--unset-flag stiky"));
    assert!(misspelled.code == 2 && misspelled.stderr.contains("expected one of"), "{misspelled:#?}");

    let remaining = deploy("--unset-flag release --unset-flag worker=jobs");
    assert_eq!(remaining, json!([true, { "workers": { "mail": "true" } }]));
    assert_eq!(deploy("--drop-flags"), json!([null, null]));
}
