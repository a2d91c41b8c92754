//! The pages of apps and of logs.

use cluster_tests::{apps, client::ActionOptions, client_command::ClientCommand, node::Options, rollouts};
use serde_json::json;

use crate::apps::{
    logs::logging_app,
    status::{fragile_app, set_password},
};
use crate::dashboard::{browser, start};

mod slow {
    use super::*;

    #[test]
    fn an_app_is_operated_and_seen_to_fail() {
        browser::test(|browser| {
            let mut node = start(Options::default());
            let (api, user) = (node.api(), ClientCommand::new(&node));
            set_password(&api, "correct");
            api.put("/actions/shop?rollout=true&commit=0123456789abcdef-dirty", &fragile_app()).expect(200);
            assert_eq!(rollouts::outcome(&api, "shop")["state"], "succeeded");
            api.put("/hosts/shop", &json!({ "action": "shop" })).expect(200);
            user.ok(&["app", "scale", "shop", "mail=1"]);
            user.ok(&["app", "run", "shop", "--", "echo", "migrating"]);
            user.ok(&["app", "schedule", "set", "shop", "report", "--cron", "0 3 29 2 *", "--", "true"]);
            browser.run(&node, "app-status.js", json!({ "port": node.address().port() }));
            node.stop();
        });
    }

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
