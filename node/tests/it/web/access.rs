//! Which web requests reach an action, and who is charged for them.

use serde_json::{Value, json};
use whisp_entities::auth::LimitsUpdate;

use super::{JSON_TYPE, MISSING, Site, activation_id, entries, has_cors, returns};
use crate::{client::Answer, node, set_limits, user};

const UNAUTHENTICATED: &str = "Authentication is possible but has failed or not yet been provided.";
const METHODS: &str = "OPTIONS, GET, DELETE, POST, PUT, HEAD, PATCH";

#[track_caller]
fn refused_without_cors(answer: &Answer, status: u16, text: &str) {
    answer.refused(status, text);
    assert!(!has_cors(answer) && activation_id(answer).is_none(), "{answer:?}");
}

fn annotation<'a>(record: &'a Value, key: &str) -> &'a Value {
    let annotations = record["annotations"].as_array().unwrap();
    &annotations.iter().find(|entry| entry["key"] == key).unwrap_or_else(|| panic!("no {key} in {record}"))["value"]
}

#[test]
fn whatever_is_not_exported_is_the_same_404() {
    let site = Site::new("web-missing");
    site.export("off", json!({"web-export": false}));
    site.export("text", json!({"web-export": "true"}));
    site.owner.put("packages/p", &json!({"annotations": entries(json!({"web-export": true}))})).ok();
    site.owner.action("p/plain", &json!({"exec": {"kind": "nodejs:20", "code": ""}}));
    assert_eq!(site.get("default/echo.json").status, 200);
    for path in ["default/off", "default/text", "p/plain", "default/none", "none/echo", "default/p", "echo/echo"] {
        refused_without_cors(&site.get(path), 404, MISSING);
        refused_without_cors(&site.send("OPTIONS", path, &[], None), 404, MISSING);
    }
    refused_without_cors(&site.get("default/echo.xyz"), 404, MISSING);
    for namespace in ["web-nobody", "_"] {
        refused_without_cors(&site.owner.get(&format!("/api/v1/web/{namespace}/default/echo.json")), 404, MISSING);
    }
    for path in ["", "default", "default/", "default/$", "default/%zz"] {
        refused_without_cors(&site.get(path), 404, "The requested resource could not be found.");
    }
    let trace = site.send("TRACE", "default/echo", &[], None);
    refused_without_cors(&trace, 405, &format!("HTTP method not allowed, supported methods: {METHODS}"));
    assert_eq!(trace.header("allow").as_deref(), Some(METHODS));
}

#[test]
fn withdrawing_the_export_or_blocking_the_owner_takes_effect_at_once() {
    let (site, node) = (Site::new("web-blocked"), node());
    let block = |blocked| node.runtime.block_on(node.users.set_blocked("web-blocked", blocked)).unwrap();
    site.get("default/echo.json").ok();
    block(true);
    site.get("default/echo.json").refused(404, MISSING);
    block(false);
    site.get("default/echo.json").ok();
    site.export("echo", json!({"web-export": false}));
    site.get("default/echo.json").refused(404, MISSING);
}

#[test]
fn a_valid_key_names_the_caller_and_an_invalid_one_is_ignored() {
    let (site, caller) = (Site::new("web-user"), user("web-user-caller"));
    site.export("keyed", json!({"require-whisk-auth": true}));
    let answer = caller.get(&site.url("default/echo.json"));
    let record = site.owner.record(&activation_id(&answer).unwrap());
    let arguments = answer.ok();
    assert_eq!(arguments["__ow_user"], "web-user-caller");
    assert_eq!(arguments["__ow_headers"].get("authorization"), None, "the action has got its caller's key");
    assert_eq!((&record["namespace"], &record["subject"]), (&json!("web-user"), &json!("web-user")));
    assert_eq!(caller.get(&site.url("default/keyed.json")).ok()["__ow_user"], "web-user-caller");

    for headers in [&[][..], &[("Authorization", "Basic dXVpZDprZXk=")], &[("Authorization", "Bearer x")]] {
        let arguments = site.send("GET", "default/echo.json", headers, None).ok();
        assert_eq!(arguments.get("__ow_user"), None);
        assert_eq!(arguments["__ow_headers"]["authorization"].as_str(), headers.first().map(|header| header.1));
        let refused = site.send("GET", "default/keyed.json", headers, None);
        refused.refused(401, UNAUTHENTICATED);
        assert!(has_cors(&refused) && refused.header("www-authenticate").is_none(), "{refused:?}");
    }
}

#[test]
fn a_secret_must_match_exactly() {
    let site = Site::new("web-secret");
    let with = |secret| site.send("GET", "default/a.json", &[("X-Require-Whisk-Auth", secret)], None);
    for (required, right, wrong) in [
        (json!("s3\"cret"), Some("s3\"cret"), ["s3\"cre", "S3\"CRET", ""]),
        (json!(9007199254740993_u64), Some("9007199254740993"), ["9007199254740992", "09007199254740993", ""]),
        (json!(null), None, ["null", "false", ""]),
        (json!(["a"]), None, ["a", "[\"a\"]", ""]),
    ] {
        site.export("a", json!({"require-whisk-auth": required}));
        wrong.into_iter().for_each(|secret| with(secret).refused(401, UNAUTHENTICATED));
        site.owner.get(&site.url("default/a.json")).refused(401, UNAUTHENTICATED);
        assert!(right.is_none_or(|secret| !with(secret).ok().to_string().contains("whisk-auth")), "{required}");
    }
    site.export("a", json!({"require-whisk-auth": false}));
    site.get("default/a.json").ok();
}

#[test]
fn preflights_are_answered_without_the_action() {
    let site = Site::new("web-cors");
    site.export("keyed", json!({"require-whisk-auth": true}));
    let default = "Authorization, Origin, X-Requested-With, Content-Type, Accept, User-Agent";
    for (method, path, status) in [("OPTIONS", "default/keyed", 200), ("PATCH", "default/echo", 204)] {
        for (headers, allowed) in [(&[][..], default), (&[("Access-Control-Request-Headers", "x-a, x-b")], "x-a, x-b")]
        {
            let answer = site.send(method, path, headers, None);
            assert_eq!((answer.status, answer.body.as_str()), (status, ""));
            assert_eq!(activation_id(&answer).is_some(), method != "OPTIONS");
            assert_eq!(answer.header("access-control-allow-origin").as_deref(), Some("*"));
            assert_eq!(answer.header("access-control-allow-methods").as_deref(), Some(METHODS));
            assert_eq!(answer.header("access-control-allow-headers").as_deref(), Some(allowed));
        }
    }
}

#[test]
fn custom_options_without_credentials_carry_only_headers() {
    let site = Site::new("web-options");
    let result = json!({"headers": {"Access-Control-Allow-Origin": "mine", "Set-Cookie": "a=1"}, "body": "hi"});
    site.export_with("a", json!({"web-custom-options": true, "require-whisk-auth": true}), result);
    let options = site.send("OPTIONS", "default/a", &[], None);
    assert_eq!(options.header("access-control-allow-origin").as_deref(), Some("mine"));
    assert_eq!((options.header("access-control-allow-methods"), options.header("set-cookie")), (None, None));
    assert_eq!((options.status, options.body.as_str()), (200, ""));
    let with_input = site.send("OPTIONS", "default/a.json?query=1", &[JSON_TYPE], Some(br#"{"member": 1}"#));
    let record = site.owner.record(&activation_id(&with_input).unwrap());
    let arguments = &record["response"]["result"];
    assert_eq!((with_input.body.as_str(), &arguments["__ow_method"]), ("", &json!("options")));
    assert_eq!((arguments.get("query"), arguments.get("member")), (None, None));
    assert_eq!(site.owner.send("OPTIONS", &site.url("default/a.json?query=1"), &[], None).ok()["query"], "1");
    refused_without_cors(&site.get("default/a"), 401, UNAUTHENTICATED);
    assert!(!has_cors(&site.owner.get(&site.url("default/a.json"))));
}

#[test]
fn a_binding_serves_its_providers_exported_actions_while_it_may_read_them() {
    let (provider, site) = (Site::new("web-provider"), Site::new("web-binder"));
    let publish = |publish: bool| provider.owner.put("packages/p?overwrite=true", &json!({"publish": publish})).ok();
    publish(true);
    provider.export("p/a", json!({}));
    provider.export("p/hidden", json!({"web-export": false}));
    for (binding, exported) in [("on", true), ("off", false)] {
        let annotations = entries(json!({"web-export": exported}));
        let body = json!({"binding": {"namespace": "web-provider", "name": "p"}, "annotations": annotations});
        site.owner.put(&format!("packages/{binding}"), &body).ok();
    }
    site.get("on/hidden.json").refused(404, MISSING);
    let record = site.owner.record(&activation_id(&site.get("off/a.json")).unwrap());
    assert_eq!(record["namespace"], "web-binder");
    assert_eq!(annotation(&record, "binding"), "web-binder/off");
    assert_eq!(annotation(&record, "path"), "web-provider/p/a");

    publish(false);
    provider.get("p/a.json").ok();
    let forbidden = "The supplied authentication is not authorized to access 'web-provider/p/a'.";
    refused_without_cors(&site.get("on/a.json"), 403, forbidden);
    site.get("on/hidden.json").refused(404, MISSING);
    site.get("on/none.json").refused(404, MISSING);
    provider.owner.delete("packages/p?force=true").ok();
    site.get("on/a.json").refused(404, MISSING);
}

#[test]
fn sequences_and_conductors_can_be_exported() {
    let site = Site::new("web-sequence");
    site.export_with("first", json!({"web-export": false}), json!({"statusCode": 201}));
    site.export_with("second", json!({"web-export": false}), json!({"headers": {"x-step": 2}}));
    let exec = json!({"kind": "sequence", "components": ["/_/first", "/_/second"]});
    site.owner.action("both", &json!({"exec": exec, "annotations": entries(json!({"web-export": true}))}));
    let answer = site.get("default/both?body=hi");
    assert_eq!((answer.status, answer.header("x-step").as_deref(), answer.body.as_str()), (201, Some("2"), "hi"));
    let record = site.owner.record(&activation_id(&answer).unwrap());
    assert_eq!((&record["name"], record["logs"].as_array().unwrap().len()), (&json!("both"), 2));
    site.get("default/first").refused(404, MISSING);

    // A conductor that names no next action returns its `params`.
    site.export_with("conductor", json!({"conductor": true}), json!({"params": {"body": "done"}}));
    let answer = site.get("default/conductor");
    assert_eq!(annotation(&site.owner.record(&activation_id(&answer).unwrap()), "conductor"), true);
    assert_eq!(answer.ok_text(), "done");
}

#[test]
fn the_owner_is_throttled_and_the_caller_is_not() {
    let (site, other) = (Site::new("web-throttled"), Site::new("web-unthrottled"));
    set_limits("web-throttled", &LimitsUpdate { invocations_per_minute: Some(0), ..LimitsUpdate::default() });
    for method in ["GET", "OPTIONS"] {
        let answer = other.owner.send(method, &site.url("default/echo.json"), &[], None);
        assert!(answer.status == 429 && has_cors(&answer), "{answer:?}");
        assert!(answer.body.contains("Too many requests in the last minute (count: "), "{answer:?}");
    }
    site.get("default/none").refused(404, MISSING);
    site.owner.get(&other.url("default/echo.json")).ok();
}

#[test]
fn refused_requests_do_not_keep_a_concurrency_permit() {
    let site = Site::new("web-permits");
    site.export("keyed", json!({"require-whisk-auth": true}));
    set_limits("web-permits", &LimitsUpdate { concurrent_invocations: Some(1), ..LimitsUpdate::default() });
    for _ in 0..3 {
        assert_eq!(site.send("OPTIONS", "default/echo", &[], None).status, 200);
        assert_eq!(site.get("default/keyed").status, 401);
        assert_eq!(site.post("default/echo", JSON_TYPE.1, b"{").status, 400);
        site.get("default/echo.json").ok();
    }
}

#[test]
fn the_owners_payload_limit_applies_before_authentication() {
    let site = Site::new("web-size");
    site.export("keyed", json!({"require-whisk-auth": true}));
    set_limits("web-size", &LimitsUpdate { max_payload_size: Some("1 KB".into()), ..LimitsUpdate::default() });
    // The limit applies to results too, so this one must not echo the body.
    site.post("default/echo.json", JSON_TYPE.1, format!("{:1024}", returns(json!({}))).as_bytes()).ok();
    let too_large = |answer: Answer| {
        answer.refused(413, &crate::bounds::too_large("Request", 1025, 1024));
        assert!(has_cors(&answer) && activation_id(&answer).is_none(), "{answer:?}");
    };
    too_large(site.post("default/keyed.json", "text/plain", &[b'x'; 1025]));
    let head = site.visitor.head("POST", &site.url("default/echo.json"), &[("Transfer-Encoding", "chunked")]);
    let chunked = format!("{head}\r\n401\r\n{}\r\n0\r\n\r\n", "x".repeat(1025));
    too_large(site.visitor.exchange(chunked.as_bytes()));
}
