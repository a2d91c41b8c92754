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
