//! A restored node loses no data to its configuration or to the age of the backup.

use cluster_tests::{clock::FakeClock, cluster::with_config, node::Options};

use super::*;

const DAY_SECONDS: i64 = 86_400;

/// A node that has not started yet, with a backup of `old`.
pub fn restored(old: &mut TestNode, options: Options) -> TestNode {
    let (folder, mut new) = (tempfile::tempdir().expect("a folder"), TestNode::new(program(), options));
    let file = folder.path().join("backup");
    old.command(&["cluster", "backup", text(&file)]);
    old.kill();
    whisp(&["cluster", "restore", text(&file), "--data-dir", text(&new.data_dir())]);
    new.use_key(old.key());
    new
}

/// Starts `node` with `config`, and returns why it exits.
#[track_caller]
fn refusal(node: &mut TestNode, config: &str) -> String {
    let logged = node.log().len();
    node.configure(config);
    node.launch();
    assert_eq!(node.ended(TIMEOUT / 4).code(), Some(1));
    node.log()[logged..].to_owned()
}

#[test]
fn a_restored_node_starts_only_with_the_keys_and_the_retention_of_its_data() {
    let key = |id: &str, letter: &str| format!("parameter_storage.keys.'aes-128/{id}' = '{}A=='\n", letter.repeat(21));
    let storage = |letter: &str| format!("parameter_storage.current = 'aes-128/used'\n{}", key("used", letter));
    let config = format!("activations.retention = '90d'\n{}{}", storage("a"), key("unused", "b"));
    let mut old = TestNode::start(program(), with_config(&config));
    put(&old.api(), "work", 7);
    let mut new = restored(&mut old, with_config(""));

    let said = refusal(&mut new, "");
    for setting in ["activations.retention (90d)", "parameter_storage.current", "keys.aes-128/used"] {
        assert!(said.contains(setting) && !said.contains("unused"), "{said}");
    }
    let said = refusal(&mut new, &format!("activations.retention = '30d'\n{}", storage("c")));
    assert!(said.contains("keys.aes-128/used") && !said.contains("activations.retention"), "{said}");

    let list = new.data_dir().join("restored.toml");
    let lines = fs::read_to_string(&list).expect("the list");
    fs::write(&list, Vec::from_iter(lines.lines().filter(|line| !line.contains("retention"))).join("\n")).unwrap();
    new.configure(&storage("a"));
    new.start_again();
    assert_eq!(new.api().invoke("work", &json!({})).expect(200)["response"]["result"]["version"], 7);
    assert!(!list.exists());
}

#[test]
fn the_records_of_an_old_backup_stay_for_one_more_retention_period() {
    let mut old = TestNode::start(program(), with_config(""));
    put(&old.api(), "work", 1);
    let id = old.api().fire("work", &json!({}));
    old.api().record(&id, TIMEOUT);
    let clock = FakeClock::new(30 * DAY_SECONDS);
    let mut new = restored(&mut old, Options { environment: clock.variables(), ..with_config("") });
    let status = |node: &TestNode| node.api().get(&format!("/activations/{id}")).status;

    new.start_again();
    wait::until(TIMEOUT / 4, "the first round of expiry", || {
        new.log().contains("skipping record expiry: the cluster was restored") || status(&new) == 404
    });
    assert_eq!(status(&new), 200);

    new.stop();
    clock.set(38 * DAY_SECONDS);
    new.start_again();
    wait::until(TIMEOUT, "the record to expire", || status(&new) == 404);
}
