//! The pages of maps.

use cluster_tests::cluster::with_config;
use serde_json::json;

use crate::dashboard::{browser, start};

mod slow {
    use super::*;

    #[test]
    fn a_map_is_shown_cancelled_rerun_and_deleted() {
        browser::test(|browser| {
            let mut node = start(with_config(""));
            browser.run(&node, "maps.js", json!({}));
            node.stop();
        });
    }
}
