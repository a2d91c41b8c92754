//! Stored arguments, tasks and redrives on migrated data, and beside the previous release.

use super::*;
use crate::retries::{
    arguments::assert_a_dead_letter_keeps_its_arguments,
    fixture::{dead_letter, redrive},
    tasks::Jobs,
};

#[test]
fn tasks_on_data_of_level_4_get_the_current_rules_and_keep_them_in_a_backup() {
    let node = Fixture::of_level(4).opened_with(with_config(fixture::CONFIG)).start_on_data_dir();
    assert_a_dead_letter_keeps_its_arguments(&node.api());
    let mut jobs = Jobs::deploy_broken(node.api());
    let orphan = jobs.run(1);
    dead_letter(&jobs.api, &orphan);
    let letters = jobs.fail_twice_and_hold_a_run();
    jobs.assert_redrives_take_turns(&letters);
    jobs.recreate();
    jobs.try_redrive(&orphan).expect(409);

    let folder = tempfile::tempdir().expect("a folder");
    let backup = folder.path().join("backup");
    jobs.api.delete("/actions/bot").expect(200);
    node.command(&["cluster", "backup", text(&backup)]);
    let restored = start_restored(&current(), &backup, node.key());
    jobs.api = restored.api();
    jobs.try_redrive(&orphan).expect(409);
    jobs.assert_succeeds(&jobs.run(0));
}

mod slow {
    use cluster_tests::cluster::RELAXED;

    use super::*;
    use crate::upgrade::slow::{previous, restart_as};

    #[test]
    fn both_releases_store_equal_bytes_for_new_apps_ticks_and_redrives() {
        let Some(previous) = previous() else { return };
        let mut cluster = Cluster::start_like(previous, 3, with_config(RELAXED));
        restart_as(&mut cluster.nodes[0], &current());
        cluster.settle();
        let assert_equal_replicas = || assert_eq!(cluster.nodes[0].different_copies(), [Value::Null; 0]);
        assert_a_dead_letter_keeps_its_arguments(&cluster.nodes[0].api());
        let jobs = Jobs::deploy_broken(cluster.nodes[0].api());
        let letters = jobs.fail_twice_and_hold_a_run();
        let redrives = [0, 1].map(|index| redrive(&cluster.nodes[index].api(), &letters[index]));
        assert_equal_replicas();

        jobs.open_gate();
        redrives.iter().for_each(|id| jobs.assert_succeeds(id));
        wait::until(TIMEOUT, "all runs to end", || jobs.api.get("/tasks").expect(200) == json!([]));
        jobs.recreate();
        assert_equal_replicas();
    }
}
