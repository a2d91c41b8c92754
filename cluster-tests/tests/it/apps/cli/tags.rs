//! `--tag` and the manifest's `tags`.

use super::*;

#[test]
fn tags_are_set_kept_exported_and_cleared() {
    let arguments = vec!["--tag".to_owned(), "gpu,eu".to_owned()];
    let node = TestNode::start(program(), Options { arguments, ..Options::default() });
    let user = ClientCommand::new(&node);
    let ok = |line: &str| user.ok(&line.split(' ').collect::<Vec<_>>());
    let tags = || user.json(&["app", "get", "shop"])["tags"].take();
    let declare = |keys: &str| {
        user.write("manifest.yaml", format!("project: {{name: tester}}\napps: {{shop: {{source: shop, {keys}}}}}"))
    };
    user.write("shop/server.js", server("one"));

    ok("app deploy shop shop --tag gpu,eu");
    ok("app deploy shop shop");
    assert!(ok("app get shop").contains("tags       gpu, eu\n"));
    let refused = user.run(&["app", "deploy", "shop", "shop", "--tag", &["gpu"; 17].join(",")]);
    assert!(refused.code != 0 && refused.stderr.contains("at most 16 tags"), "{refused:?}");

    ok("export exported");
    assert!(fs::read_to_string(user.home().join("exported/manifest.yaml")).unwrap().contains(" tags:"));
    ok("app deploy shop shop --no-tags");
    assert_eq!(tags(), json!([]));
    ok("deploy -p exported");
    assert_eq!(tags(), json!(["gpu", "eu"]));
    assert!(ok("deploy -p exported").contains("nothing to do"));

    for (keys, reason) in [
        ("tags: 'gpu, eu'", "expected a tag"),
        ("tags: gpu, annotations: {invoker-resources: [eu]}", "remove one of the two"),
    ] {
        declare(keys);
        let refused = user.run(&["deploy"]);
        assert!(refused.code != 0 && refused.stderr.contains(reason), "{refused:?}");
    }
    declare("tags: []");
    ok("deploy");
    assert_eq!(tags(), json!([]));
}
