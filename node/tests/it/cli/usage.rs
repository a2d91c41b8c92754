//! `whisp usage`.

use std::{
    io::Write,
    time::{Duration, Instant},
};

use serde_json::Value;

use super::{GUEST, node::Node, request, told};

#[test]
fn usage_is_priced_and_printed_as_a_table_json_and_csv() {
    let mut config = tempfile::NamedTempFile::new().unwrap();
    write!(config, "[usage]\nprice_per_gb_second = 2\nprice_per_million_activations = 3\ncurrency = 'EUR'").unwrap();
    let node = Node::start(&["--dev", "--config", config.path().to_str().unwrap()]);
    let address = node.status()["api_addr"].as_str().unwrap().to_owned();
    let action = r#"{"exec": {"kind": "nodejs:20", "code": "echo"}}"#;
    assert_eq!(request(&address, "PUT /api/v1/namespaces/_/actions/a", GUEST, "t", action).0, 200);
    let (_, record) = request(&address, "POST /api/v1/namespaces/_/actions/a?blocking=true", GUEST, "t", "{}");
    let day = jiff::Timestamp::from_millisecond(record["start"].as_i64().unwrap()).unwrap().strftime("%F").to_string();
    let usage = |more: &[&str]| told(&node.ask(&[&["usage", "--from", &day], more].concat()));

    let deadline = Instant::now() + Duration::from_secs(60);
    let report = loop {
        let report: Value = serde_json::from_str(&usage(&["--json"]).1).unwrap();
        if report["total"]["activations"] == 1 {
            break report;
        }
        assert!(Instant::now() < deadline, "{report}");
    };
    let gb_seconds = record["duration"].as_u64().unwrap().div_ceil(100).max(1) as f64 * 0.025;
    assert!((report["rows"][0]["cost"].as_f64().unwrap() - (gb_seconds * 2.0 + 0.000_003)).abs() < 1e-9, "{report}");

    let (_, csv, _) = usage(&["--csv"]);
    assert!(csv.lines().nth(1).unwrap().starts_with(&format!("{day},guest,guest/a,1,0,1,")), "{csv}");
    let (_, table, _) = usage(&["guest", "--by", "action"]);
    let first_words: Vec<_> = table.lines().take(3).map(|line| line.split(' ').next().unwrap()).collect();
    assert_eq!(first_words, ["ACTION", "guest/a", "total"], "{table}");
    assert!(table.ends_with("(UTC); cost in EUR"), "{table}");
    assert_eq!(usage(&["nobody", "--csv"]).1.lines().count(), 1);
    let wrong = "whisp: `to` must be a date such as 2026-01-31, not \"soon\"";
    assert_eq!(usage(&["--to", "soon"]), (1, String::new(), wrong.to_owned()));
}
