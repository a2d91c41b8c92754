//! Images that a manifest pins by their digest.

use super::*;

#[test]
fn a_changed_digest_is_deployed() {
    let (node, user) = start(dev_options());
    for digit in ["a", "b"] {
        let image = format!("example/image:1@sha256:{}", digit.repeat(64));
        user.write("manifest.yaml", format!("packages: {{tools: {{actions: {{pinned: {{docker: '{image}'}}}}}}}}"));
        user.ok(&["deploy", "--no-check"]);
        assert_eq!(node.api().get("/actions/tools/pinned").expect(200)["exec"]["image"], image);
    }
    assert!(user.ok(&["deploy", "--no-check"]).contains("nothing to do"));
}
