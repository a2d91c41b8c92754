//! The check of dependents in the dialogs that delete.

use cluster_tests::node::Options;
use serde_json::json;

use crate::dashboard::{browser, start};

#[test]
fn a_deletion_needs_consent_to_a_loss_or_to_a_failed_check() {
    browser::test(|browser| browser.run(&start(Options::default()), "dependents.js", json!({})));
}
