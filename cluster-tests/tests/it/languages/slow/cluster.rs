use cluster_tests::{
    cluster::{Cluster, RELAXED},
    wait,
};

use super::*;

#[test]
fn a_built_action_runs_on_the_nodes_that_have_its_toolchain() {
    let Some(_php) = servers::program("php") else { return };
    let timeout = Duration::from_secs(60);
    let config = format!("{RELAXED}{NO_PREWARM}[versions]\nkeep = 3\n");
    let mut cluster = Cluster::start_like(program(), 3, Options { config, ..Options::default() });
    for node in &mut cluster.nodes[..2] {
        node.stop();
        node.set_environment(vec![("PATH", "/usr/sbin:/sbin".to_owned())]);
        node.start_again();
    }
    cluster.settle();
    let mut with_php = Developer::of(cluster.nodes.remove(2));
    let without = Developer::of(cluster.nodes.remove(0));
    for (kind, package) in [("php:8.1", "php-cli"), ("ruby:2.5", "install ruby"), ("swift:5.7", "swiftlang")] {
        without.assert_refused(kind, None, "the source", package);
    }

    with_php.put("php:8.1", None, PHP).expect(200);
    with_php.put("php:8.1", Some("other"), PHP).expect(200);
    assert_eq!(without.call()["response"]["result"], json!({ "digits": true }));
    ClientCommand::new(&without.node).ok(&["action", "rollback", "a"]);
    let id = without.api.fire("a", &json!({ "name": "later" }));
    assert_eq!(without.api.record(&id, timeout)["response"]["result"]["name"], "later");

    with_php.node.stop();
    let missing = "an installation of php";
    wait::until(timeout, "a warning", || without.node.status()["backend"]["warnings"].to_string().contains(missing));
    without.assert_fails(DEVELOPER_ERROR, missing);
}
