//! The causes of failures and the end of functions that run under `launch-exec` (P18).

use cluster_tests::client::annotation;

use super::*;
use crate::lifecycle::idle_log;

impl Developer {
    /// The action `a` fails as `how` asks, and prints `pool closed` when it is stopped.
    pub(super) fn assert_lifecycle(&self, kind: &str, main: Option<&str>, code: &str, failures: &[(&str, &str)]) {
        self.put(kind, main, code).expect(200);
        for (how, expected) in failures {
            let record = self.api.invoke_to_record("a", &json!({ "how": how }));
            let cause = annotation(&record, "errorCause").unwrap_or(&record["response"]["result"]["error"]);
            assert!(cause.as_str().unwrap().contains(expected), "{record:#}");
        }
        self.api.invoke("a", &json!({ "how": "close" })).expect(200);
        self.api.delete("/actions/a").expect(200);
        idle_log(&self.api, "a", "pool closed");
    }
}

const PHP: &str = r#"<?php
function main(array $args): array {
    if ($args['how'] === 'nested') throw new LogicException(str_repeat('é', 2000), 0, new Exception('refused'));
    if ($args['how'] === 'fatal') eval('function main() {}');
    if ($args['how'] === 'nan') return ['mean' => NAN];
    register_shutdown_function(function () { echo "pool closed\n"; });
    return [];
}"#;

#[test]
fn php() {
    let Some(developer) = Developer::with("php") else { return };
    let failures = [
        ("nested", "é… (index.php, line 3); caused by Exception: refused (index.php, line 3)"),
        ("fatal", "code 255: PHP Fatal error:  Cannot redeclare"),
        ("nan", "JsonException: Inf and NaN cannot be JSON encoded"),
    ];
    developer.assert_lifecycle("php:default", None, PHP, &failures);
}
