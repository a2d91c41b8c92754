//! The pages of secrets, parameters, keys and the audit trail, and all pages with a low role.

use cluster_tests::{apps, node::Options};
use serde_json::json;

use crate::apps::logs::logging_app;
use crate::dashboard::{browser, client, start};

const ENCRYPTION: &str =
    "[parameter_storage]\ncurrent = \"aes-128\"\nkeys = { aes-128 = \"MDEyMzQ1Njc4OWFiY2RlZg==\" }\n";

mod slow {
    use super::*;

    #[test]
    fn no_page_misleads_a_viewer_or_an_invoker() {
        browser::test(|browser| {
            let mut node = start(Options::default());
            apps::deploy(&node.api(), "site", &logging_app());
            browser.run(&node, "roles.js", json!({}));
            node.stop();
        });
    }

    #[test]
    fn secrets_parameters_and_keys_are_edited_and_audited() {
        browser::test(|browser| {
            let mut node = start(Options { config: ENCRYPTION.to_owned(), ..Options::default() });
            let api = node.api();
            apps::deploy(&api, "site", &logging_app());
            let token = node.command(&["admin-token", "create", "auditor"]);
            browser.run(&node, "team.js", json!({ "token": token.trim() }));

            // The editor's query parameters reveal nothing to a viewer or another namespace, and create nothing.
            let viewer = api.post("/keys", &json!({ "name": "v", "role": "viewer" })).expect(200);
            let viewer = client(&node, viewer["key"].as_str().unwrap());
            let neighbor = client(&node, &node.create_user("neighbor"));
            for path in ["actions/shop/show", "packages/shop"] {
                let route = format!("//api/v1/namespaces/tester/{path}");
                neighbor.get(&route).expect(200);
                let route = format!("{route}?inherited=false");
                neighbor.get(&route).expect(403);
                assert_eq!(viewer.get(&route).expect(200)["parameters"][0]["value"], "(hidden)");
            }
            for collection in ["actions", "packages", "triggers"] {
                api.put(&format!("/{collection}/gone?overwrite=true&ifMatch=0.0.1@1"), &json!({})).expect(409);
                api.put(&format!("/{collection}/gone?overwrite=true&ifMatch="), &json!({})).expect(400);
            }
            node.stop();
        });
    }
}
