//! The texts that need no lookup. The client's end-to-end tests have the others.

use protocol::ByteSize;

use super::*;

fn explained(path: &str, text: &str) -> Option<String> {
    let client = Client::new("http://127.0.0.1:0", "a:b").unwrap();
    let request = Request { method: Method::GET, url: format!("/api/v1/namespaces/{path}"), json: None };
    explain(&client, &request, text).map(|it| format!("{}; {}", it.cause, it.remedy.unwrap_or_default()))
}

#[test]
fn the_path_says_what_is_missing() {
    for (path, expected) in [
        ("_/actions/p/a%20b", "the action 'p/a b' does not exist; see `whisp action list`"),
        ("n/actions/p/", "the package '/n/p' does not exist; see `whisp package list`"),
        ("_/activations/1/logs", "the activation '1' does not exist; see `whisp activation list`"),
        ("_/state/a%2Fb", "the key 'a/b' does not exist; see `whisp state list`"),
    ] {
        assert_eq!(explained(path, messages::RESOURCE_DOES_NOT_EXIST).as_deref(), Some(expected));
    }
    assert_eq!(explained("_/rollouts/shop", messages::RESOURCE_DOES_NOT_EXIST), None);
}

#[test]
fn texts_with_variable_parts_are_recognized() {
    let kinds = messages::runtime_not_supported("node", ["go:1.22", "nodejs:20", "nodejs:22"]);
    for (text, expected) in [
        (messages::malformed_content(kinds), "no kind 'node'; choose one of nodejs:20, nodejs:22."),
        (messages::package_not_empty(2), "`whisp action list 'a&b'`"),
        (messages::segment_too_long(300, 256), "has 300 characters"),
        (messages::instances_exceed_concurrency(30), "at most 30 instances"),
        (messages::larger_than_allowed("exec", 2, ByteSize(1)), ".whispignore"),
        (messages::runtime_deprecated("nodejs:6"), "--kind"),
        (messages::malformed_content(messages::main_missing("java:8")), "--main"),
        (messages::kind_not_allowed("go:1.22"), "may not use the kind 'go:1.22'"),
    ] {
        let message = explained("_/packages/a%26b", &text).unwrap_or_default();
        assert!(message.contains(expected), "{text}: {message}");
    }
    assert_eq!(explained("_/actions/a", "Something new."), None);
}
