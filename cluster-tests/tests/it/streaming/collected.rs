//! Callers that cannot take a stream get the body as part of the result.

use super::*;

#[test]
fn other_callers_get_the_whole_body_up_to_the_result_limit() {
    let node = start();
    let api = node.api();
    for (name, kind) in [("nodejs", NODEJS), ("python", PYTHON)] {
        let viewer = Viewer::new(&node, name, kind, 300_000);
        let words = json!({ "mode": "words" });
        for id in [api.invoke(name, &words).activation_id(), api.fire(name, &words)] {
            assert_eq!(viewer.record(&id, "success", "completed")["response"]["result"]["body"], "one two");
        }
        let web = |extension: &str| api.get(&format!("//api/v1/web/tester/default/{name}.{extension}?mode=words"));
        assert_eq!(web("json").expect(200)["body"], "one two");
        assert_eq!(web("text").text, "one two");

        // A binary type is collected in base64, which the web sequence decodes again.
        let exec = json!({ "kind": "sequence", "components": [format!("/_/{name}")] });
        let sequence = json!({ "exec": exec, "annotations": [{ "key": "web-export", "value": true }] });
        api.put("/actions/steps?overwrite=true", &sequence).expect(200);
        assert_eq!(api.get("//api/v1/web/tester/default/steps?mode=words&type=image/png").text, "one two");

        let endless = api.invoke(name, &json!({ "mode": "blocks", "count": "1000000" })).activation_id();
        let record = viewer.record(&endless, "application error", "failed");
        assert!(record["response"]["result"]["error"].to_string().contains("limit of 1048576 bytes"), "{record}");
        assert!(produced(&record) < MAX_QUEUED, "{record}");

        let failed = api.invoke(name, &json!({ "mode": "fail" })).expect(502);
        assert!(failed["response"]["result"]["error"].to_string().contains("it failed"), "{failed}");
    }

    let code = "const main = () => ({ error: 'refused', body: (function* () { for (;;) yield 'x' })() })";
    api.put_action("refusing", NODEJS, code, ActionOptions::default());
    assert_eq!(api.invoke("refusing", &json!({})).expect(502)["response"]["result"], json!({ "error": "refused" }));
}
