//! The keys of delayed calls and the annotation `key-rate` are refused until the cluster reaches level 8.

use super::*;

#[test]
fn delay_keys_and_key_rates_need_a_finalized_cluster() {
    let node = Fixture::of_level(7).opened_with(with_config(fixture::CONFIG)).start_on_data_dir();
    let api = node.api();
    api.put_action("limited", "nodejs:20", "echo", ActionOptions::default());
    let rate = json!({ "annotations": [{ "key": "key-rate", "value": "5/s" }] });
    let replies = || {
        [
            api.put("/actions/limited?overwrite=true", &rate),
            api.post("/delayed-calls/limited?delay=1h&key=k", &json!({})),
            api.delete("/delayed-calls/limited?key=k"),
        ]
    };
    for reply in replies() {
        let refusal = reply.expect(400);
        assert!(refusal["error"].to_string().contains("whisp cluster finalize"), "{refusal}");
    }
    finalize(&node);
    assert_eq!(replies().map(|reply| reply.status), [200, 202, 200]);
}
