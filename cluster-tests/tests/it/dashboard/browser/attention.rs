//! What the dashboard says about failures, and whether every page's controls and links can be reached.

use cluster_tests::{archive::Zip, node::Options};
use serde_json::json;

use crate::{
    apps::status::fragile_app,
    dashboard::{browser, start},
};

/// Runs `script` with the input that `fixtures.js` needs.
fn run(script: &'static str) {
    browser::test(move |browser| {
        // A zone adds a column to the table of nodes.
        let mut node = start(Options { environment: vec![("WHISP_ZONE", "west".to_owned())], ..Options::default() });
        let input = json!({
            "port": node.address().port(),
            "token": node.command(&["admin-token", "create", "browser"]).trim(),
            "app": fragile_app(),
            "archive": Zip::default().file("index.js", 0o644, "exports.main = () => ({});").code(),
        });
        browser.run(&node, script, input);
        node.stop();
    });
}

#[test]
fn a_failing_schedule_is_shown_first_and_is_paused_mended_and_run() {
    run("attention.js");
}

mod slow {
    use super::run;

    #[test]
    fn failures_of_functions_apps_and_builds_lead_to_their_cause() {
        run("failures.js");
    }

    #[test]
    fn the_search_leads_from_any_id_to_its_job_or_request() {
        run("lookup.js");
    }

    #[test]
    fn no_link_is_dead() {
        run("links.js");
    }

    #[test]
    fn no_page_or_dialog_clips_a_control() {
        run("layout.js");
    }
}
