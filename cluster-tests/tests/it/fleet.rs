//! Whole zones fail and all machines are replaced, under load.

mod slow {
    use cluster_tests::{
        chaos::{operator, rolling},
        cluster::{Cluster, USUAL, with_config},
        node::program,
    };

    #[test]
    fn nine_nodes_lose_each_of_three_zones_and_no_acknowledged_write() {
        let report = operator::lose_each_zone(program(), "default", whisp_testkit::seed());
        println!("{report}");
        report.wrong.assert_correct();
    }

    #[test]
    fn no_request_fails_while_start_and_sigterm_replace_every_machine() {
        let like = with_config(&format!("{USUAL}[cluster]\nleave_on_stop = true\n"));
        let mut cluster = Cluster::start_like(program(), 3, like);
        let seen = rolling::replace_all(&mut cluster, 50);
        println!("{seen}");
        seen.wrong.assert_correct();
        assert!(cluster.nodes[3].different_copies().is_empty());
    }
}
