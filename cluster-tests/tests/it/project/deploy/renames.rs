//! A rename does not make a job run twice.

use cluster_tests::feeds::dev_options;

use super::edit;
use crate::project::{snapshot, start};

const MANIFEST: &str = "project:
  name: shop
  packages:
    shop:
      actions:
        bill: {code: 'main()', runtime: nodejs, schedule: '@yearly'}
        ship: {code: 'main()', runtime: nodejs}
      triggers: {paid: {}}
      rules:
        before: {trigger: paid, action: ship}
";

#[test]
fn a_renamed_rule_or_scheduled_function_needs_a_prune() {
    let (node, user) = start(dev_options());
    let api = node.api();
    user.write("manifest.yaml", MANIFEST);
    user.ok(&["deploy"]);
    for (old, new, rule) in [("before", "after", "rule before"), ("bill", "charge", "rule shop.bill.schedule-rule")] {
        edit(&user, old, new);
        let unchanged = snapshot(&api);
        let refused = user.run(&["deploy"]);
        assert!(
            refused.code == 1 && refused.stderr.contains(rule) && refused.stderr.contains("--prune"),
            "{refused:#?}"
        );
        assert_eq!(snapshot(&api), unchanged);
        user.ok(&["deploy", "--prune"]);
    }

    println!("a disabled rule runs nothing");
    user.ok(&["rule", "disable", "after"]);
    edit(&user, "after", "later");
    user.ok(&["deploy"]);
}
