//! The migration of a single node. `level_1` to `level_6` check its results, and `three_nodes` that of a cluster.

use std::{fs, os::unix::net::UnixListener, thread};

use super::{level_1, *};

#[test]
fn a_migration_survives_a_kill_at_any_point() {
    let fixture = level_1::migrated();
    let mut node = fixture.stopped_on_data_dir();
    let (mut kills, mut copies) = (0, Vec::new());
    while !node.log().contains("session opened") {
        node.launch();
        thread::sleep(Duration::from_millis(15) * kills);
        node.kill();
        kills += 1;
        copies.extend(fs::read_to_string(node.data_dir().join("before-upgrade/store/CURRENT")));
    }
    assert!(kills > 1 && !copies.is_empty(), "the migration ended before the first kill");
    node.start_again();
    level_1::assert_content(&fixture, &node);
    level_1::assert_is_held_back(&node);
    wait_for_stage(&node, MIGRATED, "finalize");
    node.kill();
    let copy = Store::open(&node.data_dir().join("before-upgrade/store"), Default::default()).expect("a whole store");
    assert_eq!(copy.data_version(), FeatureLevel::V1);
}

#[test]
fn data_of_a_served_level_is_not_copied() {
    for node in [TestNode::start(current(), with_config("")), Fixture::of_level(7).start_on_data_dir()] {
        assert!(!node.data_dir().join("before-upgrade").exists() && node.status().get("migration_warning").is_none());
    }
}

#[test]
fn a_copy_outlasts_its_report() {
    let mut node = level_1::migrated().start_on_data_dir();
    node.stop();
    fs::remove_file(node.data_dir().join("before-upgrade/migration.txt")).unwrap();
    node.start_again();
    assert!(node.data_dir().join("before-upgrade/store").exists());
}

#[test]
fn a_copy_that_was_used_as_a_data_directory_is_never_deleted() {
    let mut node = level_1::migrated().start_on_data_dir();
    let copy = node.data_dir().join("before-upgrade/store");
    drop(Store::open(&copy, Default::default()).expect("a whole store"));
    node.command(&["cluster", "finalize", "--yes"]);
    wait::until(TIMEOUT, "the refused deletion", || node.log().contains("failed to delete the copy"));
    node.stop();
    node.launch();
    assert_eq!(node.ended(TIMEOUT).code(), Some(1));
    assert!(node.log().lines().last().unwrap().contains("used as a data directory") && copy.exists(), "{}", node.log());
}

#[test]
fn a_copy_leaves_out_the_operators_files_and_is_removed_if_it_fails() {
    let mut node = level_1::migrated().stopped_on_data_dir();
    let data_dir = node.data_dir();
    fs::write(data_dir.join("own.backup"), "large").unwrap();
    // A socket cannot be copied.
    UnixListener::bind(data_dir.join("docker-identity")).unwrap();
    node.launch();
    assert_eq!(node.ended(TIMEOUT).code(), Some(1));
    assert!(node.log().contains("cannot keep a copy of the old data"), "{}", node.log());
    assert!(!data_dir.join("before-upgrade.unfinished").exists());

    fs::remove_file(data_dir.join("docker-identity")).unwrap();
    node.start_again();
    assert!(data_dir.join("before-upgrade/data.key").exists() && !data_dir.join("before-upgrade/own.backup").exists());
}

/// Follows "Going back" in the manual.
pub(super) fn put_copy_in_place(node: &TestNode) {
    let page = include_str!("../../../../docs/operate/older-upgrades.md");
    let script =
        page.split_once("cd /var/lib/whisp\n").and_then(|(_, rest)| rest.split_once("```")).expect("a script").0;
    assert!(Command::new("sh").args(["-ec", script]).current_dir(node.data_dir()).status().unwrap().success());
}

mod slow {
    use super::*;
    use crate::upgrade::slow::{previous, restart_as};

    #[test]
    fn the_previous_release_opens_the_migrated_data_and_the_copy() {
        let Some(previous) = previous() else { return };
        let fixture = level_1::migrated();
        let mut node = fixture.start_on_data_dir();
        restart_as(&mut node, &previous);
        level_1::assert_content(&fixture, &node);
        assert_eq!(node.status()["upgrade"]["level"], MIGRATED);
        Api::new(node.address(), "").get(WEB_PATH).expect(404);

        node.stop();
        // A copy that was used where it lies has these too.
        for logs in ["logs/old", "before-upgrade/logs/old"] {
            fs::create_dir_all(node.data_dir().join(logs)).unwrap();
        }
        put_copy_in_place(&node);
        node.start_again();
        level_1::assert_content(&Fixture::of_level(1), &node);
        assert_eq!(node.status()["upgrade"]["level"], 1);

        put_annotated(&node.api(), "later", "web-export", json!(true));
        restart_as(&mut node, &current());
        assert!(
            fs::read_to_string(node.data_dir().join("before-upgrade/migration.txt")).unwrap().contains("tester/later")
        );
    }

    #[test]
    fn the_report_names_the_settings_that_take_effect_and_tags_stay_preferences() {
        let Some(previous) = previous() else { return };
        let mut node = Fixture::of_level(1).opened_by(previous).start_on_data_dir();
        let api = node.api();
        api.put(
            "/actions/capped",
            &json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "limits": { "instances": 1 } }),
        )
        .expect(200);
        let tags = json!([
            { "key": "invoker-resources", "value": ["gpu"] },
            { "key": "invoker-resources-strict-policy", "value": true },
        ]);
        api.put_action("tagged", "nodejs:20", "echo", ActionOptions { annotations: Some(tags), ..Default::default() });
        restart_as(&mut node, &current());

        let report = fs::read_to_string(node.data_dir().join("before-upgrade/migration.txt")).expect("a report");
        for line in ["caps their containers.\n  tester/capped\n", "from their next update.\n  tester/tagged\n"] {
            assert!(report.contains(line), "{report}");
        }
        api.invoke("tagged", &json!({})).expect(200);
        api.put("/actions/tagged?overwrite=true", &json!({})).expect(200);
        api.invoke("tagged", &json!({})).expect(500);
    }
}
