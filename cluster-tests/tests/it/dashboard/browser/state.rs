//! The pages of the key-value store.

use cluster_tests::cluster::with_config;
use serde_json::json;

use crate::dashboard::{browser, start};
use crate::upgrade::fixture::Fixture;

mod slow {
    use super::*;

    #[test]
    fn state_is_browsed_and_edited_without_losing_bytes_expiry_or_changes() {
        browser::test(|browser| {
            browser.run(&start(with_config("state.max_size = '1MB'")), "state.js", json!({}));

            let mut older = Fixture::of_level(2).start_on_data_dir();
            // A graceful stop would wait for the fixture's gated work.
            older.kill();
            older.set_environment(vec![("WHISP_DASHBOARD_ADDR", "127.0.0.1:0".into())]);
            older.start_again();
            browser.run(&older, "state.js", json!({ "isBelowLevel3": true }));
        });
    }
}
