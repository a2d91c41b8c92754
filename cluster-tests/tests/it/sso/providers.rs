//! The device flow with providers that demand more, or send less, than the usual one.

use super::*;

fn start() -> Option<(Issuer, TestNode)> {
    let issuer = Issuer::start()?;
    let config = format!(
        "containers.prewarm = []
        [[sso.providers]]
        name = 'company'
        issuer = '{}'
        cli.client_id = 'whisp'
        rules = [
            {{ claims.groups = 'dev', namespace = 'tester', role = 'deployer' }},
            {{ claims.hd = 'example.com', namespace = 'tester', role = 'viewer' }},
        ]\n",
        issuer.url
    );
    Some((issuer, TestNode::start(program(), Options { config, ..Options::default() })))
}

#[test]
fn login_sends_a_required_challenge_survives_a_failed_poll_and_prints_warnings() {
    let Some((issuer, node)) = start() else { return };
    let id_token = token(&issuer, "p256", json!({ "hd": "example.com" }));
    issuer.script(&json!({ "requiresPkce": true, "failedPolls": 1, "idToken": id_token, "userInfo": [401, ""] }));
    let login = ClientCommand::new(&node).run(&["login", "--force"]);
    assert!(login.code == 0 && login.stdout.contains("(viewer)"), "{login:#?}");
    assert!(login.stderr.contains("trying again in 2 s") && login.stderr.contains("less access"), "{login:#?}");
}

#[test]
fn a_person_gets_the_role_that_the_claims_prove_and_learns_what_was_withheld() {
    let Some((issuer, node)) = start() else { return };
    let device = Api::new(node.address(), "").post("//api/v1/sso/device", &json!({ "provider": "company" }));
    let code = device.expect(200)["deviceCode"].take();
    assert_eq!(code, "code.null", "a node of release 0.3.0 can poll only with the provider's own code");
    let signed = |key: &str, audience: &str, sub: &str| {
        let claims = json!({ "iss": issuer.url, "aud": audience, "sub": sub, "groups": ["dev"] });
        json!([200, issuer.sign(key, &json!({ "alg": "ES256", "kid": "p256" }), &claims)])
    };
    let groups: Vec<_> = (0..300).map(|number| format!("/{number:080}")).chain(["dev".to_owned()]).collect();
    let (viewer, empty) = (json!({ "hd": "example.com" }), json!([200, { "sub": "job" }]));
    let overage = json!({ "hd": "example.com", "_claim_names": { "groups": "src1" } });
    for (claims, user_info, expected, cause) in [
        (json!({ "groups": ["dev"] }), json!([401, ""]), Ok("deployer"), ""),
        (json!({ "groups": groups }), json!([503, ""]), Ok("deployer"), ""),
        (viewer.clone(), empty.clone(), Ok("viewer"), ""),
        (viewer.clone(), json!([401, ""]), Ok("viewer"), "to the ID token: groups."),
        (viewer.clone(), json!([503, ""]), Err(503), "userinfo_endpoint failed"),
        (viewer, signed("p256", "whisp", "job"), Ok("deployer"), ""),
        (json!({}), signed("p256-other", "whisp", "job"), Err(403), "its signature is wrong"),
        (json!({}), signed("p256", "other", "job"), Err(403), "another audience"),
        (json!({}), signed("p256", "whisp", "other"), Err(503), "another person"),
        (overage, empty.clone(), Ok("viewer"), "group overage"),
        (json!({ "hasgroups": true }), empty, Err(403), "group overage"),
    ] {
        issuer.script(&json!({ "idToken": token(&issuer, "p256", claims), "userInfo": user_info }));
        let reply = login(&node, json!({ "provider": "company", "deviceCode": code }));
        let body = reply.json();
        assert_eq!(body["role"].as_str().ok_or(reply.status), expected, "{user_info}: {body}");
        let told = body["error"].as_str().or(body["warnings"][0].as_str()).unwrap_or_default();
        assert!(told.contains(cause) && told.is_empty() == cause.is_empty(), "{user_info}: {body}");
    }
}
