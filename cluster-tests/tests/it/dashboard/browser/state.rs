//! The pages of the key-value store.

use cluster_tests::cluster::with_config;
use serde_json::json;

use crate::dashboard::{browser, start};

mod slow {
    use super::*;

    #[test]
    fn state_is_browsed_and_edited_without_losing_bytes_expiry_or_changes() {
        browser::test(|browser| {
            browser.run(&start(with_config("state.max_size = '1MB'")), "state.js", json!({}));
        });
    }
}
