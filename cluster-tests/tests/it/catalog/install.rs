//! When the catalog is installed, and what it leaves alone.

use cluster_tests::{
    client::{ActionOptions, Api},
    cluster::RELAXED,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::json;

use super::{SYSTEM, TIMEOUT, invoke};
use crate::upgrade::fixture::Fixture;

const PACKAGES: &str =
    "alarms cloudant github incidents messaging mqtt postgres s3 samples slack state utils weather webhook websocket";

/// The shared packages, sorted.
fn packages(api: &Api) -> String {
    let listed = api.get(&format!("{SYSTEM}/packages")).expect(200);
    let mut names: Vec<&str> = listed.as_array().into_iter().flatten().filter_map(|one| one["name"].as_str()).collect();
    names.sort_unstable();
    names.join(" ")
}

fn restart(node: &mut TestNode, catalog: &str) {
    node.stop();
    node.configure(&format!("{RELAXED}[catalog]\n{catalog}"));
    node.start_again();
}

fn installations(node: &TestNode) -> usize {
    node.log().matches("installed the built-in packages").count()
}

#[test]
fn what_the_operator_stored_changed_or_deleted_stays_so() {
    let config = format!("{RELAXED}[catalog]\ninstall = false");
    let mut node = TestNode::start(program(), Options { backend: "simulated", config, ..Options::default() });
    let key = node.create_user("whisk.system");
    let operator = |node: &TestNode| Api::new(node.address(), &key);
    assert_eq!(packages(&node.api()), "");
    operator(&node).put("/packages/slack", &json!({ "publish": true })).expect(200);
    operator(&node).put_action("slack/own", "nodejs:20", "// own", ActionOptions::default());

    restart(&mut node, "");
    assert_eq!(packages(&node.api()), PACKAGES, "installed before the node is ready");
    let slack = node.api().get(&format!("{SYSTEM}/packages/slack")).expect(200);
    assert_eq!((slack["actions"].as_array().map(Vec::len), &slack["annotations"]), (Some(1), &json!([])));
    let alarms = node.api().get(&format!("{SYSTEM}/packages/alarms")).expect(200);
    assert_eq!((alarms["feeds"].as_array().map(Vec::len), &alarms["actions"]), (Some(3), &json!([])));

    let parameters = json!({ "parameters": [{ "key": "bound", "value": 1 }] });
    operator(&node).put("/actions/utils/echo?overwrite=true", &parameters).expect(200);
    operator(&node).put_action("utils/cat", "nodejs:20", "// own", ActionOptions::default());
    operator(&node).delete("/actions/utils/sort").expect(200);
    operator(&node).delete("/packages/weather?force=true").expect(200);
    let statuses = |node: &TestNode| {
        ["utils/sort", "weather/forecast"].map(|name| operator(node).get(&format!("/actions/{name}")).status)
    };
    restart(&mut node, "");
    assert_eq!((statuses(&node), installations(&node)), ([404, 404], 1));

    restart(&mut node, "restore = true");
    assert_eq!((statuses(&node), installations(&node)), ([200, 200], 2));
    assert_eq!(invoke(&node.api(), "utils/echo", &json!({})).expect(200), json!({ "bound": 1 }));
    assert_eq!(operator(&node).get("/actions/utils/cat").expect(200)["exec"]["code"], "// own");
    operator(&node).get("/actions/slack/post").expect(404);
}

mod cluster {
    use super::*;

    #[test]
    fn a_migrated_cluster_gets_the_catalog() {
        let mut cluster = Fixture::of_level(1).start_cluster();
        cluster.join();
        let arguments = json!({ "n": 1 });
        for node in &cluster.nodes {
            wait::until(TIMEOUT, "the catalog", || packages(&node.api()) == PACKAGES);
            assert_eq!(invoke(&node.api(), "utils/echo", &arguments).expect(200), arguments);
        }
        wait::until(TIMEOUT, "one node to log it", || cluster.nodes.iter().map(installations).sum::<usize>() == 1);
        cluster.nodes.iter_mut().for_each(TestNode::kill);
    }
}
