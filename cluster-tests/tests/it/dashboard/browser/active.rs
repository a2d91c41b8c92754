//! The pages of queued and running activations and of ordering keys.

use cluster_tests::cluster::with_config;
use serde_json::json;

use crate::dashboard::{browser, start};
use crate::flows::fixture::{SMALL, Steps};

mod slow {
    use super::*;

    #[test]
    fn an_ordered_rule_is_created_and_its_stuck_key_is_released() {
        browser::test(|browser| {
            let mut node = start(with_config("[activations]\nbacklog = 20\n"));
            browser.run(&node, "ordering.js", json!({}));
            node.stop();
        });
    }

    #[test]
    fn a_running_sequence_is_listed_and_cancelled() {
        browser::test(|browser| {
            let mut node = start(with_config(""));
            let (api, steps) = (node.api(), Steps::new());
            steps.put_held(&api, "held", SMALL);
            api.put_sequence("chain", &["held", "held"]);
            let id = api.fire("chain", &json!({}));
            steps.wait_for_starts("held", 1);
            browser.run(&node, "active.js", json!({ "id": id }));
            steps.release("held");
            node.stop();
        });
    }
}
