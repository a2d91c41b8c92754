//! The parameters. The API client is tested end to end.

use protocol::FullyQualifiedName;

use super::*;

fn configure(current: Option<&Feed>, parameters: Value) -> Result<Feed, String> {
    let trigger = FullyQualifiedName::parse("/guest/pushed").unwrap();
    let config = GitHub.configure(&Request {
        action: "github/webhook",
        trigger: &trigger,
        id: "id",
        parameters: parameters.as_object().unwrap(),
        current: current.map(|feed| &feed.config),
        public_url: "https://whisp.test",
        now_ms: 0,
    });
    config.map(|config| Feed { trigger, id: "id".into(), config }).map_err(|Invalid(text)| text)
}

#[test]
fn update_changes_only_the_events_and_the_token() {
    let feed = configure(None, json!({ "username": "ada", "repository": "engine", "accessToken": "first\n" })).unwrap();
    let [secret, token, access_token] = GitHub.secrets(&feed.config).try_into().unwrap();
    assert_eq!((secret.len(), access_token.as_str()), (64, "first"));
    let url = format!("https://whisp.test/api/v1/hooks/guest/pushed/{token}");
    let read = json!({
        "url": url, "triggerName": "/guest/pushed", "baseUrl": "https://api.github.com", "repository": "ada/engine",
        "events": "push",
    });
    assert_eq!(Value::from(GitHub.describe(&feed, "")), read);

    // A binding passes its parameters to every invocation.
    let bound = json!({
        "repository": "Engine", "baseUrl": "https://api.github.com/", "accessToken": "second", "events": "issues, fork",
    });
    let signature = json!({ "scheme": "github", "secret": secret });
    let stored = json!({
        "endpoint": { "token": token, "signature": signature, "redirect": null, "headers": [] },
        "url": url, "base_url": "https://api.github.com", "repository": "ada/engine", "access_token": "second",
        "events": ["issues", "fork"],
    });
    assert_eq!(configure(Some(&feed), bound).unwrap().config, stored);
    for moved in [json!({ "repository": "ada/other" }), json!({ "baseUrl": "https://git.test" })] {
        assert!(configure(Some(&feed), moved).err().unwrap().contains("create it again"));
    }
}

#[test]
fn wrong_parameters_are_named() {
    for (name, value, expected) in [
        ("repository", json!(null), "supply the parameter 'repository'"),
        ("repository", json!("engine"), "supply the parameter 'username'"),
        ("repository", json!("ada/.."), "'repository' must be 'owner/name'"),
        ("repository", json!("ada/engine/keys?"), "'repository' must be 'owner/name'"),
        ("accessToken", json!(""), "supply the parameter 'accessToken'"),
        ("accessToken", json!("a\r\nb"), "visible ASCII"),
        ("baseUrl", json!("file:///etc"), "'baseUrl' must be an http or https URL"),
        ("baseUrl", json!("https://ada:pw@git.test"), "without credentials"),
        ("baseUrl", json!("https://git.test/?a"), "no query"),
        ("events", json!(""), "must list event names"),
        ("events", json!("push issues"), "must list event names"),
        ("events", json!([1]), "must be a list"),
    ] {
        let mut parameters = json!({ "repository": "ada/engine", "accessToken": "token" });
        parameters[name] = value;
        let error = configure(None, parameters).err().unwrap();
        assert!(error.contains(expected), "{error}");
    }
}
