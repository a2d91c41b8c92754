//! The order of a key survives failures and maintenance (P12).

mod fixture;
mod slow;

mod cluster {
    use cluster_tests::chaos::lost_with;

    use super::fixture::{KeyedCalls, running_node, start_cluster};

    #[test]
    fn the_retry_of_a_call_that_is_lost_with_its_node_keeps_its_place() {
        let mut cluster = start_cluster(3);
        let mut calls = KeyedCalls::new("key");
        let first = calls.add_held(&cluster.nodes[0]);
        cluster.nodes.iter().for_each(|node| calls.add(node, 2));
        calls.wait_for_starts(1);

        let victim = running_node(&cluster);
        cluster.nodes[victim].kill();
        calls.wait_for_starts(2);
        first.open();

        let records = calls.assert_ran_in_order(&cluster.nodes[(victim + 1) % 3]);
        assert_eq!(records[0]["response"]["result"]["error"], lost_with(victim));
    }
}
