//! Managed certificates and admin tokens wait for `whisp cluster finalize`.

use cluster_tests::{https, wait};

use super::{
    TIMEOUT, assert_refused, finalize,
    fixture::{self, Fixture},
};

#[test]
fn the_clusters_ca_and_admin_tokens_arrive_with_finalize() {
    let mut node = Fixture::committed().start_on_data_dir();
    node.stop();
    node.configure(&(fixture::options().config + https::LISTENER));
    node.start_again();
    for command in [&["tls", "ca"][..], &["admin-token", "create", "ops"]] {
        assert_refused(&node.try_command(command), "run `whisp cluster finalize`");
    }
    assert!(node.status()["tls"]["problems"].to_string().contains("run `whisp cluster finalize`"));
    assert_ne!(node.command(&["user", "rotate", "tester"]), node.key(), "rotation needs no new format");

    finalize(&node);
    wait::until(TIMEOUT, "the node's certificate", || node.status()["tls"]["certificates"][0].is_object());
    https::connect(https::address(&node), "localhost", &https::cluster_ca(&node)).unwrap();
    node.command(&["admin-token", "create", "ops"]);
}

mod slow {
    use std::time::Duration;

    use cluster_tests::{
        client::Api,
        client_command::ClientCommand,
        cluster::{Cluster, RELAXED, with_config},
        servers::pebble::Pebble,
    };

    use super::*;
    use crate::upgrade::{
        current, level_3,
        slow::{previous, restart_as},
        wait_for_stage,
    };

    #[test]
    fn labels_get_certificates_with_finalize_and_existing_apps_do_not_redirect() {
        let (Some(previous), Some(mut pebble)) = (previous(), Pebble::new()) else { return };
        let config = format!("{RELAXED}\n[http]\napps_domain = 'apps.test'\n{}{}", https::LISTENER, pebble.config(&[]));
        let mut cluster = level_3::start_cluster(previous, 3, with_config(&config));
        restart_as(&mut cluster.nodes[0], &current());
        cluster.settle();
        pebble.start(cluster.nodes[0].address().port(), Duration::from_secs(86_400));
        let root = pebble.root();
        let wait_for_certificate = |cluster: &Cluster, name: &str| {
            for address in cluster.nodes.iter().map(https::address) {
                wait::eventually(TIMEOUT, name, || https::certificate(address, name, &root));
            }
        };
        let user = ClientCommand::new(&cluster.nodes[0]);
        user.write("site/index.html", "hello");
        let deployed = user.json(&["app", "deploy", "shop", "site"]);
        assert!(deployed["warnings"].to_string().contains("Certificates for labels need"), "{deployed}");
        cluster.nodes[0].command(&["domain", "grant", "shop.test", "tester"]);
        wait_for_certificate(&cluster, "shop.test");
        assert_eq!(pebble.issued(), 1);

        cluster.nodes[1..].iter_mut().for_each(|node| restart_as(node, &current()));
        wait_for_stage(&cluster.nodes[0], 3, "finalize");
        finalize(&cluster.nodes[0]);
        wait_for_certificate(&cluster, "shop.apps.test");
        user.ok(&["app", "deploy", "shop", "site"]);
        let visitor = Api::new(cluster.nodes[0].address(), "").with_header("host", "shop.apps.test");
        assert_eq!(visitor.get("//").text, "hello");
        assert_eq!(pebble.issued(), 2);
    }
}
