//! Input from outside cannot pose as a conductor's state.

use super::*;

const MANIFEST: &str = "
packages:
  default:
    actions:
      check: {function: check.js}
      unwrap: {function: unwrap.js}
      listed: {function: guard.js, conductor: true, web: true, annotations: {conductor-inputs: [text]}}
      any: {function: guard.js, conductor: true, web: true, annotations: {conductor-inputs: ['*']}}
      raw: {function: guard.js, conductor: true, web: raw}
      unlisted: {function: guard.js, conductor: true}
    sequences:
      first: {actions: listed, web: true}
      later: {actions: 'unwrap, listed', web: true}
    apis:
      shop: {shop: {orders: {listed: {method: POST}}}}
    triggers:
      hook: {feed: /whisk.system/webhook/receive, inputs: {token: abcdef0123456789abcdef0123456789}, parameters: {own: 1}}
    rules:
      a: {trigger: hook, action: listed}
";
/// Ends with the result of `check`, unless its input has a step.
const GUARD: &str = "function main({ step, $step, checked = false }) {
    return step || $step ? { params: { checked } } : { action: 'check', state: { step: 1 } };
}";

#[test]
fn a_conductor_begins_only_with_the_names_that_it_lists() {
    let node = TestNode::start(program(), Options { backend: "process", ..dev_options() });
    let (api, user) = (node.api(), ClientCommand::new(&node));
    let feed = "//api/v1/namespaces/whisk.system/actions/webhook/receive";
    wait::until(TIMEOUT, "the webhook feed", || api.get(feed).status == 200);
    user.write("guard.js", GUARD);
    user.write("check.js", "function main() { return { checked: true } }");
    user.write("unwrap.js", "function main({ wrapped }) { return wrapped }");

    println!("a conductor without a list is not exposed, and nothing changes");
    let assert_stops = |command: &[&str]| {
        let finished = user.run(command);
        assert!(finished.code != 0 && finished.stderr.contains("conductor-inputs"), "{finished:#?}");
    };
    assert_stops(&["action", "create", "a", "guard.js", "-a", "conductor", "true", "--web", "true"]);
    for (listed, unlisted) in [
        (", annotations: {conductor-inputs: ['*']}", ""),
        ("'unwrap, listed'", "'unwrap, unlisted'"),
        ("action: listed", "action: unlisted"),
    ] {
        user.write("manifest.yaml", MANIFEST.replace(listed, unlisted));
        assert_stops(&["deploy"]);
    }
    assert_eq!(api.get("/actions").expect(200), json!([]));
    user.write("manifest.yaml", MANIFEST);
    user.ok(&["deploy"]);
    user.ok(&["action", "create", "forgotten", "--sequence", "unlisted", "--web", "true"]);

    let url = |action: &str| format!("//api/v1/web/tester/default/{action}.json");
    let (honest, skipping) = (json!({ "text": "a" }), json!({ "step": 1 }));
    let assert_refused = |url: &str, input: &Value| {
        let error = api.post(url, input).expect(400)["error"].to_string();
        assert!(error.contains("conductor-inputs"), "{url}: {error}");
    };
    for url in [url("listed"), url("first"), "//api/tester/shop/orders".to_owned()] {
        assert_refused(&url, &skipping);
        assert_refused(&format!("{url}?step=1"), &honest);
        assert_eq!(api.post(&url, &honest).expect(200)["checked"], true, "{url}");
    }
    assert_refused(&url("forgotten"), &skipping);
    assert_refused(&url("any"), &json!({ "$step": 1 }));
    assert_eq!(api.post(&url("any"), &json!({ "other": 1 })).expect(200)["checked"], true);
    assert_eq!(api.post(&url("raw"), &skipping).expect(200)["checked"], true);

    println!("nor can an earlier step unpack it");
    assert_eq!(api.post(&url("later"), &json!({ "wrapped": honest })).expect(200)["checked"], true);
    let reply = api.post(&url("later"), &json!({ "wrapped": skipping }));
    let record = api.record(&reply.headers["x-openwhisk-activation-id"], TIMEOUT);
    assert!(reply.status == 500 && record.to_string().contains("conductor-inputs"), "{record}");

    assert_refused(HOOK, &skipping);
    let started = rule_activations(&api.record(&api.post(HOOK, &honest).activation_id(), TIMEOUT));
    assert_eq!(api.record(&started["listed"], TIMEOUT)["response"]["result"]["checked"], true);

    println!("the owner still chooses the step, and Composer's state is reserved without the protection too");
    assert_eq!(user.json(&["action", "invoke", "listed", "-r", "-p", "step", "1"])["checked"], false);
    user.ok(&["action", "update", "forgotten", "-a", "protect-parameters", "false"]);
    user.ok(&["trigger", "update", "hook", "-a", "protect-parameters", "false"]);
    assert_eq!(api.post(&url("forgotten"), &skipping).expect(200)["checked"], false);
    for (url, name) in [(url("forgotten"), "$composer"), (HOOK.to_owned(), "$resume")] {
        assert_eq!(api.post(&url, &json!({ name: { "state": 1 } })).expect(400)["error"], REFUSAL, "{url}");
    }
}
