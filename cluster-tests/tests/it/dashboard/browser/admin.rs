//! The cluster's overview, and the admin pages in Chromium.

use cluster_tests::{
    client::ActionOptions,
    cluster::{Cluster, RELAXED, with_config},
    node::{Options, program},
    wait,
};
use serde_json::{Value, json};

use crate::dashboard::{browser, client, start, with_dashboard};
use crate::{tls::TIMEOUT, upgrade::fixture::Fixture};

#[test]
fn the_pages_show_and_drain_a_single_node() {
    browser::test(|browser| {
        let name = "<img src=x>";
        let node = start(Options { name: name.to_owned(), ..with_config("") });
        node.api().put_action("hello", "nodejs:20", "echo", ActionOptions::default());
        let input = json!({
            "name": name,
            "token": node.command(&["admin-token", "create", "ops"]),
            "apiUrl": format!("http://{}", node.address()),
            "version": env!("CARGO_PKG_VERSION"),
        });
        browser.run(&node, "admin-node.js", input);
    });
}

mod slow {
    use super::*;

    #[test]
    fn the_pages_name_the_next_step_of_an_upgrade() {
        browser::test(|browser| {
            let mut node = Fixture::of_level(1).start_on_data_dir();
            node.stop();
            node.set_environment(vec![("WHISP_DEV", "true".into()), ("WHISP_DASHBOARD_ADDR", "127.0.0.1:0".into())]);
            node.start_again();
            browser.run(&node, "admin-upgrade.js", json!({}));
        });
    }

    #[test]
    fn the_pages_follow_a_cluster_through_a_drain_and_a_crash() {
        browser::test(|browser| {
            let cluster =
                Cluster::start_like(program(), 3, with_dashboard(with_config(&format!("dev = true\n{RELAXED}"))));
            let [first, second, third] = &cluster.nodes[..] else { panic!("three nodes") };
            second.api().put_action("hello", "nodejs:20", "echo", ActionOptions::default());
            second.api().invoke_to_record("hello", &json!({}));

            let admin = client(first, "").with_header("Authorization", "Bearer whisp-admin.dev");
            wait::eventually(TIMEOUT, "the overview to agree with each node's status", || {
                let overview = admin.get("//_admin/v1/overview").expect(200);
                let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
                let agrees = cluster.nodes.iter().map(|node| node.status()).all(|status| {
                    let member =
                        list(&overview["nodes"]).into_iter().find(|member| member["id"] == status["node"]).unwrap();
                    let has_replica = |own: &Value| {
                        let group =
                            list(&overview["groups"]).into_iter().find(|it| it["group"] == own["group"]).unwrap();
                        let replica =
                            json!({ "node": status["node"], "is_voter": true, "applied": own["applied"], "lag": 0 });
                        group["leader"] == own["leader"] && list(&group["replicas"]).contains(&replica)
                    };
                    member["report"]["dashboard_url"] == status["dashboard_url"]
                        && member["report"]["containers"]["actions"] == status["containers"]["actions"]
                        && list(&status["groups"]).iter().all(has_replica)
                });
                if agrees { Ok(()) } else { Err(overview) }
            });
            let input = json!({ "secondUrl": format!("http://{}", second.address()), "secondPid": second.pid(), "thirdPid": third.pid() });
            browser.run(first, "admin-cluster.js", input);
        });
    }
}
