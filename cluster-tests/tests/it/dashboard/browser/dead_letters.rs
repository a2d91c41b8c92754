//! The pages of dead letters.

use cluster_tests::cluster::with_config;
use serde_json::json;

use crate::dashboard::{browser, start};

mod slow {
    use super::*;

    #[test]
    fn dead_letters_are_shown_redriven_and_purged() {
        browser::test(|browser| {
            let mut node = start(with_config("[dead_letters]\nmax_count = 2\n"));
            browser.run(&node, "dead-letters.js", json!({}));
            node.stop();
        });
    }
}
