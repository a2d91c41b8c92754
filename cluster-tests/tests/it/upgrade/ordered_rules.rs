//! Rules that the previous release stored with the annotation `ordered`, which meant nothing to it.

mod slow {
    use cluster_tests::{
        client::ActionOptions,
        feeds::{TIMEOUT, dev_options},
        node::{TestNode, program},
        wait,
    };
    use serde_json::json;

    use crate::upgrade::slow::{previous, restart_as};

    #[test]
    fn a_valid_annotation_applies_after_finalizing_and_an_invalid_one_never() {
        let Some(previous) = previous() else { return };
        let mut node = TestNode::start(previous, dev_options());
        let api = node.api();
        api.put_action("hang", "nodejs:default", r#"{"run": {"then": "hang"}}"#, ActionOptions::default());
        api.put("/triggers/t", &json!({})).expect(200);
        for (rule, value) in [("valid", "/id"), ("invalid", "by the sales team")] {
            let annotations = json!([{ "key": "ordered", "value": value }]);
            let body = json!({ "trigger": "/_/t", "action": "/_/hang", "annotations": annotations });
            api.put(&format!("/rules/{rule}"), &body).expect(200);
        }

        restart_as(&mut node, &program());
        let api = node.api();
        api.fire_trigger("t", &json!({ "id": "before" }));
        api.get("/ordering-keys").expect(400);
        node.command(&["cluster", "finalize", "--yes"]);
        api.put_rule("invalid", "t", "hang");
        api.fire_trigger("t", &json!({ "id": "after" }));

        wait::until(TIMEOUT, "both rules of both fires to run", || node.busy("hang") == 4);
        let keys = api.get("/ordering-keys").expect(200);
        assert_eq!((keys.as_array().unwrap().len(), &keys[0]["key"]), (1, &json!("after")), "{keys}");
    }
}
