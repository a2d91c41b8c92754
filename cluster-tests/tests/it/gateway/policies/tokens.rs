//! JWTs that Node.js signed, checked against keys that the node downloads through a worker.

use cluster_tests::{
    node::Options,
    servers::{Signal, oidc::Issuer},
};
use whisp_base::clock;

use super::*;

/// A node with the API `/secure`. With `--dev`, workers reach the issuer on loopback.
fn start(issuer: &Issuer) -> TestNode {
    let options = Options { arguments: vec!["--dev".to_owned()], unsafe_no_sandbox: true, ..with_config("") };
    let node = TestNode::start(program(), options);
    put_echo(&node.api());
    let operations = json!({
        "/items": {},
        "/admin": { "security": [{ "jwt": ["read", "write"] }] },
        "/either": { "security": [{ "key": [] }, { "jwt": [] }] },
        "/both": { "security": [{ "key": [], "jwt": [] }] },
    });
    import(&node.api(), "/secure", policies(&issuer.url), operations).expect(200);
    node
}

fn policies(issuer: &str) -> Value {
    let jwt = json!({ "type": "oauth2", "x-issuer": issuer, "x-audience": ["shop", "store"] });
    json!({ "securityDefinitions": { "jwt": jwt, "key": { "type": "apiKey" } }, "security": [{ "jwt": [] }] })
}

/// Valid claims with `changes`, in which null removes a claim.
fn claims(issuer: &Issuer, changes: &Value) -> Value {
    let mut claims = json!({ "iss": issuer.url, "aud": "shop", "sub": "ada", "exp": now() + 3600 });
    let members = claims.as_object_mut().unwrap();
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    claims
}

fn now() -> u64 {
    clock::unix_ms() / 1000
}

fn with_token(node: &TestNode, path: &str, token: &str) -> Reply {
    call(node, &format!("/secure{path}"), &[("authorization", &format!("Bearer {token}"))])
}

#[track_caller]
fn assert_invalid(reply: &Reply, cause: &str) {
    assert_rejected(reply, 401, &format!("Invalid token: {cause}."));
    assert_eq!(reply.headers["www-authenticate"], r#"Bearer error="invalid_token""#);
}

#[test]
fn only_valid_tokens_of_the_issuer_are_admitted() {
    let Some(mut issuer) = Issuer::start() else { return };
    let node = start(&issuer);
    let signed = |key: &str, header: Value| issuer.sign(key, &header, &claims(&issuer, &json!({})));
    let token =
        |changes: Value| issuer.sign("p256", &json!({ "alg": "ES256", "kid": "p256" }), &claims(&issuer, &changes));

    let rsa = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"].map(|alg| (alg, "rsa"));
    for (alg, key) in rsa.into_iter().chain([("ES256", "p256"), ("ES384", "p384"), ("EdDSA", "ed")]) {
        let reply = with_token(&node, "/items", &signed(key, json!({ "alg": alg, "kid": key, "typ": "at+jwt" })));
        assert_eq!(reply.status, 200, "{alg}: {}", reply.text);
    }
    with_token(&node, "/items", &signed("ed", json!({ "alg": "EdDSA" }))).expect(200);
    with_token(&node, "/items", &token(json!({ "aud": ["other", "store"], "nbf": now() + 30 }))).expect(200);
    assert_eq!(issuer.downloads(), 1, "the keys that were loaded at creation are cached");

    let identity = token(json!({ "sub": "zoë\r\n%", "email": "z@example.com", "scp": ["write", "read"] }));
    let headers = &with_token(&node, "/admin", &identity).expect(200)["__ow_headers"];
    let seen = ["iss", "sub", "email", "scope"].map(|name| headers[format!("x-oidc-{name}")].as_str().unwrap());
    assert_eq!(seen, [&issuer.url, "zo%C3%AB%0D%0A%25", "z@example.com", "write read"]);
    let unverified = with_token(&node, "/items", &token(json!({ "email": "z@example.com", "email_verified": false })));
    assert_eq!(unverified.expect(200)["__ow_headers"].get("x-oidc-email"), None);
    let reply = with_token(&node, "/admin", &token(json!({ "scope": "read writer" })));
    assert_rejected(&reply, 403, "The token lacks the scope 'write'.");

    // Entra ID's and Cognito's claims.
    let unverified = with_token(&node, "/items", &token(json!({ "email": "z@example.com", "xms_edov": false })));
    assert_eq!(unverified.expect(200)["__ow_headers"].get("x-oidc-email"), None);
    with_token(&node, "/admin", &token(json!({ "aud": null, "client_id": "shop", "scope": "read write" }))).expect(200);
    let mut by_role = policies(&issuer.url);
    by_role["securityDefinitions"]["jwt"]["x-scope-claim"] = "roles".into();
    import(&node.api(), "/roles", by_role, json!({ "/items": { "security": [{ "jwt": ["Orders.Read"] }] } }))
        .expect(200);
    let by_role = |changes| call(&node, "/roles/items", &[("authorization", &token(changes))]);
    assert_eq!(by_role(json!({ "roles": ["Orders.Read"] })).expect(200)["__ow_headers"]["x-oidc-scope"], "Orders.Read");
    assert_eq!(by_role(json!({ "scp": "Orders.Read" })).status, 403);

    let algorithms = "its algorithm must be RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA";
    let no_key = "the issuer publishes no key with its key id and algorithm";
    for (token, cause) in [
        (token(json!({ "exp": now() - 120 })), "it has expired"),
        (token(json!({ "nbf": now() + 3000 })), "it is not valid yet"),
        (token(json!({ "exp": null })), "its 'exp' claim is missing or malformed"),
        (token(json!({ "aud": null })), "its 'aud' claim is missing or malformed"),
        (token(json!({ "aud": "other" })), "it is meant for another audience"),
        (token(json!({ "aud": "other", "client_id": "shop" })), "it is meant for another audience"),
        (
            token(json!({ "aud": null, "client_id": "other" })),
            "it has no 'aud' claim, and its 'client_id' is not an accepted audience",
        ),
        (token(json!({ "iss": "other" })), &format!("its issuer is not '{}'", issuer.url)),
        (signed("p256-other", json!({ "alg": "ES256", "kid": "p256" })), "its signature is wrong"),
        (signed("p256-other", json!({ "alg": "ES256", "kid": "unknown" })), no_key),
        (signed("p256", json!({ "alg": "ES256", "kid": "rsa" })), no_key),
        (signed("rsa", json!({ "alg": "HS256", "kid": "rsa" })), algorithms),
        (signed("rsa", json!({ "alg": "none" })), algorithms),
        (signed("ed", json!({ "alg": "EdDSA", "crit": ["b64"] })), "it requires an extension ('crit')"),
        ("opaque".to_owned(), "it is not a signed JWT"),
    ] {
        assert_invalid(&with_token(&node, "/items", &token), cause);
    }
    assert_rejected(&call(&node, "/secure/items", &[]), 401, "No Authorization header provided");

    let (valid, (_, key)) = (token(json!({})), issue(&node.api(), "/secure"));
    let (key, bearer) = (("x-api-key", &*key), ("authorization", &*valid));
    let statuses = |path| [&[][..], &[key], &[bearer], &[key, bearer]].map(|headers| call(&node, path, headers).status);
    assert_eq!((statuses("/secure/either"), statuses("/secure/both")), ([401, 200, 200, 200], [401, 401, 401, 200]));
    assert_invalid(&with_token(&node, "/either", "opaque"), "it is not a signed JWT");

    let replace = |issuer: &str| import(&node.api(), "/secure", policies(issuer), json!({ "/items": {} }));
    assert_error(replace(&format!("{}/typo", issuer.url)), 502, "openid-configuration: the server answered 404");
    assert_error(replace(&format!("{}/", issuer.url)), 502, "its discovery document names the issuer");
    issuer.process.stop(Signal::KILL);
    with_token(&node, "/either", &valid).expect(200);
    assert!(!node.log().contains(&valid));
}

mod slow {
    use super::*;

    #[test]
    fn a_rotated_key_is_picked_up_and_a_node_without_keys_admits_nobody() {
        let Some(mut issuer) = Issuer::start() else { return };
        let mut node = start(&issuer);
        let token = |key| issuer.sign(key, &json!({ "alg": "EdDSA", "kid": key }), &claims(&issuer, &json!({})));
        let (old, new) = (token("ed"), token("ed-new"));
        issuer.publish(&["ed-new"]);
        wait::until(TIMEOUT, "the new key to be accepted", || with_token(&node, "/items", &new).status == 200);
        assert_eq!((issuer.downloads(), with_token(&node, "/items", &old).status), (2, 401));

        issuer.process.stop(Signal::KILL);
        node.stop();
        node.start_again();
        let reply = with_token(&node, "/items", &new);
        assert_rejected(&reply, 503, "The keys of the token's issuer are unavailable.");
        assert_eq!(reply.headers["retry-after"], "10");
    }
}
