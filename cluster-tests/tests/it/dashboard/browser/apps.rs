//! The pages of apps and of logs.

use cluster_tests::{apps, client::ActionOptions, node::Options};
use serde_json::json;

use crate::apps::logs::logging_app;
use crate::dashboard::{browser, start};

mod slow {
    use super::*;

    #[test]
    fn an_app_is_observed_changed_and_deleted() {
        browser::test(|browser| {
            let mut node = start(Options::default());
            let (api, mut app) = (node.api(), logging_app());
            app["annotations"].as_array_mut().unwrap().push(json!({ "key": "keep-versions", "value": 3 }));
            (0..2).for_each(|_| apps::deploy(&api, "shop", &app));
            let job = "function main({ wait }) {
            console.log('the <i>job</i> began');
            return new Promise((resolve) => setTimeout(resolve, wait, {}));
        }";
            api.put_action("job", "nodejs:default", job, ActionOptions::default());
            browser.run(&node, "apps.js", json!({ "port": node.address().port() }));
            node.stop();
        });
    }
}
