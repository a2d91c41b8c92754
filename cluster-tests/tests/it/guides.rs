//! Runs the commands of the manual's guides. The files in `cluster-tests/guides` say what each page takes for granted.

mod lithops;
mod machines;
mod node;
mod suite;

use std::{fs, path::PathBuf};

use cluster_tests::transcript::{Step, steps};

use self::suite::Suite;
use crate::packages::repository;

/// Each has a test in [`slow`].
const SUITES: [&str; 5] = ["apps", "functions", "lithops", "server", "cluster"];
/// The folders of `docs` that hold no guides.
const OTHER_FOLDERS: [&str; 2] = ["internals", "reference"];

#[test]
fn every_guide_with_commands_is_run_or_has_a_reason() {
    let guides = SUITES.into_iter().flat_map(|name| Suite::load(name).guides);
    let listed: Vec<PathBuf> = guides.map(|guide| guide.path()).collect();
    let mut unlisted = Vec::new();
    let mut pending = vec![repository("docs")];
    while let Some(path) = pending.pop() {
        if path.is_dir() && !OTHER_FOLDERS.iter().any(|folder| path.ends_with(folder)) {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "md")
            && !listed.contains(&path)
            && steps(&fs::read_to_string(&path).unwrap()).iter().any(Step::is_command)
        {
            unlisted.push(path);
        }
    }
    assert!(unlisted.is_empty(), "add these pages to a file in cluster-tests/guides: {unlisted:#?}");
}

mod slow {
    use super::{Suite, lithops, machines, node};

    #[test]
    fn the_app_guides_work() {
        Suite::load("apps").run(node::follow);
    }

    #[test]
    fn the_function_and_event_guides_work() {
        Suite::load("functions").run(node::follow);
    }

    #[test]
    fn the_lithops_guide_works() {
        lithops::run();
    }

    #[test]
    fn the_guides_for_operating_a_server_work() {
        machines::run(&Suite::load("server"));
    }

    #[test]
    fn empty_servers_become_a_cluster_with_https_and_backups() {
        machines::run(&Suite::load("cluster"));
    }
}
