//! The shell, and the pages of actions, packages and activations.

use cluster_tests::node::Options;
use serde_json::json;

use crate::dashboard::{browser, start};

const PRICES: &str = "[usage]\nprice_per_gb_second = 0.5\ncurrency = \"USD\"\n";

#[test]
fn an_action_is_created_edited_invoked_traced_and_deleted() {
    browser::test(|browser| {
        let mut node = start(Options { config: PRICES.to_owned(), ..Options::default() });
        browser.run(&node, "actions.js", json!({ "apiUrl": format!("http://{}", node.address()) }));
        node.stop();
    });
}

#[test]
fn calls_without_records_are_counted_and_a_spike_leads_to_its_calls_and_logs() {
    browser::test(|browser| {
        let config = "[activations]\nstore_blocking_result_level = 'STORE_FAILURES_NOT_APPLICATION_ERRORS'\n";
        let mut node = start(Options { config: config.to_owned(), ..Options::default() });
        browser.run(&node, "counts.js", json!({ "port": node.address().port() }));
        node.stop();
    });
}

mod slow {
    use super::*;

    #[test]
    fn credentials_are_checked_kept_per_tab_and_dropped() {
        browser::test(|browser| {
            let mut node = start(Options::default());
            let token = node.command(&["admin-token", "create", "browser"]);
            browser.run(
                &node,
                "session.js",
                json!({ "token": token.trim(), "otherKey": node.create_user("neighbor") }),
            );
            node.stop();
        });
    }

    #[test]
    fn sequences_archives_and_bindings_are_handled() {
        browser::test(|browser| {
            let mut node = start(Options::default());
            browser.run(&node, "kinds.js", json!({}));
            node.stop();
        });
    }

    #[test]
    fn versions_are_compared_split_and_rolled_back() {
        browser::test(|browser| {
            let mut node = start(Options::default());
            browser.run(&node, "versions.js", json!({}));
            node.stop();
        });
    }

    #[test]
    fn the_keyboard_alone_is_enough() {
        browser::test(|browser| {
            let mut node = start(Options::default());
            browser.run(&node, "keyboard.js", json!({}));
            node.stop();
        });
    }

    #[test]
    fn pages_are_accessible_in_both_themes_and_fit_a_phone() {
        browser::test(|browser| {
            let mut node = start(Options { config: PRICES.to_owned(), ..Options::default() });
            let token = node.command(&["admin-token", "create", "browser"]);
            browser.run(&node, "appearance.js", json!({ "token": token.trim() }));
            node.stop();
        });
    }

    #[test]
    fn ten_thousand_actions_and_long_logs_keep_the_page_small() {
        browser::test(|browser| {
            let mut node = start(Options::default());
            browser.run(&node, "large.js", json!({}));
            node.stop();
        });
    }

    #[test]
    fn an_executable_is_uploaded_and_its_logs_are_colored() {
        browser::test(|browser| {
            let mut node = start(Options::default());
            browser.run(&node, "executables.js", json!({}));
            node.stop();
        });
    }
}
