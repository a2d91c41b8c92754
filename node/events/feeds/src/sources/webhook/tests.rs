//! The signed examples are the test vectors in GitHub's and Slack's documentation, and the output of the npm
//! packages `standardwebhooks` and `stripe` for our own secrets and bodies.

use hmac::{Hmac, Mac};
use proptest::prelude::*;
use protocol::FullyQualifiedName;
use sha2::Sha256;

use super::*;
use crate::source::MAX_PAYLOAD;

const JSON: (&str, &str) = ("content-type", "application/json");
const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");
const MULTIPART: (&str, &str) = ("content-type", "multipart/form-data; boundary=\"--b;1\"");
const NOW_SECONDS: u64 = 1_531_420_618;
const EVENT: &str = r#"{"id": "evt_1", "n": 1.10}"#;
const SLACK_SECRET: &str = "8f742231b10e8888abcd99yyyzzz85a5";

fn configure(current: Option<&Feed>, parameters: Value) -> Result<Feed, String> {
    let trigger = FullyQualifiedName::parse("/ada@example.com/new order").unwrap();
    let config = Webhook.configure(&Request {
        action: "webhook/receive",
        trigger: &trigger,
        id: "id",
        parameters: parameters.as_object().unwrap(),
        current: current.map(|feed| &feed.config),
        public_url: "",
        now_ms: 0,
    });
    config.map(|config| Feed { trigger, id: "id".into(), config }).map_err(|Invalid(text)| text)
}

fn endpoint(parameters: Value) -> Endpoint {
    Endpoint::of(&configure(None, parameters).unwrap().config).unwrap()
}

fn headers(pairs: &[(&str, &str)]) -> Headers {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn receive(endpoint: &Endpoint, pairs: &[(&str, &str)], body: impl AsRef<[u8]>) -> Result<Received, Rejection> {
    endpoint.receive(&headers(pairs), "", body.as_ref(), NOW_SECONDS * 1000)
}

/// The payload without its headers, and the delivery id.
fn event(received: Result<Received, Rejection>) -> (Value, Option<String>) {
    let Ok(Received::Event { payload, delivery_id, .. }) = received else { panic!("{received:?}") };
    let mut payload: Parameters = payload.read().unwrap();
    payload.remove("__ow_headers").unwrap();
    (payload.into(), delivery_id)
}

fn sign(secret: &str, text: &str) -> String {
    hex::encode(Hmac::<Sha256>::new_from_slice(secret.as_bytes()).unwrap().chain_update(text).finalize().into_bytes())
}

fn multipart(parts: &[(&str, &str)]) -> String {
    let part = |(parameters, content): &(&str, &str)| {
        format!("----b;1\r\nContent-Disposition: form-data; {parameters}\r\n\r\n{content}\r\n")
    };
    parts.iter().map(part).collect::<String>() + "----b;1--\r\n"
}

#[test]
fn update_keeps_the_url_and_read_hides_the_secret() {
    let feed = configure(None, json!({ "signature": "GitHub", "secret": "hush" })).unwrap();
    let token = Endpoint::of(&feed.config).unwrap().token;
    assert!(token.len() == 32 && token != endpoint(json!({})).token);
    let changes = json!({ "redirect": "https://example.com/danke schön", "headers": "X-Event, x-id" });
    let feed = configure(Some(&feed), changes).unwrap();
    let expected = json!({
        "url": format!("https://whisp.test/api/v1/hooks/ada%40example.com/new%20order/{token}"),
        "triggerName": "/ada@example.com/new order", "signature": "github", "headers": ["x-event", "x-id"],
        "redirect": "https://example.com/danke%20sch%C3%B6n",
    });
    assert_eq!(Value::from(Webhook.describe(&feed, "https://whisp.test")), expected);
    assert_eq!(Webhook.secrets(&feed.config), ["hush", &token]);

    let chosen = "a".repeat(32);
    let feed = configure(Some(&feed), json!({ "signature": "none", "redirect": "", "token": chosen })).unwrap();
    let stored = json!({ "token": chosen, "signature": null, "redirect": null, "headers": ["x-event", "x-id"] });
    assert_eq!(feed.config, json!({ "endpoint": stored }));
    let endpoint = Endpoint::of(&feed.config).unwrap();
    assert!(endpoint.has_token(&chosen) && ![&token, &chosen[1..], ""].iter().any(|other| endpoint.has_token(other)));
}

#[test]
fn wrong_parameters_are_named() {
    for (parameters, expected) in [
        (json!({ "signature": "paypal" }), "must be 'none', 'github', 'slack', 'standard' or 'stripe'"),
        (json!({ "signature": "standard", "secret": "whpk_YQ==" }), "public keys are not supported"),
        (json!({ "signature": "standard", "secret": "whsec_" }), "whsec_ followed by Base64"),
        (json!({ "signature": "stripe", "secret": "sk_test_1" }), "not an API key"),
        (json!({ "signature": "stripe", "secret": "whsec_tea\n" }), "signing secret"),
        (json!({ "signature": "slack", "secret": "s", "rawBody": true }), "verification token"),
        (json!({ "rawBody": "yes" }), "'rawBody' must be true or false"),
        (json!({ "idHeader": "a b" }), "'idHeader' has an invalid header name"),
        (json!({ "idHeader": "a", "idField": "b" }), "either 'idHeader' or 'idField'"),
        (json!({ "signature": "slack", "secret": "" }), "supply the parameter 'secret'"),
        (json!({ "signature": "slack", "secret": 1234 }), "'secret' must be a string"),
        (json!({ "secret": "hush" }), "'secret' needs the signature"),
        (json!({ "token": "short" }), "'token' must be 32 to 128"),
        (json!({ "token": "/".repeat(32) }), "'token' must be 32 to 128"),
        (json!({ "redirect": "javascript:alert(1)" }), "'redirect' must be an http or https URL"),
        (json!({ "redirect": "/thanks" }), "'redirect' must be an http or https URL"),
        (json!({ "headers": ["Authorization"] }), "holds credentials"),
        (json!({ "headers": "a b" }), "'headers' has an invalid header name"),
        (json!({ "headers": "a,".repeat(101) }), "at most 100 names"),
    ] {
        let error = configure(None, parameters).err().unwrap();
        assert!(error.contains(expected), "{error}");
    }
    let feed = configure(None, json!({ "signature": "github", "secret": "hush" })).unwrap();
    assert!(configure(Some(&feed), json!({ "other": 1 })).err().unwrap().starts_with("An update needs"));
    assert!(configure(Some(&feed), json!({ "signature": "slack" })).err().unwrap().contains("'secret'"));
}

#[test]
fn json_arrives_unchanged_with_only_harmless_headers() {
    let endpoint = endpoint(json!({ "headers": "x-event", "redirect": "https://example.com/" }));
    let sent = [JSON, ("authorization", "a"), ("x-api-key", "b"), ("x-event", "\"c\""), ("idempotency-key", "k")];
    let Ok(Received::Event { payload, delivery_id, redirect }) =
        receive(&endpoint, &sent, r#"{"n": 12345678901234567890123}"#)
    else {
        panic!("no event")
    };
    let passed = r#"{"content-type":"application/json","idempotency-key":"k","x-event":"\"c\""}"#;
    assert_eq!(payload.as_str(), format!(r#"{{"n":12345678901234567890123,"__ow_headers":{passed}}}"#));
    assert_eq!((delivery_id.as_deref(), redirect), (Some("k"), None));

    assert_eq!(event(receive(&endpoint, &[JSON], " [1, 2]\n")).0, json!({ "__ow_body": [1, 2] }));
    assert_eq!(event(receive(&endpoint, &[("content-type", "text/plain")], "hi")).0, json!({ "__ow_body": "hi" }));
    assert_eq!(event(receive(&endpoint, &[], "")), (json!({}), None));
}

#[test]
fn both_form_encodings_give_the_same_payload() {
    let endpoint = endpoint(json!({}));
    let expected = json!({ "name": "Zoë + co", "a;\"b": "1\r\n--b", "topic": ["x", "y"], "empty": "" });
    let urlencoded = "name=Zo%C3%AB+%2B+co&a%3B%22b=1%0D%0A--b&topic=x&topic=y&empty";
    assert_eq!(event(receive(&endpoint, &[FORM], urlencoded)).0, expected);
    let parts = multipart(&[
        ("name=\"name\"", "Zoë + co"),
        ("name=\"a;%22b\"", "1\r\n--b"),
        ("name=topic", "x"),
        ("name=\"topic\"", "y"),
        ("name=\"empty\"", ""),
        ("filename=\"\"; name=\"no file chosen\"", ""),
    ]);
    assert_eq!(event(receive(&endpoint, &[MULTIPART], &parts)).0, expected);
    assert_eq!(event(receive(&endpoint, &[MULTIPART], format!("preamble\r\n{parts}"))).0, expected);
}

#[test]
fn bad_bodies_are_rejected_with_the_reason() {
    let endpoint = endpoint(json!({}));
    let long_id = "k".repeat(257);
    let cases: [(&[_], String, &str); 15] = [
        (&[JSON], "{".into(), "Malformed(\"The body is not valid JSON"),
        (&[JSON], "[".repeat(100_000), "nested deeper"),
        (&[JSON], r#"{"\u005f_ow_headers": {}}"#.into(), "reserved"),
        (&[FORM], "__OW_user=root".into(), "reserved"),
        (&[MULTIPART], multipart(&[("name=__ow_body", "")]), "reserved"),
        (&[FORM], "a=%FF".into(), "not UTF-8"),
        (&[FORM], "a&".repeat(1001), "TooLarge(\"The form has more than 1000 fields"),
        (&[FORM], format!("a={}", "\"".repeat(MAX_PAYLOAD / 2)), "TooLarge(\"The event has"),
        (
            &[MULTIPART],
            multipart(&[("name=f; filename=a.txt", "text")]),
            "Unsupported(\"A webhook does not accept file",
        ),
        (&[MULTIPART], multipart(&[("other=1", "")]), "a part has no name"),
        (&[MULTIPART], multipart(&[("name=a", "1")]).replace("----b;1--", ""), "ends early"),
        (&[("content-type", "multipart/form-data")], String::new(), "no valid boundary"),
        (&[], "{}".into(), "Unsupported(\"The Content-Type must be"),
        (&[JSON, ("content-encoding", "gzip")], "{}".into(), "compressed"),
        (&[JSON, ("idempotency-key", &long_id)], "{}".into(), "longer than 256"),
    ];
    for (headers, body, expected) in cases {
        let rejection = format!("{:?}", receive(&endpoint, headers, body).unwrap_err());
        assert!(rejection.contains(expected), "{rejection}");
    }
}

#[test]
fn github_deliveries_need_their_signature() {
    let secret = "It's a Secret to Everybody";
    let endpoint = endpoint(json!({ "signature": "github", "secret": secret }));
    let deliver = |content_type, kind, signature: &str, body: &str| {
        let sent = [("x-github-event", kind), ("x-github-delivery", "72d3"), ("x-hub-signature-256", signature)];
        receive(&endpoint, &[&sent[..], &[content_type]].concat(), body)
    };
    let text = ("content-type", "text/plain");
    let documented = "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
    assert_eq!(event(deliver(text, "push", documented, "Hello, World!")).1.as_deref(), Some("72d3"));
    assert_eq!(deliver(text, "ping", documented, "Hello, World!"), Ok(Received::Ping));
    assert!(matches!(deliver(text, "ping", documented, "Hello, World?"), Err(Rejection::Signature(_))));
    for wrong in ["", "sha256=", "sha256=zz", &documented[..39], &documented[7..]] {
        assert!(matches!(deliver(text, "push", wrong, "Hello, World!"), Err(Rejection::Signature(_))), "{wrong}");
    }
    assert!(matches!(receive(&endpoint, &[JSON], "{}"), Err(Rejection::Signature(_))));

    let form = |body: &str| deliver(FORM, "issues", &format!("sha256={}", sign(secret, body)), body);
    assert_eq!(event(form("payload=%7B%22action%22%3A%22opened%22%7D")).0, json!({ "action": "opened" }));
    assert!(matches!(form("payload={\"__ow_user\":1}"), Err(Rejection::Malformed(_))));
}

#[test]
fn a_slack_command_is_valid_for_five_minutes() {
    let endpoint = endpoint(json!({ "signature": "slack", "secret": SLACK_SECRET }));
    let body = "token=xyzz0WbapA4vBCDEFasx0q6G&team_id=T1DC2JH3J&team_domain=testteamnow&channel_id=G8PSS9T3V&\
                channel_name=foobar&user_id=U2CERLKJA&user_name=roadrunner&command=%2Fwebhook-collect&text=&\
                response_url=https%3A%2F%2Fhooks.slack.com%2Fcommands%2FT1DC2JH3J%2F397700885554%2F\
                96rGlfmibIGlgcZRskXaIFfN&\
                trigger_id=398738663015.47445629121.803a0bc887a14d10d2c447fce8b6703c";
    let digest = "a2114d57b48eac39b9ad189dd8316235a7b4a8d21a10bd27519666489c69b503";
    let deliver = |timestamp, digest: &str, now_seconds: u64| {
        let signature = format!("v0={digest}");
        let sent = [FORM, ("x-slack-request-timestamp", timestamp), ("x-slack-signature", &signature)];
        endpoint.receive(&headers(&sent), "", body.as_bytes(), now_seconds * 1000)
    };
    let (payload, id) = event(deliver("1531420618", digest, NOW_SECONDS + 300));
    assert_eq!((&payload["command"], payload.get("token")), (&json!("/webhook-collect"), None));
    assert!(id.is_some());
    assert_eq!(event(deliver("1531420618", &digest.to_uppercase(), NOW_SECONDS)).1, id, "a replay is a duplicate");
    for (timestamp, now) in
        [("1531420618", NOW_SECONDS + 301), ("1531420618", NOW_SECONDS - 301), ("1531420619", NOW_SECONDS), ("x", 0)]
    {
        assert!(matches!(deliver(timestamp, digest, now), Err(Rejection::Signature(_))), "{timestamp} at {now}");
    }
}

#[test]
fn slack_events_challenges_and_interactions() {
    let endpoint = endpoint(json!({ "signature": "slack", "secret": SLACK_SECRET }));
    let deliver = |content_type, body: &str| {
        let signature = format!("v0={}", sign(SLACK_SECRET, &format!("v0:{NOW_SECONDS}:{body}")));
        let sent = [content_type, ("x-slack-request-timestamp", "1531420618"), ("x-slack-signature", &signature)];
        receive(&endpoint, &sent, body)
    };
    let challenge = r#"{"token": "t", "challenge": "3eZb", "type": "url_verification"}"#;
    assert_eq!(deliver(JSON, challenge), Ok(Received::Challenge("3eZb".into())));
    assert!(matches!(receive(&endpoint, &[JSON], challenge), Err(Rejection::Signature(_))));
    let callback = r#"{"type": "event_callback", "event_id": "Ev1", "text": "&ssl_check=1&"}"#;
    assert_eq!(event(deliver(JSON, callback)).1.as_deref(), Some("Ev1"));
    assert_eq!(
        event(deliver(FORM, r#"payload={"type":"block_actions","token":"t"}"#)).0,
        json!({ "type": "block_actions" })
    );
    assert_eq!(receive(&endpoint, &[FORM], "ssl_check=1&token=t"), Ok(Received::Ping));
}

#[test]
fn a_standard_webhook_signs_its_id_and_time() {
    const SIGNED: &str = "v1,wmSr3i20hPKU8girB8fIXpYpu+hnJKuxfRv66zY8o9w=";
    for secret in ["whsec_YSBzZWNyZXQgb2YgMjQgYnl0ZXMgLi4u", "YSBzZWNyZXQgb2YgMjQgYnl0ZXMgLi4u\n"] {
        let endpoint = endpoint(json!({ "signature": "standard", "secret": secret }));
        for prefix in ["webhook", "svix"] {
            let deliver = |id, signature: &str, body: &str, now_seconds: u64| {
                let sent = [("id", id), ("timestamp", "1531420618"), ("signature", signature)];
                let mut all = headers(&[JSON, ("idempotency-key", "not signed")]);
                all.extend(sent.map(|(name, value)| (format!("{prefix}-{name}"), value.to_owned())));
                endpoint.receive(&all, "", body.as_bytes(), now_seconds * 1000)
            };
            for signatures in [SIGNED, &format!("v1a,AAAA v1,AAAA {SIGNED}")] {
                assert_eq!(event(deliver("msg_1", signatures, EVENT, NOW_SECONDS + 300)).1.as_deref(), Some("msg_1"));
            }
            for refused in [
                deliver("msg_2", SIGNED, EVENT, NOW_SECONDS),
                deliver("", SIGNED, EVENT, NOW_SECONDS),
                deliver("msg_1", SIGNED, "{}", NOW_SECONDS),
                deliver("msg_1", &SIGNED.replace("v1,", "v2,"), EVENT, NOW_SECONDS),
                deliver("msg_1", "v1,", EVENT, NOW_SECONDS),
                deliver("msg_1", SIGNED, EVENT, NOW_SECONDS + 301),
                deliver("msg_1", SIGNED, EVENT, NOW_SECONDS - 301),
            ] {
                assert!(matches!(refused, Err(Rejection::Signature(_))), "{refused:?}");
            }
        }
    }
}

#[test]
fn a_stripe_event_is_identified_by_its_signed_id() {
    const SIGNED: &str = "v1=ed5b407208121325b7138f2d848b20699b5cc417c117334d80ad8a4acbd17f3b";
    let endpoint = endpoint(json!({ "signature": "stripe", "secret": "whsec_tea" }));
    let deliver = |header: String, body: &str, now_seconds: u64| {
        endpoint.receive(&headers(&[JSON, ("stripe-signature", &header)]), "", body.as_bytes(), now_seconds * 1000)
    };
    for others in ["", "v1=00,v0=00,"] {
        let received = deliver(format!("t=1531420618,{others}{SIGNED}"), EVENT, NOW_SECONDS + 300);
        assert_eq!(event(received).1.as_deref(), Some("evt_1"));
    }
    for refused in [
        deliver(format!("t=1531420618,{SIGNED}"), EVENT, NOW_SECONDS + 301),
        deliver(format!("t=1531420618,{SIGNED}"), "{}", NOW_SECONDS),
        deliver(format!("t=1531421618,t=1531420618,{SIGNED}"), EVENT, NOW_SECONDS + 1000),
        deliver(format!("t=1531420618,{}", SIGNED.replace("v1", "v0")), EVENT, NOW_SECONDS),
        deliver(SIGNED.to_owned(), EVENT, NOW_SECONDS),
        receive(&endpoint, &[JSON], EVENT),
    ] {
        assert!(matches!(refused, Err(Rejection::Signature(_))), "{refused:?}");
    }
}

#[test]
fn the_id_comes_from_the_chosen_header_or_field() {
    let sent = [JSON, ("webhook-id", "usual"), ("x-event-id", "header")];
    let body = r#"{"text": "field", "number": 12345678901234567890123, "empty": "", "null": null}"#;
    for (parameters, expected) in [
        (json!({}), Some("usual")),
        (json!({ "idHeader": "X-Event-Id" }), Some("header")),
        (json!({ "idHeader": "absent" }), None),
        (json!({ "idField": "text" }), Some("field")),
        (json!({ "idField": "number" }), Some("12345678901234567890123")),
        (json!({ "idField": "empty" }), None),
        (json!({ "idField": "null" }), None),
    ] {
        assert_eq!(event(receive(&endpoint(parameters), &sent, body)).1.as_deref(), expected);
    }
}

#[test]
fn the_raw_body_is_exact_and_may_have_any_type() {
    let endpoint = endpoint(json!({ "rawBody": true }));
    let body = "\u{feff}{ \"a\":\r\n1 }\n";
    assert_eq!(event(receive(&endpoint, &[JSON], body)).0, json!({ "a": 1, "__ow_raw_body": body }));
    assert_eq!(event(receive(&endpoint, &[FORM], "a=%31")).0, json!({ "a": "1", "__ow_raw_body": "a=%31" }));
    let xml = [("content-type", "application/xml")];
    assert_eq!(event(receive(&endpoint, &xml, "<a/>")).0, json!({ "__ow_raw_body": "<a/>" }));
    assert!(matches!(receive(&endpoint, &xml, [0xff]), Err(Rejection::Malformed(_))));
    assert!(matches!(receive(&endpoint, &[JSON], r#"{"__ow_raw_body": ""}"#), Err(Rejection::Malformed(_))));
}

#[test]
fn options_are_shown_and_leave_no_trace_when_removed() {
    let plain = configure(None, json!({})).unwrap();
    for (name, value, removal) in [
        ("idHeader", json!("x-id"), json!("")),
        ("idField", json!("id"), json!("")),
        ("rawBody", json!(true), json!(false)),
    ] {
        let feed = configure(Some(&plain), json!({ name: value })).unwrap();
        let feed = configure(Some(&feed), json!({ "headers": "" })).unwrap();
        assert_eq!(Webhook.describe(&feed, "")[name], value);
        assert_eq!(configure(Some(&feed), json!({ name: removal })).unwrap().config, plain.config);
    }
}

proptest! {
    #[test]
    fn a_cut_multipart_form_is_rejected_and_a_whole_one_keeps_its_text(
        value in "(\\PC|\r\n|--|\r\n----b){0,20}",
        cut in 0.0..1.0_f64,
    ) {
        prop_assume!(!value.contains("----b;1"));
        let (endpoint, body) = (endpoint(json!({})), multipart(&[("name=a", &value), ("name=b", "")]));
        prop_assert_eq!(event(receive(&endpoint, &[MULTIPART], &body)).0, json!({ "a": value, "b": "" }));
        // The last line break is optional.
        let length = ((body.len() - 2) as f64 * cut) as usize;
        prop_assert!(receive(&endpoint, &[MULTIPART], &body.as_bytes()[..length]).is_err());
    }
}
