//! Stored state in usage reports. The tests of package `whisp` cover activations and prices.

use cluster_tests::{client::Api, cluster::Cluster, node::program};
use serde_json::{Value, json};

use crate::state::at;

const CSV_HEADER: &str = "namespace,activations,failures,cold_starts,duration_ms,billed_ms,gb_seconds,cost";

#[test]
fn reports_show_stored_state() {
    let cluster = Cluster::start(program(), 3);
    let first = &cluster.nodes[0];
    let [former, emptied] = ["former", "emptied"].map(|name| Api::new(first.address(), &first.create_user(name)));
    for (api, key) in [(&first.api(), "a"), (&first.api(), "bb"), (&former, "c"), (&emptied, "d")] {
        api.put(&at(key), &json!(100)).expect(200);
    }
    emptied.delete(&at("d")).expect(204);
    assert_eq!(emptied.get("/usage").expect(200)["state"], json!([]));
    first.command(&["user", "delete", "former"]);

    // A key counts 64 bytes besides its name and value.
    let own = json!({ "namespace": "tester", "keys": 2, "bytes": 137 });
    for node in &cluster.nodes {
        let report: Value = serde_json::from_str(&node.command(&["usage", "--json"])).unwrap();
        assert_eq!(report["state"], json!([{ "namespace": "former", "keys": 1, "bytes": 68 }, own]));
        assert_eq!(node.api().get("/usage").expect(200)["state"], json!([own]));
    }
    let table = first.command(&["usage", "tester"]);
    assert!(table.ends_with("NAMESPACE  STATE KEYS  STATE BYTES\ntester              2          137"), "{table}");
    assert_eq!(first.command(&["usage", "--csv", "--by", "namespace"]), CSV_HEADER);
}
